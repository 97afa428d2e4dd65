//! The planner's predictions for a full cluster, and its study of the Philly trace.

use std::{fs, os::unix::fs::symlink};

use anyhow::{Context, Result, bail};
use serde_json::Value;
use tidegate_tests::{CommandResult, TestCluster, TestHome, find_shared_folder, tidegate_binary};

use crate::examples;

const RUNS: u64 = 200;

/// Sleeps for up to five seconds, in an order without pattern.
fn length(run: u64) -> String {
    let tenths = run * 37 % 50;
    format!("sleep {}.{}", tenths / 10, tenths % 10)
}

/// The waits that the planner finds for recorded runs are those that they had.
#[test]
fn the_planner_reproduces_the_recorded_start_times_of_a_full_cluster() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster
        .apply("{name: full, type: amlcompute, size: Standard_D2s_v3, min_instances: 4, max_instances: 4}")?;
    for run in 0..RUNS {
        let file = cluster.job(&format!("{{type: command, compute: full, command: {}}}", length(run)))?;
        cluster.tidegate(["submit", &file, "--name", &format!("r{run}")])?.succeeded()?;
    }
    for run in 0..RUNS {
        assert_eq!(cluster.wait_for_end_of(&format!("r{run}"))?, "Completed");
    }
    let report = cluster.json(["plan", "--from-cluster", "1d", "--seeds", "2"])?;
    let test = &report["back_test"];
    let number = |value: &Value| value.as_f64().with_context(|| format!("no number in {test}"));
    assert_eq!(test["jobs"], RUNS, "{test}");
    assert!(number(&test["p90_error"])? <= 2.0, "nine of ten starts are predicted within 2 s: {test}");
    for pool in test["pools"].as_array().context("the report compares pools")? {
        let happened = number(&pool["happened"]["mean"])?;
        let predicted = number(&pool["predicted"]["mean"])?;
        assert!((predicted - happened).abs() <= 0.02 * happened, "the mean wait is right within 2 %: {pool}");
    }
    assert_eq!(test["nodes"]["holds"], true, "node hours and cost are right within 10 %: {test}");
    Ok(())
}

/// The study of a published trace in `examples/`. Its data is not part of the repository.
#[test]
fn the_philly_trace_study_can_be_replayed() -> Result<()> {
    let Some(trace) =
        find_shared_folder("the_philly_trace_study_can_be_replayed", "data/philly/philly.csv.gz")
    else {
        return Ok(());
    };
    let home = TestHome::new()?;
    let study = home.write("philly.yml", fs::read(examples::files::folder().join("plans/philly.yml"))?)?;
    symlink(trace, study.with_file_name("philly.csv.gz"))?;
    let mut command = home.command(&tidegate_binary()?);
    let report = CommandResult::run(command.args(["plan", "--seeds", "1", "-o", "json"]).arg(&study))?;
    let report: Value = report.succeeded()?.json()?;
    assert_eq!(report["jobs"]["jobs"], 82_247, "each row of the trace is a job");
    let [today, borrowing, ..] = report["plans"].as_array().context("a list of plans")?.as_slice() else {
        bail!("the study compares plans");
    };
    let wait = |plan: &Value| plan["groups"][0]["figures"]["wait_mean"]["p50"].as_f64();
    assert!(wait(borrowing) < wait(today), "nobody waits longer for quota that others do not use");
    Ok(())
}
