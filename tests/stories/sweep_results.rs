//! A sweep stands for its best trial where one run is meant, and for its trials where several are.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::{CommandResult, TestCluster};

/// Runs a line in the directory `work`. No argument has a space.
fn run_line(cluster: &TestCluster, line: &str) -> Result<CommandResult> {
    let work = cluster.home().path().join("work");
    CommandResult::run(cluster.command().current_dir(work).args(line.split(' ')))
}

fn read_lines(cluster: &TestCluster, line: &str) -> Result<Vec<String>> {
    Ok(run_line(cluster, line)?.succeeded()?.stdout.lines().map(str::to_owned).collect())
}

#[test]
fn a_sweep_exposes_the_metrics_and_outputs_of_its_trials() -> Result<()> {
    let cluster = TestCluster::up()?;
    let script = "echo $1 > outputs/model; tidegate metric loss=$1 --step 1 --param size=logged; \
                  tidegate metric loss=$1.001 --step 2";
    cluster.home().write("work/train.sh", script)?;
    let line = "sweep -n s --cpus 1 --minimize loss --set inputs.size=7 -- sh train.sh {rate=3,1,2}";
    let ran = run_line(&cluster, line)?.succeeded()?;
    ensure!(!ran.stderr.contains("ended with"), "a negligible gap gets no note: {ran}");

    assert_eq!(read_lines(&cluster, "list -q --job s --sort params.rate")?, ["s-2", "s-3", "s-1"]);
    assert_eq!(read_lines(&cluster, "list -q --where params.rate>2")?, ["s-1"]);
    // The filter must match the sweep by its input `size`. The sweep has logged no parameter, and its trials have
    // logged a different value.
    assert_eq!(read_lines(&cluster, "list -q --where params.size=7")?, ["s"]);
    let csv = read_lines(&cluster, "list --job s --sort start_time --csv")?;
    ensure!(csv[0].ends_with(",params.size,metrics.loss,params.rate"), "{csv:#?}");
    let compared = read_lines(&cluster, "compare s --csv")?;
    assert_eq!([&compared[0], &compared[compared.len() - 1]], ["run,s-1,s-2,s-3", "params.rate,3,1,2"]);
    assert_eq!(read_lines(&cluster, "run metrics s --csv")?.len(), 1 + 3 * 2);
    // Clients of earlier releases expect this query to return the sweep's own run.
    let caller = cluster.caller()?;
    assert_eq!(caller.list("/tracked-runs?job=s")?[0]["job"], "s");
    let points: Value = caller.get("/tracked-runs/s/metrics")?.json()?;
    assert_eq!(points["metrics"]["loss"][0]["value"], 1.0);

    caller.send("POST /api/2.0/mlflow/upload-artifact?run_id=s-2&path=logged/weights", b"best")?;
    for (model, path) in [("saved", "outputs"), ("logged", "logged")] {
        run_line(&cluster, &format!("model register {model} {path} --run s"))?.succeeded()?;
        let lineage = cluster.json(["model", "show", model])?["definition"]["lineage"].take();
        assert_eq!([&lineage["run"], &lineage["inputs"]["rate"]], [&json!("s-2"), &json!(1)], "{lineage}");
    }
    run_line(&cluster, "download s")?.succeeded()?;
    assert_eq!(fs::read_to_string(cluster.home().path().join("work/s/artifacts/logged/weights"))?, "best");

    // Deleting the best trial's metrics makes another trial rank first, but the sweep's outputs must stay the same.
    assert_eq!(caller.send("DELETE /api/v1/tracked-runs/s-2", b"")?.status, 204);
    run_line(&cluster, "model register later outputs --run s")?.succeeded()?;
    let path = |model| anyhow::Ok(cluster.json(["model", "show", model])?["definition"]["path"].take());
    assert_eq!(path("later")?, path("saved")?);
    Ok(())
}

#[test]
fn an_empty_sweep_value_is_omitted_only_if_its_alternatives_are_options() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.home().write("work/count.sh", "printf '<%s>' \"$@\"")?;
    run_line(&cluster, "sweep -n s --cpus 1 -- sh count.sh {--size=(1,*),} {a,}")?.succeeded()?;
    let logs = (1..=4).map(|number| Ok(read_lines(&cluster, &format!("logs s-{number}"))?.concat()));
    let mut logs = logs.collect::<Result<Vec<_>>>()?;
    logs.sort();
    assert_eq!(logs, ["<--size=(1,*)><>", "<--size=(1,*)><a>", "<>", "<a>"]);
    Ok(())
}

#[test]
fn a_sweep_without_metrics_repeats_the_note_of_its_first_trial() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.home().write("work/own.sh", "echo $1 > outputs/mlflow.db")?;
    let ran = run_line(&cluster, "sweep -n s --cpus 1 --minimize loss -- sh own.sh {1,2}")?.ended_with(1)?;
    ensure!(ran.stderr.contains("s-1 has the note: `outputs/mlflow.db` is an MLflow store"), "{ran}");
    Ok(())
}
