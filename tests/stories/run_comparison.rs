//! People sort, compare, chart and export what runs measured, and move and delete it.

use anyhow::{Context, Result};
use serde_json::{Value, json};
use tidegate_tests::{TestCluster, tidegate_binary};

/// Runs a command whose words are separated by `|`, and returns its lines with single spaces.
fn lines(cluster: &TestCluster, args: &str) -> Result<Vec<String>> {
    let output = cluster.tidegate(args.split('|'))?.succeeded()?.stdout;
    Ok(output.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect())
}

fn assert_has_lines(lines: &[String], wanted: &[&str]) {
    for line in wanted {
        assert!(lines.iter().any(|own| own.starts_with(line)), "{line} is not in {lines:#?}");
    }
}

/// Runs a job in which `$M` is `tidegate metric`.
fn submit(cluster: &TestCluster, mut job: Value) -> Result<()> {
    job["environment_variables"] = json!({"M": format!("{} metric", tidegate_binary()?.display())});
    cluster.tidegate(["submit", &cluster.job(&job.to_string())?, "--wait"])?.succeeded().map(drop)
}

/// Logs a run as a notebook does, and returns its id.
fn notebook(cluster: &TestCluster, name: &str, batches: impl IntoIterator<Item = Value>) -> Result<String> {
    let caller = cluster.caller()?;
    let post = |route: &str, body: Value| {
        let line = format!("POST /api/2.0/mlflow/runs/{route}");
        let kind = [("Content-Type", "application/json")];
        let response = caller.send_with(&line, &kind, body.to_string().as_bytes())?;
        let reply: Value = response.json()?;
        assert_eq!(response.status, 200, "{reply}");
        anyhow::Ok(reply)
    };
    let id = post("create", json!({"run_name": name}))?["run"]["info"]["run_id"].take();
    for mut batch in batches {
        batch["run_id"] = id.clone();
        post("log-batch", batch)?;
    }
    Ok(id.as_str().context("a run has an id")?.to_owned())
}

fn point(key: &str, step: i64, value: impl Into<Value>) -> Value {
    json!({"key": key, "step": step, "value": value.into(), "timestamp": 1})
}

