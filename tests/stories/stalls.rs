//! Runs that stop advancing or leave their GPUs idle, and the goodput of runs.

mod clients;

use std::fs;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use tidegate_tests::{TestCluster, wait};

use crate::usage::{prints, with_three_gpus};

/// Advances for five seconds.
const STEPS: &str = "for step in $(seq 25); do echo $step; sleep 0.2; done";

/// Submits a job with further keys.
fn submit(cluster: &TestCluster, name: &str, command: &str, mut job: Value) -> Result<()> {
    job["command"] = command.into();
    cluster.tidegate(["submit", &cluster.job(&job.to_string())?, "--name", name])?.succeeded().map(drop)
}

fn fetch_stall(cluster: &TestCluster, name: &str) -> Result<Value> {
    Ok(cluster.run(name)?["stall"].take())
}

fn fetch_time(cluster: &TestCluster, name: &str) -> Result<Value> {
    Ok(cluster.json(["run", "show", name])?["goodput"]["time"].take())
}

#[test]
fn a_stall_is_reported_survives_an_agent_restart_and_clears_on_progress() -> Result<()> {
    let mut cluster = TestCluster::up()?;
    cluster.apply("type: amlcompute\nname: four\nsize: Standard_D4s_v3\nmax_instances: 1\n")?;
    cluster.tidegate(["config", "set", "workers.stall_after", "2"])?.succeeded()?;
    let go = cluster.home().path().join("go");
    let hangs = format!(
        "{STEPS}; until test -e {}; do sleep 0.2; done; while echo on; do sleep 0.2; done",
        go.display()
    );
    for (name, command, mut job) in [
        ("silent", "echo started; sleep 600", json!({})),
        ("notebook", &hangs, json!({"services": {"lab": {"type": "jupyter_lab"}}})),
        ("preparing", "true", json!({"tidegate": {"prepare": hangs}})),
        ("train", &hangs, json!({})),
    ] {
        job["compute"] = "four".into();
        job["resources"] = json!({"cpus": 1});
        submit(&cluster, name, command, job)?;
    }
    wait::until_value("the stall", || fetch_stall(&cluster, "train"), Value::is_object)?;
    prints(&cluster, &["run", "list"], &["Running (stalled)", "`tidegate run stacks train`"])?;
    prints(&cluster, &["run", "show", "train"], &["run train has made no progress for", "it keeps running"])?;
    prints(&cluster, &["top"], &["(stalled "])?;
    prints(&cluster, &["usage", "--goodput"], &["four", "STALLED", "TEAM"])?;
    let metrics = cluster.caller()?.send("GET /metrics", b"")?.body;
    assert!(
        metrics.contains("tidegate_pool_stalled_runs{workspace=\"default\",pool=\"four\"} 1\n"),
        "{metrics}"
    );

    let agents = cluster.agents()?;
    cluster.kill_controller()?;
    agents.iter().try_for_each(|agent| agent.kill())?;
    cluster.restart()?;
    let usage = || Ok(cluster.run("train")?["attempts"][0]["usage"]["vcpu"].take());
    let saved = wait::until_value("the next agent", usage, Value::is_object)?;
    wait::until_value("a reading of its own", usage, |now| *now != saved)?;
    assert!(fetch_stall(&cluster, "train")?.is_object());

    fs::write(go, "")?;
    wait::until_value("the end of the stall", || fetch_stall(&cluster, "train"), Value::is_null)?;
    assert!(fetch_time(&cluster, "train")?["stalled_seconds"].as_f64() >= Some(2.0));
    for name in ["silent", "notebook", "preparing"] {
        assert_eq!(fetch_time(&cluster, name)?["stalled_seconds"], 0.0, "{name}");
    }
    Ok(())
}

