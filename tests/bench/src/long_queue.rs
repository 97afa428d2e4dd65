//! What a short run costs the controller behind a long queue of runs that all differ.

use std::ops::Range;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::percentile;

use crate::{
    connection::Connection,
    job,
    report::{BenchFigure, BenchReport, FigureBound},
    server::MeasuredServer,
};

/// Number of runs in one request.
const BATCH: u64 = 2_000;
/// The median of the turns is reported: the first one may include the history of the queue.
const TURNS: u64 = 5;
const RUNS_PER_TURN: u64 = 200;
/// The longest time limit, in seconds.
const WEEK: u64 = 7 * 24 * 3600;

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("Short runs, one after another, behind queued runs that differ in memory and time limit");
    let server = start_busy_server()?;
    let connection = server.connect();
    queue(&connection, 0..10_000)?;
    let short = controller_micros(&server, 10_000)?;
    queue(&connection, 10_000..100_000)?;
    let long = controller_micros(&server, 100_000)?;
    let figures = vec![
        BenchFigure::new("behind_unlike_10000", short, "us of CPU/run"),
        BenchFigure::new("behind_unlike_100000", long, "us of CPU/run"),
        BenchFigure::new("behind_unlike_ratio", long / short, "x of 10,000").target(FigureBound::Below(2.0)),
    ];
    report.add("behind_unlike", figures, None)
}

/// A server whose only node executes a long run.
fn start_busy_server() -> Result<MeasuredServer> {
    let server = MeasuredServer::start()?;
    server.warm_node()?;
    let connection = server.connect();
    // This long run blocks the queued runs, which need all vCPUs of the node. Short runs are backfilled beside it.
    connection.post("/runs", &run("long".into(), "sleep 86400", (1, 64), WEEK))?;
    Ok(server)
}

fn run(name: String, command: &str, (cpus, memory_mib): (u32, u64), seconds: u64) -> Value {
    let mut job = job::smallest(command);
    job["resources"] = json!({ "cpus": cpus, "memory": format!("{memory_mib}Mi") });
    job["limits"] = json!({ "timeout": seconds });
    json!({ "name": name, "job": job })
}

fn queue(connection: &Connection, numbers: Range<u64>) -> Result<()> {
    let queued = |number: u64| {
        let (memory, seconds) = (1024 + number * 7919 % 100_003, 60 + number * 104_729 % WEEK);
        run(format!("queued-{number}"), "/bin/true", (64, memory), seconds)
    };
    for first in numbers.clone().step_by(BATCH as usize) {
        let runs: Vec<Value> = (first..numbers.end.min(first + BATCH)).map(queued).collect();
        connection.post("/runs:batch", &json!({ "runs": runs }))?;
    }
    let queued = connection.get("/status")?["queued_elements"].clone();
    ensure!(queued == numbers.end, "{queued} runs are queued instead of {}", numbers.end);
    Ok(())
}

/// The controller's CPU time for one short run.
fn controller_micros(server: &MeasuredServer, queued: u64) -> Result<f64> {
    let connection = server.connect();
    let mut turns = Vec::new();
    for turn in 0..TURNS {
        let before = server.read_cpu_usage()?;
        for number in 0..RUNS_PER_TURN {
            let name = format!("short-{queued}-{turn}-{number}");
            connection.post("/runs", &run(name.clone(), "/bin/true", (1, 64 + number), 60 + number))?;
            let ended = connection.wait_for_end(&name)?;
            ensure!(ended["state"] == "Completed", "a short run did not complete: {ended}");
        }
        turns.push(server.read_cpu_usage()?.since(before).controller as f64 / RUNS_PER_TURN as f64);
    }
    Ok(percentile(&mut turns, 50))
}
