//! Sweeps: their trials, policies and limits, alone and as steps.

use super::{run_stdout, server};
use anyhow::Result;
use serde_json::{Value, json};
use std::fs;
use tidegate_tests::{ExecutionTally, Replicas, TestCluster, find_shared_folder, wait};

/// A grid over `$AZUREML_SWEEP_x` that minimises `loss`.
fn grid(command: &str, values: &[u32]) -> Value {
    json!({
        "type": "sweep",
        "trial": {"command": format!("x=$AZUREML_SWEEP_x; {command}")},
        "compute": "four",
        "resources": {"cpus": 1},
        "sampling_algorithm": "grid",
        "search_space": {"x": {"type": "choice", "values": values}},
        "objective": {"goal": "minimize", "primary_metric": "loss"},
    })
}

fn submit(cluster: &TestCluster, name: &str, job: &Value) -> Result<()> {
    run_stdout(cluster, &format!("submit {} --name {name}", cluster.job(&job.to_string())?)).map(drop)
}

/// The sweep with its trials by number, once it has ended in this state.
fn wait_for_sweep(cluster: &TestCluster, name: &str, state: &str) -> Result<Value> {
    assert_eq!(cluster.wait_for_end_of(name)?, state, "{}", cluster.run(name)?);
    cluster.caller()?.get(&format!("/runs/{name}/trials?order=number"))?.json()
}

fn column(sweep: &Value, key: &str) -> Value {
    sweep["items"].as_array().into_iter().flatten().map(|trial| trial[key].clone()).collect()
}

fn assert_result_contains(cluster: &TestCluster, run: &str, expected: &str) -> Result<()> {
    let result = cluster.run(run)?["result"].to_string();
    assert!(result.contains(expected), "{result}");
    Ok(())
}

#[test]
fn early_stopped_trials_stay_stopped_in_a_retry_and_in_a_wider_sweep() -> Result<()> {
    let cluster = server()?;
    let mended = cluster.home().path().join("mended");
    let command = format!(
        "echo $x > outputs/x; test $x != 1 -o -e {} || exit 1; test $x != 8 || x=nan; tidegate metric loss=$x --step 1 && \
         tidegate metric loss=99 --step 2; case $x in 9|nan) exec sleep 600; esac",
        mended.display()
    );
    let mut job = grid(&command, &[4, 9, 1, 8]);
    job["early_termination"] = json!({"type": "bandit", "slack_amount": 3.5});
    job["limits"] = json!({"max_concurrent_trials": 2});
    submit(&cluster, "s", &job)?;
    let sweep = wait_for_sweep(&cluster, "s", "Completed")?;
    assert_eq!(column(&sweep, "state"), json!(["Completed", "Stopped", "Failed", "Stopped"]));
    assert_eq!(
        [&sweep["best"]["value"], &sweep["best"]["step"]],
        [&json!(4.0), &json!(1)],
        "not the last value"
    );
    let why = sweep["items"][1]["result"].to_string();
    assert!(why.contains("its best loss was 9; it needed at most 7.5"), "{why}");
    assert!(run_stdout(&cluster, "run show s-2")?.contains("stopped early"));

    fs::write(mended, "")?;
    run_stdout(&cluster, "run retry s")?;
    let sweep = wait_for_sweep(&cluster, "s", "Completed")?;
    assert_eq!(column(&sweep, "state"), json!(["Completed", "Stopped", "Completed", "Stopped"]));
    assert_result_contains(
        &cluster,
        "s",
        "the best trial is s-3 with loss 1; trials: 2 completed, 2 stopped",
    )?;
    assert_result_contains(&cluster, "s", "s-3 ended with loss 99")?;
    for (run, written) in [("s", "1\n"), ("s-2", "9\n")] {
        let folder = cluster.home().path().join(run);
        run_stdout(&cluster, &format!("run download {run} --path {}", folder.display()))?;
        assert_eq!(fs::read_to_string(folder.join("outputs/x"))?, written);
    }

    job["search_space"]["x"]["values"] = json!([0, 1, 4, 9]);
    job["is_deterministic"] = true.into();
    submit(&cluster, "wide", &job)?;
    assert_eq!(
        column(&wait_for_sweep(&cluster, "wide", "Completed")?, "reused_from"),
        json!([null, "s-3", "s-1", "s-2"])
    );
    let page: Value = cluster.caller()?.get("/runs/wide/trials?state=Completed&limit=1&cursor=1")?.json()?;
    assert_eq!((column(&page, "values"), &page["next_cursor"]), (json!([{"x": 1}]), &json!("2")));
    assert_eq!(cluster.caller()?.send("GET /api/v1/runs/s-1/trials", b"")?.status, 400);
    Ok(())
}

