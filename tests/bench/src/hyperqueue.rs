//! The same load on HyperQueue, the fastest scheduler of its kind. In its Python package, server and worker are one
//! process, and nothing is durable.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};

use crate::{
    machine::MachineSpeed,
    python,
    report::{BenchFigure, BenchReport},
    throughput::RUNS,
};

/// The installed version.
const PACKAGE: &str = "hyperqueue==0.27.0";
/// HyperQueue spawns from one thread, no matter how many cores it is given.
const CORES: u32 = 64;

/// Skipped if HyperQueue cannot be installed.
pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title(
        "10,000 runs of /bin/true with HyperQueue 0.27 (one process with its client, nothing durable)",
    );
    let python = match python::install(&[PACKAGE], "hyperqueue") {
        Ok(python) => python,
        Err(error) => {
            report.skipped("hyperqueue", &format!("{error:#}"));
            return Ok(());
        }
    };
    let work = tempfile::Builder::new().prefix("tidegate-bench-").tempdir()?;
    let script = work.path().join("run.py");
    fs::write(&script, include_str!("hyperqueue.py"))?;
    let ((seconds, cpu), machine) = MachineSpeed::around(|| run(&python, &script, work.path()))?;
    let figures = vec![
        BenchFigure::new("hyperqueue", RUNS as f64 / seconds, "runs/s")
            .with("version", PACKAGE)
            .with("cores", CORES),
        BenchFigure::new("hyperqueue_cpu", cpu * 1e6 / RUNS as f64, "us of CPU/run")
            .with("of", "server, worker and client, which are one process, and the commands"),
    ];
    report.add("hyperqueue", figures, Some(&machine))
}

fn run(python: &Path, script: &Path, work: &Path) -> Result<(f64, f64)> {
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
    let numbers: Vec<f64> = text.split(' ').filter_map(|word| word.parse().ok()).collect();
    let [seconds, cpu] = numbers[..] else { anyhow::bail!("unexpected result of HyperQueue: {text:?}") };
    Ok((seconds, cpu))
}
