//! EASY on a whole log, with several estimates and orders of backfill (Gaussier et al., SC'15).

use super::expected::ExpectedFile;
use super::filter::FilterRule;
use super::log::{LogRow, REQUESTED, REQUESTED_TIME, RUN, SUBMIT};
use super::measures::Measures;
use super::one_by_one::simulate_one_by_one;
use super::{ComparedFigure, Comparison, log};
use anyhow::Result;
use serde_json::Value;
use std::path::Path;
use tidegate_planner::policies::easy::Easy;
use tidegate_planner::policies::{JobOrder, ReferenceMachine, Request, simulate};
use tidegate_sim_base::Micros;

const RULES: [(&str, &[&str]); 5] = [
    ("machine", &["identical processors"]),
    ("EASY", &["shadow", "extra"]),
    ("estimate", &["requested time"]),
    ("backfill order", &["shortest estimate first"]),
    (SAME_INSTANT, &[]),
];
const SAME_INSTANT: &str = "same-instant events";

/// A policy by its name in the table, such as `EASY-SJBF/req`.
struct TablePolicy {
    shortest_first: bool,
    estimate: EstimateSource,
}

#[derive(Clone, Copy)]
enum EstimateSource {
    RunTime,
    /// The requested time, multiplied.
    Requested(u64),
}

impl TablePolicy {
    fn parse(name: &str) -> Option<TablePolicy> {
        let (order, estimate) = name.split_once('/')?;
        let shortest_first = match order {
            "EASY" => false,
            "EASY-SJBF" => true,
            _ => return None,
        };
        let estimate = match estimate {
            "clairvoyant" => EstimateSource::RunTime,
            "req" => EstimateSource::Requested(1),
            times => EstimateSource::Requested(
                times.strip_suffix("xreq")?.parse().ok().filter(|times| *times > 0)?,
            ),
        };
        Some(TablePolicy { shortest_first, estimate })
    }
}

/// How events of the same moment are handled.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Instants {
    OneByOne,
    Together,
}

impl Instants {
    fn of(expected: &ExpectedFile) -> Result<Instants> {
        let rules = expected.texts("semantics")?;
        let Some((name, text)) = rules.into_iter().find(|(name, _)| name.starts_with(SAME_INSTANT)) else {
            return Ok(Instants::Together);
        };
        match text {
            text if text.contains("submissions before terminations") && text.contains("pass per event") => {
                Ok(Instants::OneByOne)
            }
            text if text.contains("one pass") => Ok(Instants::Together),
            _ => Err(expected.wrong(format!(
                "`semantics.{name}` says neither `one scheduling pass per event` nor `one pass`"
            ))),
        }
    }
}

pub(crate) fn compare(log: &Path, expected: &ExpectedFile) -> Result<Comparison> {
    expected.check_rules("semantics", &RULES)?;
    expected.check_definition("bounded_slowdown", "max(1,(wait+run)/max(run,10))")?;
    expected.check_definition("avg_flow", "wait+run")?;
    let cpus = expected.count("procs")?;
    let instants = Instants::of(expected)?;
    let jobs = filter_rows(log::read(log)?, expected, cpus)?;
    let mut rows = Vec::new();
    if expected.has("jobs_after_filter") {
        let published = f64::from(expected.count("jobs_after_filter")?);
        let policy = "all".to_owned();
        let figure = "jobs after the filter".to_owned();
        rows.push(ComparedFigure { policy, figure, published, ours: jobs.len() as f64, allowed: 0.0 });
    }
    for (at, row) in expected.list("table")?.iter().enumerate() {
        let name = row.get("policy").and_then(Value::as_str).unwrap_or_default();
        let (Some(row), Some(policy)) = (row.as_object(), TablePolicy::parse(name)) else {
            return Err(expected.wrong(format!(
                "`table[{at}].policy`: unknown policy `{name}`; known are EASY and EASY-SJBF, each with /req, /2xreq or \
                 /clairvoyant"
            )));
        };
        let ours = replay(&jobs, cpus, &policy, instants);
        rows.extend(expected.compare(name, row, &ours)?);
    }
    let title = format!("{}: {} jobs on {cpus} processors", expected.title(), jobs.len());
    Ok(Comparison { title, tolerance: expected.tolerance()?, rows })
}

/// The rows that the filter leaves, in the order of submission.
fn filter_rows(rows: Vec<LogRow>, expected: &ExpectedFile, cpus: u32) -> Result<Vec<LogRow>> {
    let mut rules = Vec::new();
    for rule in expected.list("filter")? {
        let text = rule.as_str().ok_or_else(|| expected.wrong("`filter` must be a list of texts"))?;
        rules.push(FilterRule::parse(text, cpus).map_err(|what| expected.wrong(what))?);
    }
    let keep = |mut row: LogRow| rules.iter().all(|rule| rule.apply(&mut row)).then_some(row);
    let mut rows: Vec<LogRow> = rows.into_iter().filter_map(keep).collect();
    rows.sort_by_key(|row| row.time(SUBMIT));
    if rows.iter().any(|row| row.get(RUN) > row.get(REQUESTED_TIME)) {
        return Err(
            expected.wrong("the filter keeps jobs that run longer than requested, so estimates mean nothing")
        );
    }
    match rows.iter().any(|row| row.cpus(REQUESTED) > cpus) {
        true => Err(expected.wrong(format!("the filter keeps jobs that need more than {cpus} processors"))),
        false if rows.is_empty() => Err(expected.wrong("the filter keeps no job")),
        false => Ok(rows),
    }
}

fn replay(rows: &[LogRow], cpus: u32, policy: &TablePolicy, instants: Instants) -> Measures {
    let runs: Vec<Micros> = rows.iter().map(|row| row.time(RUN)).collect();
    let estimate = |row: &LogRow| match policy.estimate {
        EstimateSource::RunTime => row.time(RUN),
        EstimateSource::Requested(times) => Micros(row.time(REQUESTED_TIME).0 * times),
    };
    let request = |row: &LogRow| Request {
        submitted: row.time(SUBMIT),
        cpus: row.cpus(REQUESTED),
        estimate: estimate(row),
    };
    let requests: Vec<Request> = rows.iter().map(request).collect();
    let mut scheduler = Easy::new(&requests, cpus);
    if policy.shortest_first {
        scheduler = scheduler.passing_in(JobOrder::by_estimate(&requests));
    }
    let mut machine = ReferenceMachine::new(cpus, &requests, &runs, Micros(0));
    match instants {
        Instants::OneByOne => simulate_one_by_one(&mut machine, &requests, &mut scheduler),
        Instants::Together => drop(simulate(&mut machine, &requests, &mut scheduler, None)),
    }
    Measures::of(&requests, &runs, &machine.into_outcomes().0, cpus)
}
