//! Requests to an online endpoint, beside direct ones, Ray Serve and nginx.

use std::{path::Path, process::Command};

use anyhow::{Result, bail, ensure};

use crate::{
    machine::MachineSpeed,
    python,
    report::{BenchFigure, BenchReport, FigureBound},
};

/// The peer, and what the package needs. The package itself is taken from the repository.
const PACKAGES: [&str; 5] = ["ray[serve]==2.61.0", "cloudpickle", "httpx", "typing-extensions", "websockets"];

/// What Tidegate and nginx add, in the order in which the script measures it.
const STREAM_FIGURES: [(&str, &str); 3] = [
    ("first_token_added", "first_token_added_nginx"),
    ("first_token_of_200_added", "first_token_of_200_added_nginx"),
    ("each_token_of_200_added", "each_token_of_200_added_nginx"),
];

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    measure_streams(report)?;
    measure_requests(report)
}

/// Skipped if there is no nginx.
fn measure_streams(report: &mut BenchReport) -> Result<()> {
    report.title("Streams of tokens, through Tidegate and nginx");
    if let Err(error) = Command::new("nginx").arg("-v").output() {
        report.skipped("endpoint_streams", &format!("nginx cannot be started: {error}"));
        return Ok(());
    }
    let server = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/token_server.py");
    let program = tidegate_tests::tidegate_binary()?;
    let run = || python::run(Path::new("python3"), include_str!("token_streams.py"), &[&program, &server]);
    let (numbers, machine) = MachineSpeed::around(run)?;
    ensure!(numbers.len() == 3 * STREAM_FIGURES.len(), "unexpected result of the script: {numbers:?}");
    let mut figures = Vec::new();
    for ((name, of_nginx), [direct, nginx, tidegate]) in
        STREAM_FIGURES.into_iter().zip(numbers.as_chunks::<3>().0)
    {
        figures.push(
            BenchFigure::new(name, tidegate - direct, "us")
                .target(FigureBound::Below(2.0 * (nginx - direct))),
        );
        figures.push(BenchFigure::new(of_nginx, nginx - direct, "us"));
    }
    report.add("endpoint_streams", figures, Some(&machine))
}

/// Skipped if the peer cannot be installed.
fn measure_requests(report: &mut BenchReport) -> Result<()> {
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