#[test]
fn array_elements_and_notebook_runs_can_be_sorted_compared_moved_and_deleted() -> Result<()> {
    let cluster = TestCluster::up()?;
    let run = |args: &str| lines(&cluster, args);
    let command = "i=$TIDEGATE_ARRAY_INDEX; $M loss=-$i --param lr=${i}e-2 && $M loss=$i --step 1";
    let job =
        json!({"name": "rates", "command": command, "inputs": {"size": 1}, "tidegate": {"array": "2,9,10"}});
    submit(&cluster, job)?;
    let job = json!({"name": "one", "command": "$M loss=nan", "inputs": {"size": 2}, "resources": {"cpus": 1}, "tags": {"by": "o'k"}});
    submit(&cluster, job)?;
    let batch = json!({"metrics": [point("loss", 0, 3)], "params": [{"key": "lr", "value": "0.05"}]});
    let id = notebook(&cluster, "it's mine", [batch])?;

    assert_eq!(run("list|-q|--sort|metrics.loss")?, ["rates[2]", &id, "rates[9]", "rates[10]", "one"]);
    let either = "list|-q|--sort|min(metrics.loss)|--where|params.lr < 0.03 OR metrics.loss > 9";
    assert_eq!(run(either)?, ["rates[10]", "rates[2]"]);
    let ended = "list|-q|--sort|params.lr|--where|status = 'Completed' AND params.lr IN (0.02, 0.05, 0.1) AND duration >= 0";
    assert_eq!(run(ended)?, ["rates[2]", "rates[10]"]);
    let listed = run("list|--job|rates|--sort|params.lr DESC|--where|max(metrics.loss) < 10")?;
    assert_has_lines(&listed[..2], &["NAME params.lr max(metrics.loss) STATE", "rates[9] 9e-2 9 Completed"]);
    assert_eq!(run("list|-q|--tracked|--state|running|--mine|--since|1d|--name|MINE")?, [&*id]);
    assert_eq!(run("list|-q|--tag|by=o'k|--where|params.lr < 0.03 OR params.lr IS NULL")?, ["one"]);
    // The cursor must continue right after the page's last match, even if the CLI applies the filter instead of the
    // server.
    let page = "list|--sort|metrics.loss|--pool|default|--limit|2";
    let first = cluster.json(page.split('|'))?;
    let rest = cluster
        .json(format!("{page}|--cursor|{}", first["next_cursor"].as_str().context("more")?).split('|'))?;
    assert_eq!([&first["items"][1]["label"], &rest["items"][0]["label"]], ["rates[9]", "rates[10]"]);
    let misspelt = cluster.tidegate(["list", "--sort", "metrics.los"])?.succeeded()?;
    assert!(misspelt.stderr.contains("no listed run has metrics.los; there are metrics.loss"), "{misspelt}");
    let wrong = cluster.tidegate(["list", "--where", "params.lr <"])?.ended_with(2)?;
    assert!(wrong.stderr.contains("--where: "), "{wrong}");

    let compared = run("run|compare|rates[9]|one|it's mine")?;
    assert_has_lines(
        &compared,
        &["inputs.size 1 2 -", "resources.cpus - 1 -", "params.lr 9e-2 - 0.05", "command i="],
    );
    assert_has_lines(
        &compared,
        &["metrics.loss 9 NaN 3", "min(metrics.loss) -9 NaN 3", "duration ", "cost "],
    );
    let elements = cluster.json(["run", "compare", "rates"])?;
    assert_eq!(elements["settings"], json!({"params.lr": ["2e-2", "9e-2", "10e-2"]}));
    assert_has_lines(
        &run("run|compare|rates|--csv")?,
        &["run,rates[2],rates[9],rates[10]", "min(metrics.loss),-2,-9,-10"],
    );
    assert_has_lines(
        &run("show|rates[10]")?,
        &["lr 10e-2", "loss 10 -10 10 1 ▁█", "element 10 has logged this"],
    );
    assert_has_lines(&run("show|one")?, &["loss NaN NaN NaN 0 ?"]);
    assert_has_lines(&run(&format!("show|{}", &id[..8]))?, &["name it's mine", "loss 3 3 3 0 ▄"]);

    run(&format!("run|move|rates|{id}|--experiment|best"))?;
    assert_eq!(run("list|-q|--tracked|--experiment|best")?.len(), 4);
    assert!(
        cluster.tidegate(["list", "--experiment", "best"])?.succeeded()?.stderr.contains("--tracked lists")
    );
    // Without a terminal, `run delete` requires the full ID of the run.
    cluster.tidegate(["run", "delete", "it's mine"])?.ended_with(2)?;
    run(&format!("run|delete|{id}|rates[9]"))?;
    assert_eq!(run("list|-q|--sort|params.lr|--experiment|best")?, ["rates[2]", "rates[10]"]);
    Ok(())
}

