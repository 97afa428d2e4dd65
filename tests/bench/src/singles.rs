//! Throughput and CPU time for each run, with one submission for each run.

use std::{thread, time::Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::wait;

use crate::{
    connection::Connection,
    job,
    machine::MachineSpeed,
    report::BenchReport,
    server::MeasuredServer,
    throughput::{RUNS, figures},
};

/// Number of connections that submit runs one by one.
const CONNECTIONS: u64 = 4;
/// Number of runs in one batch.
const BATCH: u64 = 1_000;

/// Submits 10,000 runs, first in batches over one connection, then one by one over several.
pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("10,000 submissions of /bin/true with one vCPU each, on one node with 64 vCPUs");
    let mut all = Vec::new();
    let mut last = None;
    type Submit = fn(&MeasuredServer) -> Result<()>;
    let ways: [(&str, Submit); 2] = [("batched", submit_batches), ("one_by_one", one_by_one)];
    for (way, submit) in ways {
        let server = MeasuredServer::start()?;
        server.warm_node()?;
        let connection = server.connect();
        let before_all = count_ended(&connection)?;
        let ((accepted, elapsed, used), machine) = MachineSpeed::around(|| {
            let started = Instant::now();
            let before = server.read_cpu_usage()?;
            submit(&server)?;
            let accepted = started.elapsed();
            wait::until_within(wait::DEADLINE * 5, "all runs to end", || {
                Ok((count_ended(&connection)? == before_all + RUNS).then_some(()))
            })?;
            let elapsed = started.elapsed();
            Ok((accepted, elapsed, server.read_cpu_usage()?.since(before)))
        })?;
        let failed = connection.get("/runs?state=Failed&limit=1")?;
        ensure!(failed["items"] == json!([]), "some runs failed: {failed}");
        let name = format!("singles_10000_{way}");
        let mut figures = figures(&name, elapsed, used, true);
        let rate = RUNS as f64 / accepted.as_secs_f64();
        figures.push(crate::report::BenchFigure::new(format!("{name}_accepted"), rate, "submissions/s"));
        for figure in &mut figures {
            *figure = figure.clone().with("machine", machine.context());
        }
        all.extend(figures);
        last = Some(machine);
    }
    report.add("singles_10000", all, last.as_ref())
}

fn count_ended(connection: &Connection) -> Result<u64> {
    let status = connection.get("/status")?;
    status["ended_runs"].as_u64().with_context(|| format!("no `ended_runs` in {status}"))
}

fn run(number: u64) -> Value {
    json!({ "name": format!("single-{number}"), "job": job::smallest("/bin/true") })
}

fn submit_batches(server: &MeasuredServer) -> Result<()> {
    let connection = server.connect();
    for first in (0..RUNS).step_by(BATCH as usize) {
        let runs: Vec<Value> = (first..first + BATCH).map(run).collect();
        let response = connection.post("/runs:batch", &json!({ "runs": runs }))?;
        let refused =
            response["runs"].as_array().and_then(|runs| runs.iter().find(|run| run.get("problem").is_some()));
        ensure!(refused.is_none(), "a run in a batch was refused: {refused:?}");
    }
    Ok(())
}

fn one_by_one(server: &MeasuredServer) -> Result<()> {
    thread::scope(|scope| {
        let start = |part: u64| {
            let connection = server.connect();
            scope.spawn(move || {
                let mut mine = (part..RUNS).step_by(CONNECTIONS as usize);
                mine.try_for_each(|number| connection.post("/runs", &run(number)).map(drop))
            })
        };
        let threads: Vec<_> = (0..CONNECTIONS).map(start).collect();
        threads.into_iter().try_for_each(|thread| match thread.join() {
            Ok(done) => done,
            Err(_) => anyhow::bail!("a submitting thread panicked"),
        })
    })
}