#[test]
fn a_sweep_stops_at_its_limits_and_reports_which_metrics_were_logged() -> Result<()> {
    let cluster = server()?;
    let values: Vec<u32> = (0..50).rev().collect();
    let run = |name: &str, command: &str, limits: Value| {
        let mut job = grid(command, &values);
        job["limits"] = limits;
        submit(&cluster, name, &job)
    };
    run("typo", "tidegate metric los=1", json!({"max_concurrent_trials": 1}))?;
    run("nan", "tidegate metric loss=nan", json!({"max_total_trials": 1}))?;
    run("silent", "true", json!({"max_total_trials": 1}))?;
    run("target", "tidegate metric loss=$x", json!({"max_concurrent_trials": 1, "target": 48}))?;
    assert_eq!(column(&wait_for_sweep(&cluster, "typo", "Failed")?, "number"), json!([1, 2, 3]));
    assert_result_contains(&cluster, "typo", "no trial has logged `loss`; trials have logged `los`")?;
    assert!(wait_for_sweep(&cluster, "nan", "Failed")?["notes"].to_string().contains("is NaN"));
    assert!(wait_for_sweep(&cluster, "silent", "Failed")?["notes"].to_string().contains("mlflow.log_metric"));
    assert_eq!(column(&wait_for_sweep(&cluster, "target", "Completed")?, "value"), json!([49.0, 48.0]));

    run("slow", "exec sleep 600", json!({"max_concurrent_trials": 1, "timeout": 1}))?;
    assert_eq!(column(&wait_for_sweep(&cluster, "slow", "Failed")?, "state"), json!(["Stopped"]));
    assert_result_contains(&cluster, "slow", "reached its time limit")?;

    // The first trial fails with the best value. The second reaches the target once the sweep is held.
    let gate = cluster.home().path().join("gate");
    let wait = format!("until test -e {}; do sleep 0.05; done", gate.display());
    let command =
        format!("tidegate metric loss=$x; case $x in 1) exit 1;; 2) {wait};; *) exec sleep 600; esac");
    let mut job = grid(&command, &[1, 2, 3]);
    job["limits"] = json!({"target": 2});
    submit(&cluster, "held", &job)?;
    let sweep = || cluster.caller()?.get("/runs/held/trials")?.json::<Value>();
    wait::until_value("the failed trial to rank last", sweep, |sweep| {
        column(sweep, "value") == json!([2.0, 3.0, 1.0])
    })?;
    assert_eq!(sweep()?["best"]["number"], 2);
    run_stdout(&cluster, "run hold held")?;
    fs::write(gate, "")?;
    wait::until_value("a held sweep to stop its trial", sweep, |sweep| sweep["counts"]["stopped"] == 1)?;
    run_stdout(&cluster, "run release held")?;
    wait_for_sweep(&cluster, "held", "Completed").map(drop)
}

#[test]
fn a_trial_that_loses_its_node_resumes_from_its_checkpoint_and_counts_once() -> Result<()> {
    let cluster = server()?;
    // The checkpoint is written under another name and renamed, because a file written in place just before the signal
    // would count as incomplete.
    let command = "cd $TIDEGATE_CHECKPOINT_DIR; if test -e step; then tidegate metric loss=5 --step $(cat step); else \
        tidegate metric loss=7 --step 1; echo 2 > .step; mv .step step; tidegate metric loss=0 --step 2; exec sleep 600; fi";
    let mut job = grid(command, &[1, 2]);
    job["limits"] = json!({"max_concurrent_trials": 1, "target": 5});
    let preview: Value = cluster.caller()?.post("/runs:dry-run", &json!({"job": job}))?.json()?;
    assert!(
        preview["pool"] == "four" && preview["warnings"].to_string().contains("2 whole trials"),
        "{preview}"
    );
    submit(&cluster, "s", &job)?;
    let best = || Ok(cluster.caller()?.get("/runs/s/trials")?.json::<Value>()?["best"].take());
    wait::until_value("two reports", best, |best| best["reports"] == 2)?;
    let explained = run_stdout(&cluster, "run explain s")?;
    assert!(
        explained.contains("its trial s-1") && explained.contains("max_concurrent_trials` is 1"),
        "{explained}"
    );
    let node = cluster.run("s-1")?["attempts"][0]["node"].as_str().unwrap_or_default().to_owned();
    assert_eq!(
        cluster.caller()?.post(&format!("/nodes/{node}/evict"), &json!({"notice_s": 20}))?.status,
        202
    );
    let sweep = wait_for_sweep(&cluster, "s", "Completed")?;
    assert_eq!([column(&sweep, "value"), column(&sweep, "reports")], [json!([5.0]), json!([2])]);
    Ok(())
}

