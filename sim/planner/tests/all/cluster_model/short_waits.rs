//! Predicted run times, yields and moves, and the figures that report them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::sync::Arc;

use tidegate_planner::scenario::{Checkpoints, PlannedPool, Scenario};
use tidegate_planner::summary::{Figure, Group, summarize_cluster};
use tidegate_planner::workload::{TraceOptions, Workload, WorkloadJob, read};
use tidegate_scheduler::command::QueueOrder;
use tidegate_scheduler::policy::Backfill;
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::Micros;

use super::machines::{gpu_job, lab};
use super::{HOUR, MINUTE, pool, simulated, size, spans, workload};

/// Reads a trace of the reference data, or returns `None` if it is missing.
pub(crate) fn read_trace(name: &str) -> Option<Workload> {
    let path = tidegate_skip::find_shared_folder("short_waits", &format!("data/{name}"))?;
    let file = BufReader::new(File::open(path).expect("the trace can be opened"));
    Some(read(file, &TraceOptions::default()).expect("the trace is read"))
}

/// Returns a pool of equal nodes whose jobs save every 30 minutes.
pub(crate) fn gpu_cluster(nodes: u32, gpus: u32) -> Scenario {
    Scenario {
        sizes: vec![size("D", gpus, gpus)],
        pools: vec![PlannedPool { min_nodes: nodes, ..pool(nodes, 0) }],
        checkpoints: Some(Checkpoints::ASSUMED),
        ..Scenario::default()
    }
}

/// Turns on the settings that the benchmarks use for every trace.
pub(crate) fn with_short_waits(mut scenario: Scenario) -> Scenario {
    let pool = &mut scenario.pools[0];
    pool.policy.backfill = Backfill::Predicted;
    pool.options.yield_after = Some(Millis(2 * HOUR));
    scenario
}

/// Simulates the jobs, and returns the figures of all of them.
pub(crate) fn measure(jobs: &Workload, scenario: &Scenario) -> BTreeMap<Figure, f64> {
    let figures = summarize_cluster(jobs, scenario, &simulated(jobs, scenario, 1));
    let all: BTreeMap<Figure, f64> =
        figures[&Group::All].iter().map(|(figure, one)| (*figure, one.value)).collect();
    let shown =
        all.iter().filter(|(figure, _)| **figure == Figure::Slowdown || **figure >= Figure::QueueMean);
    println!("{:?}", shown.collect::<Vec<_>>());
    all
}

#[test]
fn a_long_job_yields_at_its_checkpoint_and_its_second_wait_counts() {
    let jobs = workload([gpu_job(0, 1, 10 * HOUR), gpu_job(130 * MINUTE, 1, 10 * MINUTE)]);
    let scenario = with_short_waits(gpu_cluster(1, 1));
    let figures = measure(&jobs, &scenario);
    // The short job waits for the long job's checkpoint at 150 minutes, plus a second for the stop. The long job then
    // waits for ten minutes.
    assert_eq!([figures[&Figure::Yields], figures[&Figure::Moves]], [1.0, 0.0]);
    assert_eq!([figures[&Figure::WaitMean], figures[&Figure::QueueMean]], [1201.0 / 2.0, 1801.0 / 2.0]);
    assert_eq!(figures[&Figure::LostWork], 1.0 / 610.0, "it loads its checkpoint once");

    let mut protected = jobs.clone();
    protected.jobs[0].is_protected = true;
    assert_eq!(measure(&protected, &scenario)[&Figure::Yields], 0.0);
    assert_eq!(measure(&jobs, &Scenario { checkpoints: None, ..scenario })[&Figure::Yields], 0.0);
}

#[test]
fn a_job_moves_to_make_room_for_a_larger_one() {
    let long = gpu_job(0, 1, 10 * HOUR);
    let jobs = workload([long.clone(), gpu_job(0, 1, 10 * MINUTE), long, gpu_job(HOUR, 2, HOUR)]);
    let mut scenario = Scenario { checkpoints: Some(Checkpoints::ASSUMED), ..lab(&[("A100", 2); 2]) };
    assert_eq!(measure(&jobs, &scenario)[&Figure::WaitWorst], 9.0 * 3600.0);
    scenario.pools[0].options.defragments = true;
    let figures = measure(&jobs, &scenario);
    assert_eq!([figures[&Figure::Moves], figures[&Figure::WaitWorst]], [1.0, 1.0]);
}

