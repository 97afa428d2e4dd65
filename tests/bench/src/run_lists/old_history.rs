//! The CPU time of first pages and of `usage --storage`, in a young and in an old history.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};

use crate::python;
use crate::report::{BenchFigure, BenchReport, FigureBound};
use crate::server::{MeasuredServer, POOL};

/// The first pages, in the order of the script, which measures the storage after them.
const PAGES: [&str; 5] = ["tracked_runs", "sorted_experiment", "sorted_workspace", "experiments", "keys"];

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("First pages with 30,000 and with 300,000 runs that have parameters and metrics");
    let server = MeasuredServer::start()?;
    server.make_pool_without_quota()?;
    let work = tempfile::tempdir()?;
    let token = work.path().join("token");
    fs::write(&token, server.cluster.token()?)?;
    let url = server.cluster.url();
    let pid = server.pid()?.to_string();
    let arguments = [Path::new(&url), &token, Path::new(&pid), Path::new(POOL)];
    let seconds = python::run(Path::new("python3"), include_str!("old_history.py"), &arguments)?;
    ensure!(seconds.len() == 2 * (PAGES.len() + 1), "unexpected figures {seconds:?}");

    let (young, old) = seconds.split_at(PAGES.len() + 1);
    let mut figures = Vec::new();
    for (at, name) in PAGES.iter().enumerate() {
        let cost =
            BenchFigure::new(format!("old_history_{name}"), old[at], "s").target(FigureBound::Below(0.2));
        figures.push(cost.with("at_30000", young[at]));
        let growth = BenchFigure::new(format!("old_history_{name}_growth"), old[at] / young[at], "times");
        figures.push(growth.target(FigureBound::Below(2.0)));
    }
    let storage =
        BenchFigure::new("old_history_storage", old[PAGES.len()], "s").target(FigureBound::Below(2.0));
    figures.push(storage.with("at_30000", young[PAGES.len()]));
    report.add("old_history", figures, None)
}
