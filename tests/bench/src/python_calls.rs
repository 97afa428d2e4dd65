//! Empty Python calls by `tidegate.Executor`, beside Dask's `distributed` and Ray.

use std::path::Path;

use anyhow::{Result, bail};

use crate::{
    machine::MachineSpeed,
    python,
    report::{BenchFigure, BenchReport, FigureBound},
};

/// The peers, and what the package needs. The package itself is taken from the repository.
const PACKAGES: [&str; 6] =
    ["ray==2.61.0", "distributed==2026.11.0", "cloudpickle", "httpx", "typing-extensions", "websockets"];

/// Skipped if the peers cannot be installed.
pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("Empty Python calls on two workers, by Tidegate, Dask and Ray");
    let python = match python::install(&PACKAGES, "ray") {
        Ok(python) => python,
        Err(error) => {
            report.skipped("python_calls", &format!("{error:#}"));
            return Ok(());
        }
    };
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../python");
    let program = tidegate_tests::tidegate_binary()?;
    let run = || python::run(&python, include_str!("python_calls.py"), &[&package, &program]);
    let (numbers, machine) = MachineSpeed::around(run)?;
    let [rate, time, dask_rate, dask_time, ray_rate, ray_time] = numbers[..] else {
        bail!("unexpected result of the script: {numbers:?}")
    };
    let mut figures = vec![
        BenchFigure::new("python_calls", rate, "calls/s")
            .target(FigureBound::AtLeast(dask_rate.max(ray_rate))),
        BenchFigure::new("python_call", time, "us").target(FigureBound::Below(dask_time.min(ray_time))),
    ];
    for (peer, rate, time) in [("dask", dask_rate, dask_time), ("ray", ray_rate, ray_time)] {
        figures.push(BenchFigure::new(format!("python_calls_{peer}"), rate, "calls/s"));
        figures.push(BenchFigure::new(format!("python_call_{peer}"), time, "us"));
    }
    report.add("python_calls", figures, Some(&machine))
}
