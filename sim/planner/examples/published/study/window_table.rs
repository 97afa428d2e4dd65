//! Policies with and without backfill, as means over windows of a log (Zhang et al., SC'20).

use super::committed::CommittedReplay;
use super::expected::ExpectedFile;
use super::log::{ALLOCATED, LogRow, NUMBER, REQUESTED, REQUESTED_TIME, RUN, SUBMIT};
use super::measures::Measures;
use super::{Comparison, log};
use anyhow::Result;
use serde_json::Value;
use std::path::Path;
use tidegate_planner::policies::request::f1;
use tidegate_planner::policies::{JobOrder, Request};
use tidegate_sim_base::Micros;

const RULES: [(&str, &[&str]); 7] = [
    ("jobs", &["run time > 0", "max(col 5, col 8)", "col 9"]),
    ("windows", &["empty machine"]),
    ("bounded_slowdown", &["max(1,(wait+run)/max(run,10))"]),
    ("utilization", &["last job start"]),
    ("loop", &["committed", "one event at a time"]),
    ("backfill", &["once", "strict"]),
    ("note", &[]),
];

type Score = fn(&Request) -> f64;

/// Policies with their formulas, as they stand in the file. The lowest score is chosen.
const POLICIES: [(&str, &str, Score); 5] = [
    ("FCFS", "submit", |job| seconds(job.submitted)),
    ("SJF", "(estimate, submit)", |job| seconds(job.estimate)),
    ("F1", "log10(estimate)*procs + 870*log10(submit)", f1),
    ("WFP3", "-((-1-submit)/estimate)^3*procs", |job| {
        -((-1.0 - seconds(job.submitted)) / seconds(job.estimate)).powi(3) * f64::from(job.cpus)
    }),
    ("UNICEP", "-((-1-submit)+1e-15)/(log2(procs+1e-15)*estimate)", |job| {
        let width = libm::log2(f64::from(job.cpus) + 1e-15);
        -((-1.0 - seconds(job.submitted)) + 1e-15) / (width * seconds(job.estimate))
    }),
];

fn seconds(time: Micros) -> f64 {
    time.0 as f64 / 1e6
}

pub(crate) fn compare(log: &Path, expected: &ExpectedFile) -> Result<Comparison> {
    expected.check_rules("semantics", &RULES)?;
    let cpus = expected.count("procs")?;
    let jobs = sort_jobs(log::read(log)?);
    let windows = windows(&jobs, expected)?;
    if let Some(window) = windows.iter().find(|jobs| jobs.iter().any(|(job, _)| job.cpus > cpus)) {
        let widest = window.iter().map(|(job, _)| job.cpus).max().unwrap_or_default();
        return Err(expected.wrong(format!("a job needs {widest} processors, and `procs` is {cpus}")));
    }
    let mut rows = Vec::new();
    for (at, row) in expected.list("table")?.iter().enumerate() {
        let name = row.get("policy").and_then(Value::as_str).unwrap_or_default();
        let (Some(row), Some((_, formula, score))) =
            (row.as_object(), POLICIES.iter().find(|(known, ..)| *known == name))
        else {
            let known = POLICIES.map(|(name, ..)| name).join(", ");
            return Err(
                expected.wrong(format!("`table[{at}].policy`: unknown policy `{name}`; known are {known}"))
            );
        };
        check_formula(name, formula, expected)?;
        let backfill = row.get("backfill").and_then(Value::as_bool).unwrap_or(false);
        let each: Vec<Measures> =
            windows.iter().map(|window| replay(window, cpus, *score, backfill)).collect();
        let title = if backfill { format!("{name} with backfill") } else { name.to_owned() };
        rows.extend(expected.compare(&title, row, &Measures::mean(&each))?);
    }
    let title = format!("{}: {} windows on {cpus} processors", expected.title(), windows.len());
    Ok(Comparison { title, tolerance: expected.tolerance()?, rows })
}

/// The file may explain a formula behind it.
fn check_formula(policy: &str, known: &str, expected: &ExpectedFile) -> Result<()> {
    let plain = |text: &str| text.split_whitespace().collect::<String>();
    let formulas = expected.get("semantics").ok().and_then(|rules| rules.get("keys"));
    match formulas.and_then(|formulas| formulas.get(policy)).and_then(Value::as_str) {
        Some(text) if !plain(text).starts_with(&plain(known)) => Err(expected.wrong(format!(
            "`semantics.keys.{policy}`: unknown formula `{text}`; the known one is `{known}`"
        ))),
        _ => Ok(()),
    }
}

/// Jobs in the order of their numbers, and how long they run.
fn sort_jobs(mut rows: Vec<LogRow>) -> Vec<(Request, Micros)> {
    rows.retain(|row| row.get(RUN) != 0.0);
    rows.sort_by(|a, b| a.get(NUMBER).total_cmp(&b.get(NUMBER)));
    let job = |row: LogRow| {
        let runs = log::seconds(if row.get(RUN) < 0.0 { 10.0 } else { row.get(RUN) });
        let request = Request {
            submitted: row.time(SUBMIT),
            cpus: row.cpus(ALLOCATED).max(row.cpus(REQUESTED)),
            estimate: if row.get(REQUESTED_TIME) == -1.0 { runs } else { row.time(REQUESTED_TIME) },
        };
        (request, runs)
    };
    rows.into_iter().map(job).collect()
}

fn windows<'a>(
    jobs: &'a [(Request, Micros)],
    expected: &ExpectedFile,
) -> Result<Vec<&'a [(Request, Micros)]>> {
    let length = expected.count("window_len")? as usize;
    let window = |start: &Value| {
        let start = start.as_u64().and_then(|start| usize::try_from(start).ok());
        start.and_then(|start| jobs.get(start..start.checked_add(length)?))
    };
    let windows = expected.list("window_starts")?.iter().map(|start| {
        window(start).ok_or_else(|| {
            expected.wrong(format!(
                "`window_starts`: there are no {length} jobs from {start} on; the log has {} jobs",
                jobs.len()
            ))
        })
    });
    windows.collect()
}

fn replay(window: &[(Request, Micros)], cpus: u32, score: Score, backfill: bool) -> Measures {
    let (requests, runs): (Vec<Request>, Vec<Micros>) = window.iter().copied().unzip();
    let order = JobOrder::by_score(&requests, score);
    let outcomes = CommittedReplay::new(cpus, &requests, &runs, order, backfill).simulate();
    Measures::of(&requests, &runs, &outcomes, cpus)
}
