//! The capacity planner on the history of a real server.

mod soak;

use std::{fs, os::unix::fs::symlink};

use anyhow::{Context, Result};
use tidegate_tests::{CommandResult, FolderMachine, TestCluster, TestHome, tidegate_binary};

#[test]
fn running_and_queued_runs_are_planned_and_reported_as_backlog() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(
        "{name: one, type: amlcompute, size: Standard_D2s_v3, max_instances: 1, tidegate: {team: nlp}}",
    )?;
    let file =
        cluster.job("{type: command, compute: one, command: sleep 600, tidegate: {expected_time: 10min}}")?;
    for run in ["runs", "waits"] {
        cluster.tidegate(["submit", &file, "--name", run])?.succeeded()?;
    }
    cluster.wait_for_state("runs", "Running")?;
    let report = cluster.json(["plan", "--from-cluster", "1h", "--seeds", "1"])?;
    let backlog = &report["jobs"]["read"]["backlog"];
    assert_eq!([&report["jobs"]["jobs"], &backlog["running"], &backlog["waiting"]], [2, 1, 1], "{report}");
    let jobs = format!("{file}-jobs.csv");
    let output = cluster
        .tidegate(["plan", "--from-cluster", "1h", "--seeds", "1", "--report", &jobs])?
        .succeeded()?
        .stdout;
    assert!(output.starts_with("Backlog: when the jobs were listed, 1 still waited"), "{output}");
    let jobs = fs::read_to_string(jobs)?;
    assert_eq!(jobs.matches(",nlp,").count(), 2, "runs count for the team of their pool: {jobs}");
    Ok(())
}

#[test]
fn the_planner_evaluates_a_pool_file_without_applying_it() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply("{name: one, type: amlcompute, size: Standard_D2s_v3, max_instances: 1}")?;
    for run in ["a", "b", "c", "d"] {
        let file = cluster.job("{type: command, compute: one, command: sleep 1}")?;
        cluster.tidegate(["submit", &file, "--name", run])?.succeeded()?;
    }
    for run in ["a", "b", "c", "d"] {
        assert_eq!(cluster.wait_for_end_of(run)?, "Completed");
    }
    let new = cluster
        .home()
        .write("new.yml", "{name: one, type: amlcompute, size: Standard_D2s_v3, max_instances: 4}")?;
    let new = new.to_str().context("the path is text")?;
    let report = cluster.json(["plan", "--policy", new, "--against", "1d", "--seeds", "3"])?;
    let wait = |plan: usize| report["plans"][plan]["groups"][0]["figures"]["wait_worst"]["p50"].as_f64();
    assert!(wait(1) < wait(0), "four nodes let runs wait less than one: {report}");
    let hours = &report["back_test"]["nodes"]["node_hours"];
    assert!(hours["happened"].as_f64() >= Some(4.0 / 3600.0) && hours["predicted"].is_f64(), "{report}");
    let pool = cluster.json(["pool", "show", "one"])?;
    assert_eq!(pool["max_instances"], 1, "the file was not applied");
    this_machine_is_paid_for_and_fixed(&cluster)
}

fn this_machine_is_paid_for_and_fixed(cluster: &TestCluster) -> Result<()> {
    let file = cluster.job("{type: command, compute: this-machine, command: sleep 1}")?;
    cluster.tidegate(["submit", &file, "--name", "here"])?.succeeded()?;
    assert_eq!(cluster.wait_for_end_of("here")?, "Completed");
    let prices = cluster.home().write("prices.yml", "this-machine: {dedicated: 0}")?;
    let prices = prices.to_str().context("the path is text")?;
    let plan = ["plan", "--from-cluster", "30d", "--details", "--seeds", "1"];
    for (args, expected) in [
        (&["p90 wait < 1h"][..], "from the last 30d of"),
        (&["p90 wait < 1h for pool this-machine"], "nothing has to change"),
        (&["+2 nodes for pool this-machine", "--prices", prices], "there is only one"),
    ] {
        let output = cluster.tidegate([&plan[..], args].concat())?.succeeded()?.stdout;
        assert!(output.contains(expected) && !output.contains("unknown cost"), "{output}");
    }
    Ok(())
}