#[test]
fn run_times_are_predicted_from_the_runs_of_the_same_user() {
    let of = |user: &str, job| WorkloadJob {
        user: Some(Arc::from(user)),
        requested: Some(Micros::millis(9 * HOUR)),
        ..job
    };
    let jobs = workload([
        of("quick", gpu_job(0, 1, MINUTE)),
        of("slow", gpu_job(0, 1, 8 * HOUR)),
        gpu_job(10 * HOUR, 1, 2 * HOUR),
        gpu_job(10 * HOUR, 2, HOUR),
        of("slow", gpu_job(11 * HOUR, 1, MINUTE)),
        of("quick", gpu_job(11 * HOUR, 1, MINUTE)),
    ]);
    let mut scenario = Scenario { checkpoints: None, ..gpu_cluster(1, 2) };
    scenario.pools[0].policy.backfill = Backfill::Predicted;
    let spans = spans(&jobs, &simulated(&jobs, &scenario, 1));
    assert_eq!([spans[4].0, spans[5].0], [2 * HOUR, 0]);
}

#[test]
fn predictions_and_yields_do_not_slow_down_the_shockwave_trace() {
    let Some(jobs) = read_trace("shockwave_120.csv") else { return };
    let today = measure(&jobs, &gpu_cluster(8, 4));
    let figures = measure(&jobs, &with_short_waits(gpu_cluster(8, 4)));
    assert!(figures[&Figure::CompletionMean] <= today[&Figure::CompletionMean]);
}

#[test]
fn recorded_saves_replace_the_assumed_ones() {
    let find_wait = |saves| {
        let jobs = workload([
            WorkloadJob { saves: Some(saves), ..gpu_job(0, 1, 10 * HOUR) },
            gpu_job(130 * MINUTE, 1, MINUTE),
        ]);
        measure(&jobs, &with_short_waits(gpu_cluster(1, 1)))[&Figure::WaitWorst] as u64 / 60
    };
    assert_eq!([0, 2, 10].map(find_wait), [470, 170, 50]);
}

/// Returns a job of `user` that takes `runs` and states `limit`.
fn build_stated_job(user: &str, at: u64, gpus: u32, runs: u64, limit: u64) -> WorkloadJob {
    WorkloadJob {
        user: Some(Arc::from(user)),
        requested: Some(Micros::millis(limit)),
        ..gpu_job(at, gpus, runs)
    }
}

#[test]
fn short_runs_go_first_but_an_endless_stream_of_them_starves_nobody() {
    let stream =
        (0..800).map(|at| build_stated_job("ann", at * 10 * MINUTE, 1, 10 * MINUTE + 1000, 11 * MINUTE));
    let mut jobs = Vec::from_iter(stream);
    jobs.insert(1, build_stated_job("ben", MINUTE, 1, 20 * HOUR, 20 * HOUR));
    let (jobs, mut scenario) = (workload(jobs), gpu_cluster(1, 1));
    scenario.pools[0].order = QueueOrder::Strict;
    scenario.pools[0].options.short_first = true;
    // The handicaps are 94.4 hours for 20 hours, and 32 hours for ten minutes.
    assert_eq!(spans(&jobs, &simulated(&jobs, &scenario, 1))[1].0 / HOUR, 62);
}

#[test]
fn wrong_predictions_stop_delaying_the_first_run_after_two_days() {
    // Each user's first run takes a minute. The second takes ten hours, and overlaps that of the next user.
    let users = Vec::from_iter((0..30).map(|user| (user, format!("user{user}"))));
    let mut jobs = Vec::from_iter(
        users.iter().map(|(at, user)| build_stated_job(user, at * MINUTE, 1, MINUTE, 10 * HOUR)),
    );
    jobs.extend(
        users.iter().map(|(at, user)| build_stated_job(user, HOUR + at * 6 * HOUR, 1, 10 * HOUR, 10 * HOUR)),
    );
    jobs.insert(31, build_stated_job("wide", 2 * HOUR, 2, HOUR, HOUR));
    let (jobs, mut scenario) = (workload(jobs), gpu_cluster(1, 2));
    scenario.pools[0].policy.backfill = Backfill::Predicted;
    // The last run that passes it starts at hour 49.
    assert_eq!(spans(&jobs, &simulated(&jobs, &scenario, 1))[31].0, 57 * HOUR);
}