#[test]
fn a_later_step_gets_the_best_trials_output_and_adding_trials_repeats_none() -> Result<()> {
    let cluster = server()?;
    let trial = json!({
        "command": "cat ${{inputs.data}}/word > ${{outputs.model}}/m && echo ${{inputs.x}} >> ${{outputs.model}}/m && tidegate metric loss=${{inputs.x}}",
        "inputs": {"data": {"type": "uri_folder"}, "x": {"type": "integer"}},
        "outputs": {"model": {"type": "custom_model"}},
    });
    let trial = cluster.home().write("train.yml", trial.to_string())?;
    let job = json!({
        "inputs": {"trials": 10},
        "settings": {"default_compute": "four", "default_step": {"resources": {"cpus": 1}}},
        "jobs": {
            "prep": {"command": "echo best > ${{outputs.o}}/word", "outputs": {"o": {}}},
            "tune": {
                "type": "sweep",
                "trial": trial,
                "inputs": {"data": "${{parent.jobs.prep.outputs.o}}"},
                "outputs": {"model": {"name": "m"}},
                "search_space": {"x": {"type": "quniform", "min_value": 0, "max_value": 1000, "q": 2}},
                "sampling_algorithm": "bayesian",
                "objective": {"goal": "maximize", "primary_metric": "loss"},
                "limits": {"max_total_trials": "${{parent.inputs.trials}}"},
            },
            "show": {"command": "cat ${{inputs.m}}/m", "inputs": {"m": "${{parent.jobs.tune.outputs.model}}"}},
        },
    });
    let file = cluster.job(&job.to_string())?;
    run_stdout(&cluster, &format!("submit {file} --name p --wait"))?;
    let best = &wait_for_sweep(&cluster, "p-tune", "Completed")?["best"];
    assert_eq!(run_stdout(&cluster, "run logs p-show")?, format!("best\n{}\n", best["values"]["x"]));
    assert_result_contains(&cluster, "p", "registered as model m:1")?;
    run_stdout(&cluster, &format!("submit {file} --name q --wait --reuse --set inputs.trials=13"))?;
    let counts = &wait_for_sweep(&cluster, "q-tune", "Completed")?["counts"];
    assert_eq!([&counts["completed"], &counts["reused"]], [13, 10]);
    Ok(())
}

#[test]
fn each_point_of_a_grid_runs_once_although_the_leader_is_killed() -> Result<()> {
    let mut replicas = Replicas::create(3)?;
    replicas.start_all()?;
    replicas
        .caller(0)
        .apply_pool("four", &json!({"type": "amlcompute", "size": "Standard_D4s_v3", "max_instances": 1}))?;
    let tally = ExecutionTally::new(&replicas.home().path().join("tally"))?;
    let values: Vec<u32> = (1..=40).collect();
    let mut job = grid(&ExecutionTally::counted("true"), &values);
    job["objective"] = Value::Null;
    job["limits"] = json!({"max_concurrent_trials": 4, "max_total_trials": 99});
    job["environment_variables"] = json!({"TALLY": tally.folder()});
    let response = replicas.caller(0).post("/runs", &json!({"name": "s", "job": job}))?;
    assert_eq!(response.status, 201, "{response:?}");
    for trial in ["s-1", "s-12"] {
        wait::until("a trial to begin", || Ok(tally.of(trial, 0)?.started.first().copied()))?;
        let leader = replicas.leader()?.at;
        replicas.kill(leader)?;
        replicas.start(leader)?;
        replicas.wait_for_all()?;
    }
    let caller = replicas.caller(replicas.leader()?.at);
    let sweep = || caller.get("/runs/s/trials?order=number")?.json::<Value>();
    wait::until_value("the sweep to complete", sweep, |sweep| sweep["state"] == "Completed")?;
    assert_eq!(column(&sweep()?, "values"), values.iter().map(|x| json!({"x": x})).collect::<Value>());
    for run in values.iter().map(|number| format!("s-{number}")) {
        assert_eq!((tally.of(&run, 0)?.ended, caller.attempts(&run, 0)?.len()), (vec![1], 1), "{run}");
    }
    replicas.finish()
}

