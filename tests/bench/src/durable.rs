//! Checks that acknowledged data is durable: the server must sync a file between each submission and its
//! acknowledgement, and between the start of each command and the moment when a client learns its result. Uses a trace
//! of the server's system calls.

use std::{fs, thread, time::SystemTime};

use anyhow::{Context, Result, ensure};
use rustix::time::{ClockId, clock_gettime};
use serde_json::json;

use crate::{
    job, latency,
    report::{BenchFigure, BenchReport, FigureBound},
    server::MeasuredServer,
    syscalls::{TracedCall, Tracer},
};

/// Number of runs that are submitted and waited for one after another.
const RUNS: u64 = 100;
/// Number of connections that submit at the same time.
const CONNECTIONS: u64 = 8;
/// Number of runs that each of them submits.
const EACH: u64 = 100;

/// Skipped if the server cannot be traced.
pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title(
        "Syncs before acknowledgements and results, in a trace of the server's system calls (which slows it down)",
    );
    let server = MeasuredServer::start()?;
    server.warm_node()?;
    let trace = server.file("trace");
    let tracer = match Tracer::attach(server.pid()?, &trace) {
        Ok(tracer) => tracer,
        Err(error) => {
            report.skipped("durable", &format!("{error:#}"));
            return Ok(());
        }
    };
    let starts = one_after_the_other(&server)?;
    let calls = tracer.detach()?;
    let acknowledged = find_acknowledged(&calls);
    let unsynced = acknowledged.iter().filter(|(from, to)| !is_synced(&calls, *from, *to)).count();
    let results = results(&calls);
    ensure!(
        acknowledged.len() as u64 == RUNS,
        "the trace has {} acknowledgements instead of {RUNS}",
        acknowledged.len()
    );
    ensure!(results.len() as u64 == RUNS, "the trace has {} results instead of {RUNS}", results.len());
    ensure!(starts.len() as u64 == RUNS, "{} commands wrote a start time instead of {RUNS}", starts.len());
    let lost = starts.iter().zip(&results).filter(|(from, to)| !is_synced(&calls, **from, **to)).count();

    let tracer = Tracer::attach(server.pid()?, &trace)?;
    all_at_once(&server)?;
    let calls = tracer.detach()?;
    let at_once = find_acknowledged(&calls);
    let unsynced = unsynced + at_once.iter().filter(|(from, to)| !is_synced(&calls, *from, *to)).count();
    let between = |from: f64, to: f64| {
        let within = |calls: &&TracedCall| matches!(calls, TracedCall::Synced { from: started, to: ended } if *started >= from && *ended <= to);
        calls.iter().filter(within).count() as f64
    };
    let (first, last) = at_once
        .iter()
        .fold((f64::MAX, 0.0_f64), |(first, last), (from, to)| (first.min(*from), last.max(*to)));
    let syncs = between(first, last);
    let figures = vec![
        BenchFigure::new("durable_unsynced_acknowledgements", unsynced as f64, "submissions")
            .target(FigureBound::Below(1.0))
            .with("seen", acknowledged.len() + at_once.len()),
        BenchFigure::new("durable_unsynced_results", lost as f64, "results")
            .target(FigureBound::Below(1.0))
            .with("seen", results.len()),
        BenchFigure::new("durable_submissions_per_sync", at_once.len() as f64 / syncs, "submissions/sync")
            .with("connections", CONNECTIONS),
        BenchFigure::new("durable_syncs_per_second", syncs / (last - first), "syncs/s")
            .with("slowed_by", "strace"),
    ];
    report.add("durable", figures, None)
}

/// Submits runs one after another; returns when each command started, in seconds since 1970.
fn one_after_the_other(server: &MeasuredServer) -> Result<Vec<f64>> {
    let stamps = server.file("stamps");
    let command = format!("{} {}", latency::stamp_program(server)?.display(), stamps.display());
    let connection = server.connect();
    for number in 0..RUNS {
        let name = format!("durable-{number}");
        connection.post("/runs", &json!({ "name": name, "job": job::smallest(&command) }))?;
        latency::ensure_completed(&connection, &name)?;
    }
    let bytes = fs::read(&stamps).context("the commands have written no start times")?;
    let ahead = clocks_apart()?;
    let seconds = |stamp: &[u8; 8]| u64::from_le_bytes(*stamp) as f64 / 1e9 + ahead;
    Ok(bytes.as_chunks::<8>().0.iter().map(seconds).collect())
}

/// The difference between the time of day and the monotonic clock, in seconds.
fn clocks_apart() -> Result<f64> {
    let monotonic = clock_gettime(ClockId::Monotonic);
    let day = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
    Ok(day.as_secs_f64() - (monotonic.tv_sec as f64 + monotonic.tv_nsec as f64 / 1e9))
}

fn all_at_once(server: &MeasuredServer) -> Result<()> {
    thread::scope(|scope| {
        let start = |part: u64| {
            let connection = server.connect();
            scope.spawn(move || {
                (0..EACH).try_for_each(|number| {
                    let run = json!({ "name": format!("at-once-{part}-{number}"), "job": job::smallest("/bin/true") });
                    connection.post("/runs", &run).map(drop)
                })
            })
        };
        let threads: Vec<_> = (0..CONNECTIONS).map(start).collect();
        threads.into_iter().try_for_each(|thread| match thread.join() {
            Ok(done) => done,
            Err(_) => anyhow::bail!("a submitting thread panicked"),
        })
    })
}

/// For each acknowledged submission: when its last part was received, and when the response was sent.
fn find_acknowledged(calls: &[TracedCall]) -> Vec<(f64, f64)> {
    let of = |(at, one): (usize, &TracedCall)| match one {
        TracedCall::Responded { fd, at: to, text } if text.contains("HTTP/1.1 201") => {
            let received = calls[..at].iter().rev().find_map(|earlier| match earlier {
                TracedCall::Received { fd: on, at: from } if on == fd => Some(*from),
                _ => None,
            });
            // If no request was traced, the interval is empty, so that no sync can fall into it.
            Some((received.unwrap_or(*to), *to))
        }
        _ => None,
    };
    calls.iter().enumerate().filter_map(of).collect()
}

/// When the result of each run was sent to a client.
fn results(calls: &[TracedCall]) -> Vec<f64> {
    let of = |one: &TracedCall| match one {
        TracedCall::Responded { at, text, .. } if text.contains(r#"\"state\":\"Completed\""#) => Some(*at),
        _ => None,
    };
    calls.iter().filter_map(of).collect()
}

/// Whether a sync began and ended between two times.
fn is_synced(calls: &[TracedCall], from: f64, to: f64) -> bool {
    calls.iter().any(
        |one| matches!(one, TracedCall::Synced { from: started, to: ended } if *started >= from && *ended <= to),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_counts_only_if_it_lies_between_request_and_response() {
        let responded = |fd, at| TracedCall::Responded { fd, at, text: "HTTP/1.1 201".to_owned() };
        let calls = [
            TracedCall::Received { fd: 1, at: 1.0 },
            TracedCall::Received { fd: 2, at: 2.0 },
            TracedCall::Synced { from: 1.5, to: 2.5 },
            responded(1, 3.0),
            responded(2, 3.0),
        ];
        let all = find_acknowledged(&calls);
        assert_eq!(all, [(1.0, 3.0), (2.0, 3.0)]);
        assert!(is_synced(&calls, 1.0, 3.0));
        assert!(!is_synced(&calls, 2.0, 3.0));
    }
}
