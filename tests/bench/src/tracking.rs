//! Logging, searching and reading metrics, beside `mlflow server` on SQLite.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::report::{BenchFigure, BenchReport, FigureBound};
use crate::server::MeasuredServer;
use crate::throughput::RUNS;
use crate::{job, python};

/// The requests, in the order of the script.
const REQUESTS: [&str; 4] = ["log_metric", "batch_1000", "search_30000", "history_100000"];

pub(crate) fn api(report: &mut BenchReport) -> Result<()> {
    report.title("MLflow's API over one connection, beside mlflow server on SQLite");
    let python = python::install(&["mlflow==3.19.0"], "mlflow")?;
    let server = MeasuredServer::start()?;
    let work = tempfile::tempdir()?;
    let url = server.cluster.url();
    let token = work.path().join("token");
    fs::write(&token, server.cluster.token()?)?;
    let numbers = python::run(&python, include_str!("tracking.py"), &[Path::new(&url), &token, work.path()])?;
    let (all, _) = numbers.as_chunks::<3>();
    ensure!(all.len() == 2 * REQUESTS.len(), "unexpected figures {numbers:?}");
    let mut figures = Vec::new();
    for (name, ([rate, _, p99], [mlflow_rate, mlflow_median, _])) in
        REQUESTS.iter().zip(all.iter().zip(&all[REQUESTS.len()..]))
    {
        let ratio = BenchFigure::new(format!("tracking_{name}_ratio"), rate / mlflow_rate, "times");
        figures.push(
            ratio.target(FigureBound::AtLeast(5.0)).with("per_second", *rate).with("of_mlflow", *mlflow_rate),
        );
        figures.push(
            BenchFigure::new(format!("tracking_{name}_p99"), *p99, "ms")
                .target(FigureBound::Below(*mlflow_median)),
        );
    }
    report.add("tracking_api", figures, None)
}

/// Runs four arrays. The middle two run under load, so that a drift of the machine's speed cancels out.
pub(crate) fn beside_array(report: &mut BenchReport) -> Result<()> {
    report.title("An array of 10,000 runs while a client logs 10,000 points a second, in batches of 1,000");
    let server = MeasuredServer::start()?;
    server.warm_node()?;
    let connection = server.connect();
    let mlflow = server.connect().for_mlflow();
    let run = mlflow.post("/runs/create", &json!({}))?["run"]["info"]["run_id"].take();
    let array = |name: &str| {
        let started = Instant::now();
        connection.post("/runs", &json!({"name": name, "job": job::smallest("/bin/true"), "count": RUNS}))?;
        let ended = connection.wait_for_end(name)?;
        ensure!(ended["elements"]["completed"] == RUNS, "not all runs completed: {ended}");
        Ok(started.elapsed().as_secs_f64())
    };
    let before = array("before")?;
    let mut points = 0;
    let loaded = thread::scope(|scope| {
        let started = Instant::now();
        let arrays = scope.spawn(|| anyhow::Ok(array("under-1")? + array("under-2")?));
        while !arrays.is_finished() {
            let point =
                |n: u64| json!({"key": format!("m{}", n % 10), "value": 0.5, "timestamp": n, "step": n / 10});
            let metrics: Value = (points..points + 1000).map(point).collect();
            mlflow.post("/runs/log-batch", &json!({"run_id": run, "metrics": metrics}))?;
            points += 1000;
            thread::sleep(Duration::from_micros(100 * points).saturating_sub(started.elapsed()));
        }
        arrays.join().expect("the thread does not panic")
    })?;
    let ratio = BenchFigure::new("tracking_array_10000_ratio", (before + array("after")?) / loaded, "ratio");
    let figures = vec![
        ratio.target(FigureBound::AtLeast(0.9)).with("runs_per_second", 2.0 * RUNS as f64 / loaded),
        BenchFigure::new("tracking_array_10000_load", points as f64 / loaded, "points/s")
            .target(FigureBound::AtLeast(9_900.0)),
    ];
    report.add("tracking_beside_array", figures, None)
}