#[test]
fn data_logged_by_all_attempts_of_a_job_is_shown_and_downloaded() -> Result<()> {
    let cluster = TestCluster::up()?;
    let run = |args: &str| lines(&cluster, args);
    let command = r#"post() { python3 -c 'import os, sys, urllib.request as web; given = os.environ
url = given["MLFLOW_TRACKING_URI"] + "/api/2.0/mlflow/" + sys.argv[1]
headers = {"Authorization": "Bearer " + given["MLFLOW_TRACKING_TOKEN"], "Content-Type": "application/json"}
web.build_opener(web.ProxyHandler({})).open(web.Request(url, sys.argv[2].encode(), headers))' "$@"; }
        post 'upload-artifact?run_id=train&path=d/plot' drawn &&
        post runs/create '{}' && post runs/create '{"run_name": "fold"}' &&
        $M loss=0.123456$TIDEGATE_ATTEMPT --step 1 --tag mlflow.runName=first --tag data=v2 && test $TIDEGATE_ATTEMPT = 2"#;
    submit(&cluster, json!({"name": "train", "command": command, "tidegate": {"retries": 1}}))?;
    let id = notebook(&cluster, "mine", [json!({"metrics": [point("loss", 0, 0.1234564)]})])?;
    cluster.caller()?.send(&format!("POST /api/2.0/mlflow/upload-artifact?run_id={id}&path=a"), b"noted")?;

    assert_has_lines(
        &run("show|train")?,
        &["MLflow run 71de", "run name first", "logged tags data=v2", "artifacts 1 5"],
    );
    for (name, file, content) in [("train", "d/plot", "drawn"), ("mine", "a", "noted")] {
        run(&format!("download|{name}|--path|here"))?;
        assert_eq!(
            std::fs::read_to_string(cluster.home().path().join("here/artifacts").join(file))?,
            content
        );
    }
    assert_has_lines(
        &run("run|compare|first|mine")?,
        &["RUN train (first) mine (", "metrics.loss 0.1234562 0.1234564"],
    );
    assert_eq!(cluster.json(["run", "compare", "train"])?["runs"].as_array().map(Vec::len), Some(3));
    let own = cluster.json(["show", "train"])?["tracked"]["id"].take();
    let kind = [("Content-Type", "application/json")];
    let body = json!({"run_id": own}).to_string();
    assert_eq!(
        cluster.caller()?.send_with("POST /api/2.0/mlflow/runs/delete", &kind, body.as_bytes())?.status,
        200
    );
    assert_has_lines(&run("run|compare|train|mine")?, &["RUN train (first) mine ("]);
    let listed = run("list|--job|train|--name|fold")?;
    assert!(listed[1].ends_with(" train 2") && listed[2].ends_with(" train 1"), "{listed:#?}");
    assert_eq!(
        [run("run|metrics|train|--csv")?.len(), run("run|metrics|train|--csv|--all-attempts")?.len()],
        [2, 3]
    );
    Ok(())
}

#[test]
fn exports_contain_every_metric_point_and_charts_stay_small() -> Result<()> {
    let cluster = TestCluster::up()?;
    let run = |args: &str| lines(&cluster, args);
    let loss = |step| point("loss", step, if step == 777 { -9.0 } else { 0.1 + 0.2 });
    let curve = [0..1000, 1000..1500].map(|steps| json!({"metrics": steps.map(loss).collect::<Value>()}));
    let odd = [(0, "-1e308"), (1, "NaN"), (2, "Infinity"), (3, "1e308")]
        .map(|(step, value)| point("odd", step, value));
    let many: Value = (0..300).map(|number| point(&format!("class{number}"), 0, number)).chain(odd).collect();
    let params = json!([{"key": "name", "value": "=cmd(),\"a\"\nb"}, {"key": "shift", "value": "-0.5"}]);
    let id = notebook(
        &cluster,
        "@x\u{1b}",
        curve.into_iter().chain([json!({"metrics": many, "params": params})]),
    )?;

    let shown = run(&format!("show|{id}"))?;
    assert_has_lines(&shown, &["name @x\\u{1b}", "odd 1e308 -1e308 inf 3 ▁?↑█", "and 282 metrics; "]);
    let chart =
        shown.iter().find_map(|line| line.strip_prefix("loss 0.3 -9 0.3 1499 ")).context("a chart")?;
    assert!(shown.len() < 40 && chart.chars().count() <= 28 && chart.contains("█▁█"), "{shown:#?}");
    let points = run(&format!("run|metrics|{id}|--key|loss|--csv"))?;
    assert_eq!(
        (points.len(), &points[1500]),
        (1501, &format!("{id},'@x\u{1b},loss,1499,1,0.30000000000000004,0"))
    );
    assert_eq!(
        cluster.json(["run", "metrics", &id, "--key", "odd"])?["items"][0]["metrics"]["odd"][1]["value"],
        "NaN"
    );
    // One request for all metrics gives the same rows as one for each.
    let all = run(&format!("run|metrics|{id}|--csv"))?;
    assert_eq!((all.len(), &all[301..1801]), (1805, &points[1..]));
    let some = run(&format!("run|metrics|{id}|--key|class10|--key|class0|--key|odd|--csv"))?;
    assert_eq!(some, [&all[..2], &all[3..4], &all[1801..]].concat());
    cluster.tidegate(["run", "metrics", &id, "--key", "los"])?.ended_with(2)?;
    let listed = cluster.tidegate(["list", "--csv"])?.succeeded()?.stdout;
    assert!(
        listed.contains(",\"'=cmd(),\"\"a\"\"\nb\",-0.5,0,1,10,") && listed.contains(",metrics.class299,"),
        "{listed}"
    );
    Ok(())
}

