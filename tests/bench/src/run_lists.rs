//! The time for a page of the list of runs, with 1,000,000 runs.

pub(crate) mod old_history;
pub(crate) mod portal;

use std::time::Instant;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::{
    job,
    report::{BenchFigure, BenchReport, FigureBound},
    server::MeasuredServer,
};

const RUNS: u64 = 1_000_000;
/// Number of runs in one request.
const BATCH: u64 = 5_000;
/// How often each page is requested. The fastest request counts.
const REQUESTS: usize = 10;

/// Name, query, expected number of runs, and target in milliseconds. The oldest run is the only cancelled one.
const PAGES: [(&str, &str, usize, f64); 8] = [
    ("first", "", 100, 20.0),
    ("queued", "state=Queued", 100, 20.0),
    ("oldest", "state=Canceled", 1, 20.0),
    ("several_states", "state=Running,Failed,Canceled", 1, 20.0),
    ("combined", "state=Queued&experiment=even&tag=team=vision", 100, 20.0),
    ("rare_tag", "tag=sweep", 1, 20.0),
    ("no_match", "state=Queued&experiment=missing", 0, 1000.0),
    ("no_text", "text=missing", 0, 3000.0),
];

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("A page of the list of 1,000,000 runs");
    let server = MeasuredServer::start()?;
    server.make_pool_without_quota()?;
    let connection = server.connect();
    for first in (0..RUNS).step_by(BATCH as usize) {
        let runs: Vec<Value> = (first..first + BATCH).map(run).collect();
        connection.post("/runs:batch", &json!({ "runs": runs }))?;
    }
    connection.post("/runs/trial-0/cancel", &json!({}))?;
    let mut figures = Vec::new();
    for (name, query, expected, target) in PAGES {
        let mut fastest = f64::MAX;
        for _ in 0..REQUESTS {
            let started = Instant::now();
            let page = connection.get(&format!("/runs?{query}"))?;
            fastest = fastest.min(started.elapsed().as_secs_f64() * 1000.0);
            let found = page["items"].as_array().map_or(0, Vec::len);
            ensure!(found == expected, "{query} returned {found} runs instead of {expected}");
        }
        let figure =
            BenchFigure::new(format!("run_list_{name}"), fastest, "ms").target(FigureBound::Below(target));
        figures.push(figure.with("query", query).with("runs", RUNS));
    }
    report.add("run_lists", figures, None)
}

fn run(number: u64) -> Value {
    let mut job = job::smallest("/bin/true");
    job["tags"] = if number == 0 { json!({"sweep": "a"}) } else { json!({"team": "vision"}) };
    let experiment = if number.is_multiple_of(2) { "even" } else { "odd" };
    json!({ "name": format!("trial-{number}"), "experiment": experiment, "job": job })
}