#[test]
fn the_example_and_public_sweeps_run_unchanged() -> Result<()> {
    let Some(shared) = find_shared_folder("the_example_and_public_sweeps_run_unchanged", "azureml") else {
        return Ok(());
    };
    // A stub replaces `python` and the examples' programs. It logs the last number among its arguments as the metric.
    let programs = tempfile::tempdir()?;
    let python = "#!/bin/sh\nfor word; do case $word in 0.*) v=$word; esac; done\ntest -f $1 && tidegate metric random_metric=$v test-multi_logloss=$v\n";
    fs::write(programs.path().join("python"), python)?;
    fs::set_permissions(programs.path().join("python"), std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
    let cluster = TestCluster::options()
        .variable("PATH", format!("{}:{}", programs.path().display(), std::env::var("PATH")?))
        .up()?;
    crate::azure::stand_ins::map_environments(&cluster)?;
    cluster.apply("{name: cpu-cluster, type: amlcompute, size: Standard_D4s_v3, max_instances: 2}")?;
    let data = cluster.home().write("iris.csv", "a stand-in\n")?;
    let table = fs::read_to_string(shared.join("dev.tsv"))?;
    let files: Vec<&str> = table.lines().filter_map(|row| Some(row.split_once("\tjob.sweep\t")?.0)).collect();
    assert!(!files.is_empty());
    for (number, file) in files.into_iter().enumerate() {
        let text = fs::read_to_string(shared.join("examples").join(file))?;
        let copy = cluster.home().write(file, &text)?;
        crate::azure::stand_ins::make(&copy, cluster.home().path())?;
        let local = if text.contains("iris_csv") {
            format!(" --set inputs.iris_csv.path={}", data.display())
        } else {
            String::new()
        };
        run_stdout(&cluster, &format!("submit {} --name s{number}{local}", copy.display()))?;
        let sweep = wait_for_sweep(&cluster, &format!("s{number}"), "Completed")?;
        assert_eq!(sweep["counts"]["completed"], sweep["planned"], "{sweep}");
    }
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/sweep/sweep.yml");
    let options = [
        "--name",
        "tune",
        "--pool",
        "cpu-cluster",
        "--set",
        "inputs.pause=0",
        "--set",
        "limits.max_total_trials=3",
    ];
    let stderr = cluster.tidegate(["submit", example].into_iter().chain(options))?.succeeded()?.stderr;
    assert!(stderr.contains("rate ranges from 0.0001234 to 1"), "{stderr}");
    assert_eq!(wait_for_sweep(&cluster, "tune", "Completed")?["best"]["reports"], 12);
    Ok(())
}

#[test]
fn a_finished_sweep_reports_a_stopped_trial_that_scored_better() -> Result<()> {
    let cluster = server()?;
    let gate = cluster.home().path().join("gate").display().to_string();
    let command = format!(
        "tidegate metric loss=$x; test $x = 1 && exec sleep 600; until test -e {gate}; do sleep 0.05; done"
    );
    let mut job = grid(&command, &[1, 5]);
    job["limits"] = json!({"target": 5});
    submit(&cluster, "s", &job)?;
    wait::until("the value of the first trial", || {
        Ok((cluster.json(["run", "trials", "s"])?["best"]["value"] == 1.0).then_some(()))
    })?;
    fs::write(gate, "")?;
    assert_eq!(wait_for_sweep(&cluster, "s", "Completed")?["best"]["name"], "s-2");
    assert_result_contains(&cluster, "s", "the stopped trial s-1 was better, with loss 1")
}

#[test]
fn a_sweep_without_any_score_shows_the_error_of_its_first_failed_trial() -> Result<()> {
    let cluster = server()?;
    submit(&cluster, "s", &grid("echo column $x is ambiguous >&2; exit 1", &[1, 2]))?;
    wait_for_sweep(&cluster, "s", "Failed")?;
    assert_result_contains(&cluster, "s", "it ended with: column 1 is ambiguous")
}
