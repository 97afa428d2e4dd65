//! An operator sees trouble: `tidegate doctor`, the metrics and the logs.

mod clients;
mod conditions;
mod portal;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::{
    NodeProcessRole, Replicas, TestCluster,
    faults::{FakedClocks, Paused, Reach},
    wait,
};

/// An account whose program fails.
const BROKEN_PROVIDER: &str =
    "[providers.sky]\nkind = 'command'\nprogram = ['false']\nmax_monthly_cost = 10\npoll = 0.25\n";

/// Waits until `doctor` has a line with both texts.
fn wait_for_finding(cluster: &Replicas, at: usize, [check, text]: [&str; 2]) -> Result<()> {
    let has = |output: &String| output.lines().any(|line| line.contains(check) && line.contains(text));
    wait::until_value(text, || Ok(cluster.tidegate(at, &["doctor"])?.stdout), has).map(drop)
}

/// Makes the pool `one`, and freezes the agent of its node until the result is dropped.
fn silence_a_node(cluster: &Replicas) -> Result<Paused> {
    let pool = json!({"size": "Standard_D2s_v5", "min_instances": 1, "max_instances": 1});
    cluster.caller(0).apply_pool("one", &pool)?;
    wait::until_value("an idle node", || cluster.status(0), |status| status["nodes"]["idle"] == 1)?;
    Paused::pause(cluster.processes(NodeProcessRole::Agent)?.first().context("an agent")?.pid, Reach::Alone)
}

#[test]
fn doctor_reports_broken_components() -> Result<()> {
    let test = "doctor_reports_broken_components";
    let mut cluster = Replicas::create(3)?;
    if !(cluster.give_clock(1, test, FakedClocks::Wall)? && cluster.put_on_small_disk(2, test, 400)?) {
        return Ok(());
    }
    cluster.configure(BROKEN_PROVIDER)?;
    cluster.start_all()?;
    wait_for_finding(&cluster, 0, ["warning  disks", "c3 has"])?;
    wait_for_finding(&cluster, 0, ["failed   providers", "sky: VMs cannot be listed"])?;
    wait_for_finding(&cluster, 0, ["ok ", "majority, ports, versions, clocks, certificates"])?;
    cluster.clock(1)?.set(-600.0)?;
    wait_for_finding(&cluster, 0, ["  clocks", "of c2 is"])?;
    cluster.clock(1)?.set(0.0)?;

    let frozen = silence_a_node(&cluster)?;
    wait_for_finding(&cluster, 1, ["failed   nodes", "n1: silent"])?;
    drop(frozen);
    cluster.tidegate(0, &["pool", "drain", "one"])?.succeeded()?;
    let job = cluster.home().write("job/job.json", r#"{"command": "true", "compute": "one"}"#)?;
    cluster.tidegate(0, &["submit", &job.display().to_string()])?.succeeded()?;
    wait_for_finding(&cluster, 0, ["warning  pools", "pool one is drained, and has 1 open run"])?;

    cluster.tidegate(0, &["quota", "set", "standardDSv5Family", "1"])?.succeeded()?;
    wait_for_finding(&cluster, 0, ["pool one can have no node", "each has 2 vCPU, and its quota is 1"])?;

    cluster.caller(0).apply_pool("none", &json!({"size": "Standard_F2s_v2", "max_instances": 0}))?;
    cluster.tidegate(0, &["submit", &job.display().to_string(), "--pool", "none"])?.succeeded()?;
    wait_for_finding(&cluster, 0, ["failed   pools", "pool none has waiting runs"])?;

    cluster.kill(2)?;
    wait_for_finding(&cluster, 0, ["failed   majority", "c3 is down"])?;
    cluster.kill(1)?;
    wait_for_finding(
        &cluster,
        0,
        ["no controller leads", "2 of 3 voters are needed, and c1 has no link to c2, c3"],
    )?;
    let found: Value = cluster.tidegate(0, &["doctor", "-o", "json"])?.ended_with(1)?.json()?;
    ensure!(found["passed"] == json!([]) && found["unknown"][0].is_string(), "{found}");
    ensure!(found["items"][0]["result"] == "failed" && found["items"][0]["remedy"].is_string(), "{found}");
    Ok(())
}

#[test]
fn agents_report_disk_clock_and_version_and_logs_can_be_json() -> Result<()> {
    let cluster = TestCluster::options().variable("TIDEGATE_LOG_FORMAT", "json").up()?;
    cluster.tidegate(["submit", &cluster.job("command: 'true'\n")?, "--wait"])?.succeeded()?;
    let vitals = || cluster.caller()?.get("/vitals")?.json::<Value>();
    let all = wait::until_value("a node's vitals", vitals, |all| all["nodes"][0]["disk"].is_object())?;
    let node = &all["nodes"][0];
    ensure!(
        node["certificate_expires"].as_i64() > all["clock"].as_i64() && node["version"] == all["version"],
        "{all}"
    );
    ensure!(node["clock_offset"].as_i64().is_some_and(|offset| offset.abs() < 3600), "{all}");
    ensure!(all["events"]["run_completed"] == 1 && all["events"]["run_failed"] == 0, "{all}");
    cluster.tidegate(["doctor"])?.succeeded()?;
    let log = cluster.log();
    let line: Value =
        serde_json::from_str(log.lines().find(|line| line.contains("controller leads")).context("a line")?)?;
    ensure!(line["level"] == "INFO" && line["term"].is_u64() && line["timestamp"].is_string(), "{line}");
    Ok(())
}
