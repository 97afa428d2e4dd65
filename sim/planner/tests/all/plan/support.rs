//! Workloads for tests, and means over seeds.

use tidegate_planner::policies::{Policy, PolicyOptions, PolicyReplay, replay};
use tidegate_planner::workload::WorkloadJob;
use tidegate_scheduler::resources::Resources;
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

/// A job that runs as long as its user has asked for.
pub(crate) fn job(submitted: Micros, cpus: u32, runs: Micros) -> WorkloadJob {
    WorkloadJob {
        submitted,
        instances: cpus,
        needs: Resources { vcpu: 1, ..Resources::default() },
        requested: Some(runs),
        runs,
        ..WorkloadJob::default()
    }
}

pub(crate) fn simulate_all(jobs: &[WorkloadJob], policy: Policy, cpus: u32) -> PolicyReplay {
    replay(jobs, policy, &PolicyOptions { cpus, warm_up: Micros(0), until: None })
}

/// Jobs of one processor that come at random, `interval` microseconds apart on average. `runs` draws their run times.
pub(crate) fn arrivals(
    seed: u64,
    count: u64,
    interval: u64,
    mut runs: impl FnMut(&mut Random) -> u64,
) -> Vec<WorkloadJob> {
    let mut gaps = Random::stream(seed, "arrivals");
    let mut lengths = Random::stream(seed, "run times");
    let mut at = 0;
    let mut next = || {
        at += gaps.exponential(interval);
        job(Micros(at), 1, Micros(runs(&mut lengths)))
    };
    (0..count).map(|_| next()).collect()
}

/// Checks that the mean of a figure over seeds is within 4 standard errors of its exact value.
pub(crate) fn assert_mean(what: &str, values: &[f64], exact: f64) {
    let count = values.len() as f64;
    let mean = values.iter().sum::<f64>() / count;
    let variance = values.iter().map(|value| (value - mean).powi(2)).sum::<f64>() / (count - 1.0);
    let error = (variance / count).sqrt();
    println!("{what}: {mean:.6} +- {error:.6}, exactly {exact}");
    assert!((mean - exact).abs() <= 4.0 * error, "{what}: {mean} +- {error} instead of {exact}");
    // With a large standard error, the check above would pass for almost any result.
    assert!(error < 0.05 * exact, "{what}: too few seeds for an error of {error}");
}
