//! Cancelling runs that are queued, that end in the grace period, and that must be killed.

use std::fs;

use anyhow::Result;
use serde_json::Value;
use tidegate_tests::{TestCluster, wait};

use crate::runs::job;

const ONE_NODE: &str = "{name: small, type: amlcompute, size: Standard_D2s_v3, max_instances: 1}";

#[test]
fn a_cancelled_queued_run_never_starts() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(ONE_NODE)?;
    let holder = cluster.job(&job("sleep 1000", ""))?;
    let file = cluster.job(&job("echo never", ""))?;
    cluster.tidegate(["submit", &holder, "--name", "holder"])?.succeeded()?;
    cluster.wait_for_state("holder", "Running")?;
    cluster.tidegate(["submit", &file, "--name", "queued"])?.succeeded()?;
    assert_eq!(cluster.state("queued")?, "Queued");
    cluster.tidegate(["run", "cancel", "queued"])?.succeeded()?;
    assert_eq!(cluster.wait_for_end_of("queued")?, "Canceled");
    assert_eq!(cluster.run("queued")?["attempts"], Value::Array(Vec::new()));
    let again = cluster.tidegate(["run", "cancel", "queued"])?.ended_with(3)?;
    assert!(again.stderr.contains("ended"), "{again}");
    assert_eq!(cluster.state("holder")?, "Running", "the other run must not be affected");
    Ok(())
}

#[test]
fn files_saved_in_the_grace_period_are_kept() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(ONE_NODE)?;
    let command = "trap 'echo saving; echo 17 > outputs/checkpoint; exit 0' TERM\n\
                   echo working; while true; do sleep 0.1 & wait $!; done";
    let file = cluster.job(&job(command, "tidegate: {grace_period: 20}\n"))?;
    cluster.tidegate(["submit", &file, "--name", "polite"])?.succeeded()?;
    wait_for_log(&cluster, "polite", "working\n")?;
    cluster.tidegate(["run", "cancel", "polite"])?.succeeded()?;
    assert_eq!(cluster.wait_for_end_of("polite")?, "Canceled");
    let log = cluster.tidegate(["run", "logs", "polite"])?.succeeded()?;
    assert_eq!(log.stdout, "working\nsaving\n");
    let saved = cluster.caller()?.get("/runs/polite/outputs/default/outputs/checkpoint")?;
    assert_eq!(saved.body, "17\n");
    Ok(())
}

#[test]
fn after_the_grace_period_a_run_is_killed_with_all_its_processes() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(ONE_NODE)?;
    let pids = cluster.home().path().join("pids");
    // The command starts a child, a grandchild and a process in its own session, all of which ignore SIGTERM.
    let command = format!(
        "trap '' TERM HUP INT\n\
         deaf='trap \"\" TERM HUP INT; echo $$ >> {pids}; while true; do sleep 1; done'\n\
         bash -c \"$deaf\" & (bash -c \"$deaf\" &) ; setsid bash -c \"$deaf\" &\n\
         echo $$ >> {pids}; echo deaf; while true; do sleep 1; done",
        pids = pids.display()
    );
    let file = cluster.job(&job(&command, "tidegate: {grace_period: 1}\n"))?;
    cluster.tidegate(["submit", &file, "--name", "stubborn"])?.succeeded()?;
    let started = wait::until("four processes that ignore SIGTERM", || {
        let text = fs::read_to_string(&pids)?;
        Ok((text.lines().count() == 4).then_some(text))
    })?;
    let before = cluster.run_processes()?;
    assert!(before.len() >= 4, "{before:?}");
    cluster.tidegate(["run", "cancel", "stubborn"])?.succeeded()?;
    assert_eq!(cluster.wait_for_end_of("stubborn")?, "Canceled");
    assert!(before.iter().all(|process| !process.is_alive()), "{before:?}");
    assert_eq!(cluster.run_processes()?, []);
    for pid in started.lines() {
        let ours = fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.contains("pids"));
        assert!(!ours, "process {pid} is still running");
    }
    let next = cluster.job(&job("echo next", ""))?;
    cluster.tidegate(["submit", &next, "--wait"])?.succeeded()?;
    Ok(())
}

/// Waits until the run's log is exactly `text`.
fn wait_for_log(cluster: &TestCluster, name: &str, text: &str) -> Result<()> {
    let read = || Ok(cluster.tidegate(["run", "logs", name])?.stdout);
    wait::until_value(&format!("{name} to print {text:?}"), read, |log| log == text).map(drop)
}
