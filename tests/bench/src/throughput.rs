//! Throughput and CPU time for each run, with one array.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::{
    job,
    machine::MachineSpeed,
    report::{BenchFigure, BenchReport, FigureBound},
    server::{CpuUsage, MeasuredServer},
};

/// Number of runs.
pub(crate) const RUNS: u64 = 10_000;

/// Submits 10,000 runs as one array.
pub(crate) fn array(report: &mut BenchReport) -> Result<()> {
    report.title("One array of 10,000 runs of /bin/true with one vCPU each, on one node with 64 vCPUs");
    let server = MeasuredServer::start()?;
    server.warm_node()?;
    let ((elapsed, used), machine) = MachineSpeed::around(|| run_array(&server))?;
    report.add("array_10000", figures("array_10000", elapsed, used, true), Some(&machine))
}

/// The duration of `tidegate submit --count 10000 --wait`, and the server's CPU time for it.
pub(crate) fn run_array(server: &MeasuredServer) -> Result<(Duration, CpuUsage)> {
    let file = server.cluster.job(&job::smallest("/bin/true").to_string())?;
    let before = server.read_cpu_usage()?;
    let started = Instant::now();
    let submit = ["submit", &file, "--name", "array", "--count", &RUNS.to_string(), "--wait"];
    server.cluster.tidegate(submit)?.succeeded()?;
    let elapsed = started.elapsed();
    let used = server.read_cpu_usage()?.since(before);
    let ended = server.connect().wait_for_end("array")?;
    ensure!(ended["elements"]["completed"] == RUNS, "not all runs completed: {ended}");
    Ok((elapsed, used))
}

/// The figures for a load of [`RUNS`] runs.
pub(crate) fn figures(name: &str, elapsed: Duration, used: CpuUsage, has_target: bool) -> Vec<BenchFigure> {
    let each = |micros: u64| micros as f64 / RUNS as f64;
    let rate = BenchFigure::new(name, RUNS as f64 / elapsed.as_secs_f64(), "runs/s")
        .with("measured", "from before the submission until the client knows that the last run has ended");
    let cpu = BenchFigure::new(format!("{name}_cpu"), each(used.all), "us of CPU/run")
        .with("of", "the server, the node's agent and keeper, and the commands")
        .with("counted_by", if used.by_cgroup { "cgroup" } else { "processes" });
    let (rate, cpu) = if has_target {
        (rate.target(FigureBound::AtLeast(1_000.0)), cpu.target(FigureBound::Below(1_100.0)))
    } else {
        (rate, cpu)
    };
    let parts = [
        ("controller", used.controller),
        ("agent", used.agents),
        ("keeper", used.keepers),
        ("commands", used.commands),
    ];
    let parts = parts
        .map(|(part, micros)| BenchFigure::new(format!("{name}_cpu_{part}"), each(micros), "us of CPU/run"));
    let beyond = used.all.saturating_sub(used.commands) as f64 / used.commands as f64;
    let beyond = BenchFigure::new(format!("{name}_cpu_beyond_command"), beyond, "ratio");
    let beyond = if has_target { beyond.target(FigureBound::Below(0.65)) } else { beyond };
    [rate, cpu].into_iter().chain(parts).chain([beyond]).collect()
}
