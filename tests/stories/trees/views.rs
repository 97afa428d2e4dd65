//! What lists, trees, explanations, streams and dry runs say about a pipeline.

use super::{run_stdout, server, step, submit};
use anyhow::Result;
use serde_json::{Value, json};
use tidegate_tests::wait;

/// The values of one key in a list.
fn column(list: &Value, key: &str) -> Value {
    list.as_array().into_iter().flatten().map(|item| item[key].clone()).collect()
}

#[test]
fn a_pipeline_is_listed_as_one_row_and_names_its_blocking_step() -> Result<()> {
    let cluster = server()?;
    let mut train = step("true", &["prep"]);
    // With 4 CPUs, the step `train` does not fit on the node while the step `side` runs.
    train["resources"]["cpus"] = 4.into();
    let jobs = json!({"prep": step("true", &[]), "side": step("sleep 600", &[]), "train": train, "eval": step("true", &["train"])});
    submit(&cluster, "p", json!({"jobs": jobs, "tidegate": {"hold": true}}))?;
    let listed = |options: &str| run_stdout(&cluster, &format!("run list -q {options}"));
    assert_eq!([listed("--state Queued")?, listed("--state Running")?], ["p\n", ""]);
    assert_eq!(
        cluster.json(["run", "explain", "p"])?["reasons"][0]["details"],
        json!({"reason": "held", "run": "p"})
    );

    run_stdout(&cluster, "run release p")?;
    let states = json!(["Completed", "Running", "Queued", null]);
    wait::until_value(
        "the steps to go on",
        || Ok(column(&cluster.run("p")?["tree"], "state")),
        |now| *now == states,
    )?;
    assert_eq!([listed("--state Queued")?, listed("--state Running")?], ["", "p\n"]);
    assert_eq!([listed("--state Queued --steps")?, listed("--name side")?], ["p-train\n", "p-side\n"]);
    let list = run_stdout(&cluster, "run list")?;
    assert!(list.lines().count() == 2 && list.contains("1/4 steps") && list.contains("capacity"), "{list}");
    let output = run_stdout(&cluster, "run explain p")?;
    assert!(
        output.starts_with("p waits for step train (run p-train), which holds up step eval and is queued:"),
        "{output}"
    );
    assert!(output.contains("max_instances=2"), "{output}");
    let shown = run_stdout(&cluster, "run show p")?;
    assert!(shown.lines().any(|line| line.starts_with("eval ") && line.ends_with("needs train")), "{shown}");
    let page: Value = cluster.caller()?.get("/runs/p/tree?limit=2&cursor=1")?.json()?;
    assert_eq!(
        (column(&page["items"], "step"), &page["next_cursor"]),
        (json!(["side", "train"]), &json!("3"))
    );

    let mut large = step(": large", &[]);
    large["resources"]["cpus"] = 4.into();
    submit(&cluster, "behind", json!({"jobs": {"large": large}}))?;
    wait::until("its step", || Ok(super::exists(&cluster, "behind-large")?.then_some(())))?;
    assert_eq!(listed("--state Queued")?, "behind\n", "no step has started");

    run_stdout(&cluster, "run set p priority=70")?;
    assert_eq!(cluster.run("p-train")?["priority"], 70);
    run_stdout(&cluster, "run cancel p")?;
    let waited = cluster.tidegate(["run", "wait", "p"])?.stderr;
    assert!(waited.contains("step side Canceled") && waited.contains("run p Canceled"), "{waited}");
    Ok(())
}

#[test]
fn a_dry_run_predicts_the_times_price_and_reuse_of_steps() -> Result<()> {
    let cluster = server()?;
    let timed = |command: &str, needs: &[&str], hours: u32| {
        let mut step = step(command, needs);
        step["tidegate"] = json!({"expected_time": hours * 3600});
        step
    };
    let file = |last: &str| {
        let jobs = json!({"a": timed("printf 'one\\ntw' && printf o", &[], 1), "b": timed("true", &[], 3), "c": timed(last, &["a"], 1)});
        cluster.job(
            &json!({"type": "pipeline", "jobs": jobs, "settings": {"is_deterministic": true}}).to_string(),
        )
    };
    let failing = file("echo three && false")?;
    let preview = cluster.json(["submit", &failing, "--dry-run"])?;
    let hours = |ms: &Value| ms.as_u64().map(|ms| ms / 3_600_000);
    assert_eq!(
        [hours(&preview["steps"][2]["starts_in_ms"]), hours(&preview["ends_in_ms"])],
        [Some(1), Some(3)],
        "{preview}"
    );
    // The steps share one node.
    let [hourly, total] = ["hourly", "total"].map(|key| preview["price"][key].as_f64().unwrap_or(f64::NAN));
    assert!((total / hourly - 3.0).abs() < 0.01, "{preview}");

    let first = cluster.tidegate(["submit", &failing, "--name", "p", "--stream"])?.ended_with(1)?;
    assert_eq!(first.stdout, "a: one\na: two\nc: three\n");
    assert!(
        first.stderr.contains("step c Failed after") && first.stderr.contains("run p Failed (step c failed)"),
        "{first:?}"
    );
    let mended = file("echo four")?;
    let preview = cluster.json(["submit", &mended, "--dry-run"])?;
    assert_eq!(column(&preview["steps"], "reused_from"), json!(["p-a", "p-b", null]), "{preview}");
    assert_eq!(preview["steps"][2]["not_reused"], "it differs from run p-c in `command`");
    let second = cluster.tidegate(["submit", &mended, "--name", "q", "--stream"])?.succeeded()?;
    assert!(
        second.stdout == "c: four\n" && second.stderr.contains("step a reused from run p-a"),
        "{second:?}"
    );
    assert!(second.stderr.contains("`tidegate run logs q` also prints"), "{second:?}");
    assert_eq!(run_stdout(&cluster, "run logs q")?, "a: one\na: two\nc: four\n");
    assert!(
        run_stdout(&cluster, "run explain q-c")?
            .ends_with("not reused: it differs from run p-c in `command`\n")
    );
    assert!(
        run_stdout(&cluster, &format!("submit {mended} --dry-run"))?
            .ends_with("No step would run, so it costs nothing.\n")
    );
    let plan = run_stdout(&cluster, "plan --from-cluster 1d --seeds 1")?;
    assert!(plan.starts_with("4 jobs over") && !plan.contains("left out"), "{plan}");
    Ok(())
}
