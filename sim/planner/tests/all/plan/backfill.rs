//! A schedule of six jobs on four processors that is small enough to check by hand.

use super::support::{job, simulate_all};
use tidegate_planner::policies::Policy;
use tidegate_planner::workload::WorkloadJob;
use tidegate_sim_base::Micros;

/// Submission, processors and run time of the jobs A to F.
const JOBS: [(u64, u32, u64); 6] = [(0, 2, 4), (0, 3, 4), (0, 4, 9), (1, 3, 9), (2, 4, 6), (2, 1, 7)];

fn jobs() -> Vec<WorkloadJob> {
    let seconds = Micros::seconds;
    JOBS.iter().map(|(at, cpus, runs)| job(seconds(*at), *cpus, seconds(*runs))).collect()
}

fn starts(jobs: &[WorkloadJob], policy: Policy) -> Vec<u64> {
    let outcomes = simulate_all(jobs, policy, 4).outcomes;
    outcomes.iter().map(|outcome| outcome.started.expect("all jobs start").0 / 1_000_000).collect()
}

#[test]
fn each_backfill_policy_gives_the_expected_schedule() {
    let jobs = jobs();
    let cases = [
        (Policy::FirstComeFirstServed, [0, 4, 8, 17, 26, 32], 82.0 / 6.0, 39, 0.730_769),
        (Policy::Easy, [0, 4, 9, 18, 27, 2], 55.0 / 6.0, 33, 0.863_636),
        (Policy::Conservative, [0, 4, 8, 17, 26, 17], 67.0 / 6.0, 32, 0.890_625),
    ];
    for (policy, expected, wait, makespan, used) in cases {
        assert_eq!(starts(&jobs, policy), expected, "{policy}");
        let replay = simulate_all(&jobs, policy, 4);
        let figures = replay.figures(&jobs).expect("there are jobs");
        assert!((figures.wait.mean.value - wait).abs() < 1e-9, "{policy}: {:?}", figures.wait.mean);
        assert_eq!(figures.makespan.value, Micros::seconds(makespan), "{policy}");
        assert!((replay.utilisation() - used).abs() < 1e-6, "{policy}: {}", replay.utilisation());
    }
}

#[test]
fn jobs_that_end_early_let_others_start_earlier() {
    let mut jobs = jobs();
    jobs[1].runs = Micros::seconds(2);
    assert_eq!(starts(&jobs, Policy::FirstComeFirstServed), [0, 4, 6, 15, 24, 30]);
    assert_eq!(starts(&jobs, Policy::Easy), [0, 4, 9, 18, 27, 2]);
    assert_eq!(starts(&jobs, Policy::Conservative), [0, 4, 6, 15, 24, 15]);
    let mut jobs = self::jobs();
    jobs[0].runs = Micros::seconds(1);
    assert_eq!(starts(&jobs, Policy::FirstComeFirstServed), [0, 1, 5, 14, 23, 29]);
    assert_eq!(starts(&jobs, Policy::Easy), [0, 1, 5, 14, 23, 14]);
    assert_eq!(starts(&jobs, Policy::Conservative), [0, 1, 5, 14, 23, 14]);
}

#[test]
fn only_the_clairvoyant_policy_sees_actual_run_times() {
    let mut jobs = jobs();
    jobs[5].requested = Some(Micros::seconds(14));
    assert_eq!(starts(&jobs, Policy::Conservative)[5], 32);
    assert_eq!(starts(&jobs, Policy::Easy)[5], 2);
    // Job A requests much more time than it needs, so EASY backfills job F, which delays job B.
    let mut jobs = self::jobs();
    jobs[0].requested = Some(Micros::seconds(50));
    jobs[5].requested = Some(Micros::seconds(7));
    jobs[5].needs.vcpu = 2;
    assert_eq!(starts(&jobs, Policy::Easy)[..2], [0, 9]);
    assert_eq!(starts(&jobs, Policy::EasyClairvoyant)[..2], [0, 4]);
    let clairvoyant: Vec<Policy> = Policy::ALL.into_iter().filter(|policy| policy.sees_run_times()).collect();
    assert_eq!(clairvoyant, [Policy::EasyClairvoyant]);
}

#[test]
fn without_estimates_no_job_passes_one_that_it_might_delay() {
    let mut jobs = jobs();
    jobs.iter_mut().for_each(|job| job.requested = None);
    for policy in [Policy::Easy, Policy::Conservative] {
        assert_eq!(starts(&jobs, policy), [0, 4, 8, 17, 26, 32], "{policy}");
    }
}

#[test]
fn jobs_larger_than_the_machine_are_skipped_and_reported() {
    let mut jobs = jobs();
    jobs[0].instances = 5;
    for policy in Policy::ALL {
        let replay = simulate_all(&jobs, policy, 4);
        assert_eq!(replay.too_large, [0], "{policy}");
        assert!(replay.outcomes[1..].iter().all(|outcome| outcome.ended.is_some()), "{policy}");
        assert_eq!(replay.figures(&jobs).map(|figures| figures.jobs), Some(5), "{policy}");
    }
}

#[test]
fn jobs_that_exceed_their_time_limit_are_stopped_and_counted() {
    let mut jobs = jobs();
    jobs[0].requested = Some(Micros::seconds(3));
    let replay = simulate_all(&jobs, Policy::Easy, 4);
    assert_eq!((replay.stopped_at_limit, replay.outcomes[0].ended), (1, Some(Micros::seconds(3))));
}
