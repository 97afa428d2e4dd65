//! What is over can still be explained: from the log, from `doctor --since`, and after a fail-over.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::{FolderMachine, Replicas, TestCluster, wait};

/// Waits until `doctor --since` at controller `at` lists a record of `kind` for `subject` that has ended, or that has not.
fn wait_for_record(
    cluster: &Replicas,
    at: usize,
    [kind, subject]: [&str; 2],
    has_ended: bool,
) -> Result<Value> {
    let list =
        || cluster.tidegate(at, &["doctor", "--since", "1d", "-o", "json"])?.succeeded()?.json::<Value>();
    let find = |page: &Value| {
        let matches = |record: &&Value| {
            record["condition"]["kind"] == kind
                && record["condition"]["subject"] == subject
                && record["ended"].is_string() == has_ended
        };
        page["items"].as_array()?.iter().find(matches).cloned()
    };
    find(&wait::until_value(kind, list, |page| find(page).is_some())?).context("no record")
}

fn wait_for_line(log: impl Fn() -> String, parts: &[&str]) -> Result<()> {
    let has_line = |log: &String| log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
    wait::until_value(&parts.join(" "), || Ok(log()), has_line).map(drop)
}

#[test]
fn conditions_are_logged_exported_and_listed_after_a_fail_over() -> Result<()> {
    let mut cluster = Replicas::create(3)?;
    cluster.start_all()?;
    cluster.caller(0).apply_pool("one", &json!({"size": "Standard_D2s_v5", "max_instances": 1}))?;
    cluster.tidegate(0, &["pool", "drain", "one"])?.succeeded()?;
    let job = json!({"command": "true", "compute": "one"});
    ensure!(cluster.caller(0).post("/runs", &json!({"name": "waits", "job": job}))?.status == 201);
    let drained = ["pools.drained", "pool one"];
    wait_for_record(&cluster, 0, drained, false)?;
    for at in 0..3 {
        wait_for_line(
            || cluster.log(at),
            &["WARN", "begins: pool one is drained", "tidegate pool resume one"],
        )?;
    }
    let read_metrics = || Ok(cluster.caller(cluster.leader()?.at).send("GET /metrics", b"")?.body);
    let series = "\ntidegate_condition{kind=\"pools.drained\",subject=\"pool one\",result=\"warning\"} 1\n";
    wait::until_value("the metric", read_metrics, |text: &String| text.contains(series))?;

    let former = cluster.leader()?.at;
    let survivor = (former + 1) % 3;
    let name = format!("c{}", cluster.id(former));
    cluster.kill(former)?;
    wait_for_record(&cluster, survivor, ["majority.down", &name], false)?;
    cluster.tidegate(survivor, &["run", "cancel", "waits"])?.succeeded()?;
    wait_for_record(&cluster, survivor, drained, true)?;
    wait_for_line(|| cluster.log(survivor), &["is over after", "pool one is drained"])?;
    let log = cluster.log(survivor);
    ensure!(log.matches("begins: pool one is drained").count() == 1, "{log}");
    let listed = cluster.tidegate(survivor, &["doctor", "--since", "1h"])?.succeeded()?;
    ensure!(listed.stdout.matches("pool one is drained").count() == 1, "{listed}");
    Ok(())
}

#[test]
fn a_lost_machine_and_its_run_are_named_also_after_a_restart() -> Result<()> {
    let mut cluster = TestCluster::up()?;
    cluster.tidegate(["config", "set", "workers.lost_after", "6"])?.succeeded()?;
    cluster.home().write(".gitignore", "*\n")?;
    let machine = FolderMachine::join(&cluster, "gpu07", (1, 0), &[])?;
    cluster.tidegate(["submit", "--pool", "lab", "--name", "training", "--", "sleep", "600"])?.succeeded()?;
    cluster.wait_for_state("training", "Running")?;
    let frozen = machine.pause()?;
    wait_for_line(|| cluster.log(), &["gpu07: node", "was declared lost"])?;
    wait_for_line(|| cluster.log(), &["gpu07: run training had to be queued again"])?;
    drop(frozen);
    cluster.tidegate(["run", "cancel", "training"])?.succeeded()?;
    cluster.wait_for_end_of("training")?;

    drop(machine);
    cluster.tidegate(["backup", "create", "nightly"])?.succeeded()?;
    let read_saved =
        || Ok(serde_json::from_slice::<Value>(&std::fs::read(cluster.data().join("conditions.json"))?)?);
    wait::until_value("the saved journal", read_saved, |saved| saved["last_backup"].is_i64())?;
    cluster.kill_controller()?;
    cluster.restart()?;
    let listed = cluster.tidegate(["doctor", "--since", "1h"])?.succeeded()?;
    ensure!(listed.stdout.contains("gpu07: run training had to be queued again"), "{listed}");

    let metrics = cluster.caller()?.send("GET /metrics", b"")?.body;
    for series in [
        "backup_timestamp_seconds ",
        "memory_resident_bytes ",
        "fit_to_lead ",
        "request_duration_seconds_count{method=\"GET\",route=\"/api/v1/conditions\"} ",
    ] {
        let value = metrics.lines().find_map(|line| line.strip_prefix("tidegate_")?.strip_prefix(series));
        ensure!(value.context(series)?.parse::<f64>()? > 0.0, "{series} in {metrics}");
    }
    Ok(())
}
