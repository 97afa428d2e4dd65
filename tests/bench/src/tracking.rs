//! Logging, searching and reading metrics, beside `mlflow server` on SQLite.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};

use crate::python;
use crate::report::{BenchFigure, BenchReport, FigureBound};
use crate::server::MeasuredServer;

/// The requests, in the order of the script.
const REQUESTS: [&str; 4] = ["log_metric", "batch_1000", "search_30000", "history_100000"];

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("MLflow's API over one connection, beside mlflow server on SQLite");
    let python = python::install(&["mlflow==3.19.0"], "mlflow")?;
    let (server, work) = (MeasuredServer::start()?, tempfile::tempdir()?);
    let (url, token) = (server.cluster.url(), work.path().join("token"));
    fs::write(&token, server.cluster.token()?)?;
    let numbers = python::run(&python, include_str!("tracking.py"), &[Path::new(&url), &token, work.path()])?;
    let (all, _) = numbers.as_chunks::<3>();
    ensure!(all.len() == 2 * REQUESTS.len(), "unexpected figures {numbers:?}");
    let mut figures = Vec::new();
    for (name, ([rate, _, p99], [its_rate, its_median, _])) in
        REQUESTS.iter().zip(all.iter().zip(&all[REQUESTS.len()..]))
    {
        let ratio = BenchFigure::new(format!("tracking_{name}_ratio"), rate / its_rate, "times");
        figures.push(
            ratio.target(FigureBound::AtLeast(5.0)).with("per_second", *rate).with("of_mlflow", *its_rate),
        );
        figures.push(
            BenchFigure::new(format!("tracking_{name}_p99"), *p99, "ms")
                .target(FigureBound::Below(*its_median)),
        );
    }
    report.add("tracking", figures, None)
}