#[test]
fn an_array_shows_its_stalled_element_even_after_it_has_ended() -> Result<()> {
    let cluster = TestCluster::up()?;
    let command = format!(
        "if test $TIDEGATE_ARRAY_VALUE = hangs && mkdir {}; then {STEPS}; sleep 600; fi",
        cluster.home().path().join("once").display()
    );
    let job = json!({"tidegate": {"array": ["ends", "hangs"], "on_stall": {"after": "2s"}}});
    submit(&cluster, "pair", &command, job)?;
    wait::until_value("the stall", || fetch_stall(&cluster, "pair"), Value::is_object)?;
    prints(&cluster, &["run", "show", "pair"], &["element 1 of run pair has made no", "no sooner than 10s"])?;
    assert_eq!(cluster.wait_for_end_of("pair")?, "Completed");
    prints(&cluster, &["run", "show", "pair"], &["run stacks pair --element 1 --attempt 1"])?;
    prints(&cluster, &["run", "logs", "pair", "--element", "1"], &["pair --element 1 --attempt N"])?;
    let stacks = |more: &str| -> Result<String> {
        let request = format!("GET /api/v1/runs/pair/stacks?attempt=1{more}");
        Ok(cluster.caller()?.send(&request, b"")?.body)
    };
    assert_eq!(stacks("")?, stacks("&element=1")?);
    assert_ne!(stacks("")?, stacks("&element=0")?);
    Ok(())
}

#[test]
fn on_idle_gpus_stops_only_runs_whose_gpus_are_measured_as_idle() -> Result<()> {
    let (cluster, _mock) = with_three_gpus()?;
    for name in ["busy", "idle", "unknown"] {
        let job = json!({"resources": {"gpus": 1}, "tidegate": {"on_idle_gpus": {"after": "2s"}}});
        submit(&cluster, name, "sleep infinity", job)?;
        cluster.wait_for_state(name, "Running")?;
    }
    assert_eq!(cluster.wait_for_end_of("idle")?, "Failed");
    prints(&cluster, &["run", "show", "idle"], &["idle GPUs for"])?;
    assert_eq!(
        cluster.json(["run", "show", "idle"])?["goodput"]["advice"],
        Value::Null,
        "it was not interrupted"
    );
    assert_eq!([cluster.state("busy")?, cluster.state("unknown")?], ["Running"; 2]);
    Ok(())
}

#[test]
fn goodput_counts_work_after_the_checkpoint_as_lost_despite_a_later_log_file() -> Result<()> {
    let cluster = TestCluster::up()?;
    let command = "cd $TIDEGATE_CHECKPOINT_DIR
        if test -e state; then date -r state +%s.%N; sleep 4; exit; fi
        sleep 1; echo 1 > state; sleep 1; echo step > train.log; exit 1";
    submit(&cluster, "twice", command, json!({"tidegate": {"retries": 1}}))?;
    assert_eq!(cluster.wait_for_end_of("twice")?, "Completed");
    let saved: f64 = cluster.tidegate(["run", "logs", "twice"])?.succeeded()?.stdout.trim().parse()?;
    let run = cluster.run("twice")?;
    let at = |pointer: &str| -> Result<f64> {
        let text = run.pointer(pointer).and_then(Value::as_str).context("a time")?;
        Ok(tidegate_api::Timestamp(text.to_owned()).micros().context("a valid time")? as f64 / 1e6)
    };
    let kept =
        saved - at("/attempts/0/started_at")? + at("/attempts/1/ended_at")? - at("/attempts/1/started_at")?;
    let total = at("/ended_at")? - at("/submitted_at")?;
    let lost = at("/attempts/0/ended_at")? - saved;
    let time = fetch_time(&cluster, "twice")?;
    for (key, expected) in
        [("kept_seconds", kept), ("lost_seconds", lost), ("total_seconds", total), ("goodput", kept / total)]
    {
        // The API truncates times to milliseconds.
        assert!(
            time[key].as_f64().is_some_and(|found| (found - expected).abs() < 0.01),
            "{key}: {expected}, {time}"
        );
    }
    let report = cluster.json(["usage", "--goodput"])?;
    assert_eq!([&report["pools"][0]["time"], &report["teams"][0]["time"]], [&time; 2]);
    assert_eq!(cluster.json(["usage", "--goodput", "--period", "2001-01"])?["pools"], json!([]));
    Ok(())
}