#[test]
fn jobs_that_never_started_are_listed_with_and_without_extra_columns() -> Result<()> {
    let cluster = TestCluster::up()?;
    let run = |args: &str| lines(&cluster, args);
    run("drain")?;
    let job = json!({"command": "true", "tags": {"k": "x"}});
    let runs = ["r1", "r2", "r3"].map(|name| json!({"name": name, "job": job}));
    let batch = json!({"runs": runs}).to_string();
    let caller = cluster.caller()?;
    let kind = [("Content-Type", "application/json")];
    assert_eq!(caller.send_with("POST /api/v1/runs:batch", &kind, batch.as_bytes())?.status, 200);
    run("cancel|r2")?;
    run("run|hold|r1")?;

    assert_eq!(run("list|-q|--tag|k=x|--column|tags.k")?, ["r3", "r2", "r1"]);
    assert_has_lines(&run("list|--where|tags.k='x'")?, &["r3 x Queued", "r2 x Canceled"]);
    let first = cluster.tidegate(["list", "--tracked", "--state", "queued", "--limit", "1"])?.succeeded()?;
    assert!(first.stderr.contains("1 of 2 shown"), "{first}");
    let rows = run("list|--name|r2|--csv|--column|tags.k")?;
    assert!(rows.len() == 2 && rows[1].ends_with(",Canceled,,,x"), "{rows:#?}");
    let found = caller.list("/tracked-runs?text=R2")?;
    assert_eq!(found.len(), 1);
    // Clients take empty tags to mean that nothing was logged.
    assert_eq!(found[0]["tags"], json!({}));
    assert_has_lines(&run("status")?, &["elements 1 queued, 0 on nodes (not counting any that are held"]);
    Ok(())
}

#[test]
fn paginated_search_by_name_and_pool_returns_each_run_once() -> Result<()> {
    let cluster = TestCluster::up()?;
    let run = |args: &str| lines(&cluster, args);
    run("drain")?;
    let pool = json!({"name": "other", "type": "amlcompute", "size": "Standard_F64s_v2"});
    run(&format!("pool|apply|{}", cluster.job(&pool.to_string())?))?;
    for (name, pool) in [("a1", "other"), ("a2", "other"), ("b3", "other"), ("a4", "default")] {
        let job = json!({"name": name, "command": "true", "compute": format!("azureml:{pool}")});
        run(&format!("submit|{}", cluster.job(&job.to_string())?))?;
    }

    let search = "list|--tracked|--name|a|--pool|other|--limit|1";
    let first: Value = serde_json::from_str(&run(&format!("{search}|-o|json"))?.concat())?;
    assert_eq!(first["items"][0]["job"], "a2");
    let cursor = first["next_cursor"].as_str().expect("there is a second page");
    assert_eq!(run(&format!("{search}|-q|--cursor|{cursor}"))?, ["a1"]);
    Ok(())
}
