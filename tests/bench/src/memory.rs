//! The server's memory for a long queue, and the time to restart with one.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::{
    cpu::resident_bytes,
    job,
    machine::MachineSpeed,
    report::{BenchFigure, BenchReport, FigureBound},
    server::MeasuredServer,
};

/// Number of queued runs, each submitted with its own body.
const SINGLES: u64 = 100_000;
/// Number of runs in one request.
const BATCH: u64 = 2_000;
/// Number of elements of the queued array.
const ELEMENTS: u64 = 1_000_000;
/// How long the memory must be stable before it is recorded.
const STILL: Duration = Duration::from_secs(2);
/// Changes below this many bytes count as stable.
const NOTHING: u64 = 256 << 10;

/// Queues 100,000 runs, then restarts the server.
pub(crate) fn singles(report: &mut BenchReport) -> Result<()> {
    report.title("100,000 queued runs, each with a different job");
    let mut server = MeasuredServer::start()?;
    server.make_pool_without_quota()?;
    let connection = server.connect();
    let before = wait_for_stable_rss(&server)?;
    let mut bytes = 0;
    let started = Instant::now();
    for first in (0..SINGLES).step_by(BATCH as usize) {
        let run = |number| json!({ "name": format!("trial-{number:06}"), "job": job::realistic(number) });
        let runs: Vec<Value> = (first..first + BATCH).map(run).collect();
        bytes += runs.iter().map(|run| run["job"].to_string().len() as u64).sum::<u64>();
        let response = connection.post("/runs:batch", &json!({ "runs": runs }))?;
        let refused =
            response["runs"].as_array().and_then(|runs| runs.iter().find(|run| run.get("problem").is_some()));
        ensure!(refused.is_none(), "a run in a batch was refused: {refused:?}");
    }
    let rate = SINGLES as f64 / started.elapsed().as_secs_f64();
    let after = wait_for_stable_rss(&server)?;
    let queued = connection.get("/status")?["queued_elements"].clone();
    ensure!(queued == SINGLES, "{queued} runs are queued instead of {SINGLES}");
    let each = (after - before.min(after)) as f64 / SINGLES as f64;
    let figures = vec![
        BenchFigure::new("memory_queued_single", each, "bytes/run")
            .target(FigureBound::Below(1024.0))
            .with("resident_before", before)
            .with("resident_after", after)
            .with("job_bytes", bytes / SINGLES),
        BenchFigure::new("accepted_batched", rate, "submissions/s").with("batch", BATCH),
    ];
    report.add("memory_queued_single", figures, None)?;
    let (restart, machine) = MachineSpeed::around(|| restart(&mut server))?;
    let queued = server.connect().get("/status")?["queued_elements"].clone();
    ensure!(queued == SINGLES, "{queued} runs are queued after the restart instead of {SINGLES}");
    let resident = wait_for_stable_rss(&server)?;
    let figure = BenchFigure::new("restart_100000", restart.as_secs_f64() * 1000.0, "ms")
        .with("measured", "from the restart after a SIGKILL until /readyz returns 200")
        .with("resident_after", resident);
    report.add("restart_100000", vec![figure], Some(&machine))
}

/// Queues one array with 1,000,000 elements.
pub(crate) fn array(report: &mut BenchReport) -> Result<()> {
    report.title("One queued array with 1,000,000 elements");
    let server = MeasuredServer::start()?;
    server.make_pool_without_quota()?;
    let connection = server.connect();
    // The first submission allocates memory that does not belong to the array.
    connection.post("/runs", &json!({ "name": "one", "job": job::realistic(0) }))?;
    let before = wait_for_stable_rss(&server)?;
    let run = json!({ "name": "million", "job": job::realistic(1), "count": ELEMENTS });
    let started = Instant::now();
    connection.post("/runs", &run)?;
    let took = started.elapsed();
    let after = wait_for_stable_rss(&server)?;
    let queued = connection.get("/status")?["queued_elements"].clone();
    ensure!(queued == ELEMENTS + 1, "{queued} elements are queued instead of {}", ELEMENTS + 1);
    let more = after as f64 - before as f64;
    let figures = vec![
        BenchFigure::new("memory_queued_array", more / ELEMENTS as f64, "bytes/element")
            .target(FigureBound::Below(1.0))
            .with("resident_before", before)
            .with("resident_after", after),
        BenchFigure::new("memory_queued_array_whole", more / 1024.0, "KiB"),
        BenchFigure::new("array_1000000_accepted", took.as_secs_f64() * 1000.0, "ms"),
    ];
    report.add("memory_queued_array", figures, None)
}

/// The server's resident memory, once it is stable.
fn wait_for_stable_rss(server: &MeasuredServer) -> Result<u64> {
    let pid = server.pid()?;
    let mut value = resident_bytes(pid)?;
    let mut since = Instant::now();
    let deadline = since + STILL * 30;
    while since.elapsed() < STILL && Instant::now() < deadline {
        thread::sleep(Duration::from_millis(50));
        let now = resident_bytes(pid)?;
        if now.abs_diff(value) > NOTHING {
            value = now;
            since = Instant::now();
        }
    }
    resident_bytes(pid)
}

fn restart(server: &mut MeasuredServer) -> Result<Duration> {
    server.cluster.kill_controller()?;
    let host = server.cluster.address().to_string();
    let started = Instant::now();
    server.cluster.launch()?;
    loop {
        // Requests fail until the server listens.
        let response = server.cluster.request("GET /readyz", &[("Host", &host)], b"");
        if response.is_ok_and(|response| response.status == 200) {
            break;
        }
        ensure!(
            started.elapsed() < STILL * 60,
            "the server does not become ready; its log:\n{}",
            server.cluster.log_tail()
        );
        thread::sleep(Duration::from_millis(1));
    }
    let took = started.elapsed();
    server.enter()?;
    Ok(took)
}
