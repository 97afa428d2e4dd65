//! Requests to an online endpoint, beside direct ones and beside Ray Serve.

use std::path::Path;

use anyhow::{Result, bail};

use crate::{
    machine::MachineSpeed,
    python,
    report::{BenchFigure, BenchReport, FigureBound},
};

/// The peer, and what the package needs. The package itself is taken from the repository.
const PACKAGES: [&str; 5] = ["ray[serve]==2.61.0", "cloudpickle", "httpx", "typing-extensions", "websockets"];

/// Skipped if the peer cannot be installed.
pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("Requests to a model that does nothing, by Tidegate and Ray Serve");
    let python = match python::install(&PACKAGES, "ray.serve") {
        Ok(python) => python,
        Err(error) => {
            report.skipped("endpoints", &format!("{error:#}"));
            return Ok(());
        }
    };
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../python");
    let program = tidegate_tests::tidegate_binary()?;
    let run = || python::run(&python, include_str!("endpoints.py"), &[&package, &program]);
    let (numbers, machine) = MachineSpeed::around(run)?;
    let [direct, time, rate, own_start, cold, ray_time, ray_rate] = numbers[..] else {
        bail!("unexpected result of the script: {numbers:?}")
    };
    let figures = vec![
        BenchFigure::new("endpoint_added", time - direct, "us").target(FigureBound::Below(1000.0)),
        BenchFigure::new("endpoint_request", time, "us"),
        BenchFigure::new("endpoint_request_ray", ray_time, "us"),
        BenchFigure::new("endpoint_requests", rate, "requests/s").target(FigureBound::AtLeast(ray_rate)),
        BenchFigure::new("endpoint_requests_ray", ray_rate, "requests/s"),
        BenchFigure::new("endpoint_from_zero_added", cold - own_start, "ms")
            .target(FigureBound::Below(1000.0)),
    ];
    report.add("endpoints", figures, Some(&machine))
}
