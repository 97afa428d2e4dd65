//! What holds for every schedule, whatever the policy.

mod soak;

use super::support::job;
use std::collections::BTreeMap;
use tidegate_planner::outcome::{AmountOverTime, JobOutcome};
use tidegate_planner::policies::{Policy, PolicyOptions, replay};
use tidegate_planner::workload::WorkloadJob;
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

const CPUS: u32 = 32;

/// More work than the machine can do, with times that often coincide and requests that are too long.
fn busy_day() -> Vec<WorkloadJob> {
    let mut random = Random::new(5);
    let mut at = 0;
    let mut next = || {
        at += random.below(60);
        let runs = Micros::seconds(random.scale(1..=20_000));
        let mut job = job(Micros::seconds(at), random.scale(1..=32) as u32, runs);
        job.requested = Some(Micros::seconds(runs.0 / 1_000_000 * random.between(1..=5)));
        job
    };
    (0..3000).map(|_| next()).collect()
}

/// Adds an amount over the time between `begin` and `end`, for each job.
fn over_time(
    jobs: &[WorkloadJob],
    span: impl Fn(&WorkloadJob, &JobOutcome) -> (Micros, Micros, u64),
    outcomes: &[JobOutcome],
) -> Vec<(Micros, i64)> {
    let mut changes: BTreeMap<Micros, i64> = BTreeMap::new();
    for (job, outcome) in jobs.iter().zip(outcomes) {
        let (begin, end, amount) = span(job, outcome);
        *changes.entry(begin).or_default() += amount as i64;
        *changes.entry(end).or_default() -= amount as i64;
    }
    changes.into_iter().collect()
}

#[test]
fn waits_and_usage_add_up_at_any_point_of_the_simulation() {
    let jobs = busy_day();
    for policy in Policy::ALL {
        for until in [Micros::seconds(40_000), Micros::seconds(80_000)] {
            let options = PolicyOptions { cpus: CPUS, warm_up: Micros(0), until: Some(until) };
            let replay = replay(&jobs, policy, &options);
            let figures = replay.figures(&jobs).expect("there are jobs");
            let ended = replay.outcomes.iter().filter(|outcome| outcome.ended.is_some()).count() as u64;
            // Least attained service starts every job soon, and then pauses it.
            let all_start = policy == Policy::LeastAttainedService;
            assert!(
                figures.still_running > 0 && (figures.still_waiting > 0) != all_start,
                "{policy}: {figures:?}"
            );
            assert_eq!(figures.jobs, ended + figures.still_running + figures.still_waiting, "{policy}");

            let waiting = |job: &WorkloadJob, outcome: &JobOutcome| {
                (job.submitted.min(until), outcome.started.unwrap_or(until), 1)
            };
            let mut queue = AmountOverTime::new(Micros(0));
            for (at, change) in over_time(&jobs, waiting, &replay.outcomes) {
                queue.add(at, change.max(0) as u64);
                queue.remove(at, (-change).max(0) as u64);
            }
            let waits = figures.wait.mean.value * figures.jobs as f64;
            let queued = queue.total(until) as f64 / 1e6;
            assert!(
                (waits / queued - 1.0).abs() < 1e-9,
                "{policy}: {waits} s waited, and {queued} s in the queue"
            );

            if policy != Policy::LeastAttainedService {
                let held = |job: &WorkloadJob, outcome: &JobOutcome| {
                    let begin = outcome.started.unwrap_or(until);
                    (begin, outcome.ended.unwrap_or(until), job.cpus().into())
                };
                let mut busy = 0;
                let mut total = 0;
                let mut since = Micros(0);
                for (at, change) in over_time(&jobs, held, &replay.outcomes) {
                    total += u128::from(at.since(since).0) * busy as u128;
                    busy += change;
                    since = at;
                    assert!((0..=CPUS.into()).contains(&busy), "{policy}: {busy} processors at {at}");
                }
                assert_eq!(replay.usage.total(until), total, "{policy}");
            }
            assert!((0.3..=1.0).contains(&replay.utilisation()), "{policy}: {}", replay.utilisation());
        }
    }
}
