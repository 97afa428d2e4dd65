//! Whole schedules of Batsim, job by job.

use super::expected::ExpectedFile;
use super::measures::Measures;
use super::numbered::{Allocation, BackfillKind, NumberedMachines};
use super::{ComparedFigure, Comparison, log};
use anyhow::{Result, anyhow, bail};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tidegate_planner::outcome::JobOutcome;
use tidegate_planner::policies::request::UNKNOWN;
use tidegate_planner::policies::{ReferenceMachine, Request, simulate};
use tidegate_planner::workload::{self, TraceOptions, WorkloadJob};
use tidegate_sim_base::Micros;

const RULES: [(&str, &[&str]); 5] = [
    ("machine identity", &["lowest-numbered", "whole"]),
    ("queue order", &["submit time, then id"]),
    ("instant", &["one pass"]),
    ("easy", &["first job that cannot start now gets a reservation"]),
    ("conservative", &["every queued job holds a reservation", "earliest"]),
];

struct BatsimJobs {
    /// Names of the jobs, in the order of submission.
    names: Vec<String>,
    requests: Vec<Request>,
    runs: Vec<Micros>,
}

pub(crate) fn compare(list: &Path, expected: &ExpectedFile) -> Result<Comparison> {
    expected.check_rules("rules", &RULES)?;
    expected.check_definition("slowdown", "(wait+run)/run")?;
    let machines = expected.count("machines")?;
    let jobs = read_jobs(list)?;
    if let Some(at) = jobs.requests.iter().position(|job| job.cpus > machines) {
        bail!("{}: job {} needs more than {machines} machines", list.display(), jobs.names[at]);
    }
    let tolerance = expected.tolerance()?;
    let mut rows = Vec::new();
    for (policy, figures) in expected.entries().filter(|(name, value)| value.is_object() && *name != "rules")
    {
        let backfill = match policy.as_str() {
            "easy" => BackfillKind::Easy,
            "conservative" => BackfillKind::Conservative,
            _ => {
                return Err(
                    expected.wrong(format!("unknown policy `{policy}`; known are easy, conservative"))
                );
            }
        };
        let (outcomes, places) = replay(&jobs, machines, backfill);
        let ours = Measures::of(&jobs.requests, &jobs.runs, &outcomes, machines);
        for (figure, value) in figures.as_object().into_iter().flatten() {
            let value = value.as_f64();
            let published =
                value.ok_or_else(|| expected.wrong(format!("`{policy}.{figure}` must be a number")))?;
            rows.push(expected.figure(policy, figure, published, &ours)?);
        }
        if let Some(schedule) = schedule_beside(expected.path(), policy) {
            let other = count_differing(&jobs, &outcomes, &places, &schedule, tolerance.max_difference(0.0))?;
            rows.push(ComparedFigure {
                policy: policy.clone(),
                figure: "jobs placed otherwise".to_owned(),
                published: 0.0,
                ours: other as f64,
                allowed: 0.0,
            });
        }
    }
    if rows.is_empty() {
        return Err(expected.wrong("there are no figures below `easy` or `conservative`"));
    }
    let title = format!("{}: {} jobs on {machines} machines", list.display(), jobs.names.len());
    Ok(Comparison { title, tolerance, rows })
}

/// The file with the published schedule, if it is there: `x_easy.csv` beside `x_expected.json`.
fn schedule_beside(expected: &Path, policy: &str) -> Option<PathBuf> {
    let name = expected.file_name()?.to_str()?.strip_suffix("expected.json")?;
    Some(expected.with_file_name(format!("{name}{policy}.csv"))).filter(|schedule| schedule.is_file())
}

fn read_jobs(path: &Path) -> Result<BatsimJobs> {
    let trace = workload::read(log::open(path)?, &TraceOptions::default());
    let trace = trace.map_err(|error| anyhow!("{}: {error}", path.display()))?;
    let request = |job: &WorkloadJob| Request {
        submitted: job.submitted,
        cpus: job.cpus(),
        estimate: job.requested.unwrap_or(UNKNOWN),
    };
    Ok(BatsimJobs {
        names: trace.jobs.iter().map(|job| job.name.to_string()).collect(),
        requests: trace.jobs.iter().map(request).collect(),
        runs: trace.jobs.iter().map(WorkloadJob::runs_within_limit).collect(),
    })
}

fn replay(jobs: &BatsimJobs, machines: u32, backfill: BackfillKind) -> (Vec<JobOutcome>, Vec<Allocation>) {
    let mut scheduler = NumberedMachines::new(&jobs.requests, machines, backfill);
    let mut machine = ReferenceMachine::new(machines, &jobs.requests, &jobs.runs, Micros(0));
    simulate(&mut machine, &jobs.requests, &mut scheduler, None);
    (machine.into_outcomes().0, scheduler.into_places())
}

/// The number of jobs that started at another time or on other machines than in the published schedule, or are missing.
fn count_differing(
    jobs: &BatsimJobs,
    outcomes: &[JobOutcome],
    places: &[Allocation],
    schedule: &Path,
    allowed: f64,
) -> Result<usize> {
    let published = read_schedule(schedule).map_err(|what| anyhow!("{}: {what}", schedule.display()))?;
    let same = |at: &usize| {
        let started = outcomes[*at].started.map_or(f64::NAN, |start| start.0 as f64 / 1e6);
        let found = published.get(&jobs.names[*at]);
        found.is_some_and(|(start, machines)| {
            (start - started).abs() <= allowed && *machines == places[*at].machines
        })
    };
    let found = (0..jobs.names.len()).filter(same).count();
    Ok(jobs.names.len().max(published.len()) - found)
}

/// When each job started, and on which machines, by its name.
fn read_schedule(path: &Path) -> Result<BTreeMap<String, (f64, Vec<usize>)>> {
    let mut table = csv::Reader::from_path(path)?;
    let header = table.headers()?.clone();
    let column = |name: &str| {
        header.iter().position(|known| known == name).ok_or_else(|| anyhow!("no column `{name}`"))
    };
    let name = column("job_id")?;
    let start = column("start_s")?;
    let machines = column("machines")?;
    let mut jobs = BTreeMap::new();
    for row in table.records() {
        let row = row?;
        let place = row[start].parse().ok().zip(machine_numbers(&row[machines]));
        let line = row.position().map_or(0, csv::Position::line);
        jobs.insert(
            row[name].to_owned(),
            place.ok_or_else(|| anyhow!("line {line}: no start or no machines"))?,
        );
    }
    Ok(jobs)
}

/// Reads numbers and ranges, such as `0 4-6`.
fn machine_numbers(text: &str) -> Option<Vec<usize>> {
    let mut numbers = Vec::new();
    for part in text.split_whitespace() {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        numbers.extend(first.parse::<usize>().ok()?..=last.parse().ok()?);
    }
    Some(numbers)
}