#[test]
fn a_static_pool_is_planned_with_its_real_machines_and_required_gpu_models() -> Result<()> {
    let cluster = TestCluster::up()?;
    let _servers = [
        FolderMachine::join_with_models(
            &cluster,
            "mixed",
            4,
            &["NVIDIA H100 PCIe", "NVIDIA RTX A4000"],
            &[],
        )?,
        FolderMachine::join_with_models(&cluster, "small", 2, &["NVIDIA GeForce RTX 4090"], &[])?,
    ];
    // Two runs wait for the only H100, and are planned with their expected time.
    let file =
        cluster.job("{type: command, compute: lab, command: sleep 600, tidegate: {expected_time: 1h}}")?;
    for run in ["first", "second", "third"] {
        cluster.tidegate(["submit", &file, "--name", run, "--gpus", "H100:1"])?.succeeded()?;
    }
    cluster.wait_for_state("first", "Running")?;
    let report =
        cluster.json(["plan", "--from-cluster", "1h", "+1 own:H100:2", "+1 own:A100:8", "which policy"])?;
    let [same, other, policies] = [0, 1, 2].map(|at| &report["answers"][at]);
    assert_eq!(same["today"]["nodes"], "1 x A4000+H100:2 owned + 1 x RTX4090:1 owned", "{report}");
    let wait = |choice: &str| same[choice]["figures"]["mean_wait"]["p50"].as_f64();
    assert!(wait("today") > Some(1000.0) && wait("best") == Some(0.0), "{report}");
    assert!(other["best"].is_null(), "no run can use an A100: {report}");
    assert_eq!(policies["policies"].as_array().map(Vec::len), Some(5), "{report}");
    cluster.tidegate(["run", "cancel", "--all", "--yes"])?.succeeded()?;
    cluster.wait_for_end_of("first").map(drop)
}

#[test]
fn plan_reports_flag_overload_and_never_overwrite_the_trace() -> Result<()> {
    let home = TestHome::new()?;
    let rows: String = (0..72).map(|job| format!("{},3600,4\n", job * 1200)).collect();
    let text = format!("submit_time,duration,cpus\n{rows}");
    let trace = home.write("jobs.csv", &text)?;
    let plan = |report: &str| {
        let mut command = home.command(&tidegate_binary()?);
        command
            .args(["plan", "--nodes", "1", "--size", "Standard_D4s_v5", "--seeds", "1", "--trace"])
            .arg(&trace);
        CommandResult::run(command.arg("--report").arg(trace.with_file_name(report)))
    };
    plan("jobs.csv")?.ended_with(2)?;
    assert_eq!(fs::read_to_string(&trace)?, text);
    symlink(&trace, trace.with_file_name("link.json"))?;
    plan("link.json")?.ended_with(2)?;
    let runs = home.write("runs.csv", &text)?;
    let scenario =
        "{workload: {trace: runs.csv}, pools: [{name: a, size: Standard_D4s_v5, max_instances: 1}]}";
    let mut command = home.command(&tidegate_binary()?);
    command.arg("plan").arg(home.write("plan.yml", scenario)?).arg("--report").arg(&runs);
    CommandResult::run(&mut command)?.ended_with(2)?;
    assert_eq!([fs::read_to_string(&trace)?, fs::read_to_string(&runs)?], [&*text; 2]);
    plan("plan-jobs.csv")?.succeeded()?;
    let jobs = fs::read_to_string(trace.with_file_name("plan-jobs.csv"))?;
    assert_eq!((jobs.lines().count(), jobs.matches("the pool was full").count()), (73, 71), "{jobs}");
    plan("plan.html")?.succeeded()?;
    let page = fs::read_to_string(trace.with_file_name("plan.html"))?;
    let first =
        page.split("</h1>").nth(1).and_then(|body| body.split("</p>").next()).context("a first sentence")?;
    assert!(first.contains("1 x D4s_v5") && first.contains("about 3 nodes); overloaded"), "{first}");
    Ok(())
}
