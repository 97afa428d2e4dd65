//! The same load on HyperQueue, the fastest scheduler of its kind. In its Python package, server and worker are one
//! process, and nothing is durable.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use tidegate_tests::percentile;

use crate::{
    machine::MachineSpeed,
    python,
    report::{BenchFigure, BenchReport, FigureBound},
    server::MeasuredServer,
    throughput::{RUNS, run_array},
};

/// The installed version.
const PACKAGE: &str = "hyperqueue==0.27.0";
/// HyperQueue spawns from one thread, no matter how many cores it is given.
const CORES: u32 = 64;
/// How often the two take turns. The speed of a shared machine changes within a minute.
const PAIRS: usize = 5;

/// Skipped if HyperQueue cannot be installed.
pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title(
        "10,000 runs of /bin/true with HyperQueue 0.27 (one process with its client, nothing durable)",
    );
    let Some(python) = install(report, "hyperqueue") else { return Ok(()) };
    let ((seconds, cpu), machine) = MachineSpeed::around(|| run(&python))?;
    let figures = vec![
        BenchFigure::new("hyperqueue", RUNS as f64 / seconds, "runs/s")
            .with("version", PACKAGE)
            .with("cores", CORES),
        BenchFigure::new("hyperqueue_cpu", cpu * 1e6 / RUNS as f64, "us of CPU/run")
            .with("of", "server, worker and client, which are one process, and the commands"),
    ];
    report.add("hyperqueue", figures, Some(&machine))
}

/// Runs the array on Tidegate and on HyperQueue in turns.
pub(crate) fn beside_array(report: &mut BenchReport) -> Result<()> {
    const NAME: &str = "array_beside_hyperqueue";
    report.title("10,000 runs of /bin/true by `tidegate submit --count --wait` and on HyperQueue, in turns");
    let Some(python) = install(report, NAME) else { return Ok(()) };
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for _ in 0..PAIRS {
        let server = MeasuredServer::start()?;
        server.warm_node()?;
        ours.push(RUNS as f64 / run_array(&server)?.0.as_secs_f64());
        drop(server);
        theirs.push(RUNS as f64 / run(&python)?.0);
    }
    let ratios = ours.iter().zip(&theirs).map(|(ours, theirs)| ours / theirs).collect();
    let median = |part: &str, turns: Vec<f64>, unit| {
        BenchFigure::new(format!("{NAME}_{part}"), percentile(&mut turns.clone(), 50), unit)
            .with("turns", turns)
    };
    let figures = vec![
        median("tidegate", ours, "runs/s"),
        median("peer", theirs, "runs/s").with("version", PACKAGE),
        median("ratio", ratios, "ratio").target(FigureBound::AtLeast(1.75)),
    ];
    report.add(NAME, figures, None)
}

/// The interpreter that has HyperQueue. Without one, the measurement is reported as skipped.
fn install(report: &BenchReport, measurement: &str) -> Option<PathBuf> {
    python::install(&[PACKAGE], "hyperqueue")
        .inspect_err(|error| report.skipped(measurement, &format!("{error:#}")))
        .ok()
}

/// The duration and the CPU time, in seconds.
fn run(python: &Path) -> Result<(f64, f64)> {
    let directory = tempfile::Builder::new().prefix("tidegate-bench-").tempdir()?;
    let work = directory.path();
    let script = work.join("run.py");
    fs::write(&script, include_str!("hyperqueue.py"))?;
    let output = Command::new(python)
        .arg(script)
        .args([RUNS.to_string(), CORES.to_string()])
        .arg(work)
        .output()
        .with_context(|| format!("cannot start {}", python.display()))?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "HyperQueue failed: {error}");
    let text = fs::read_to_string(work.join("result"))
        .with_context(|| format!("HyperQueue wrote no result: {error}"))?;
    let numbers: Vec<f64> = text.split(' ').filter_map(|field| field.parse().ok()).collect();
    let [seconds, cpu] = numbers[..] else { anyhow::bail!("unexpected result of HyperQueue: {text:?}") };
    Ok((seconds, cpu))
}
