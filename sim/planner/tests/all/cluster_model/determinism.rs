//! The same scenario and seed give the same outcome, with any number of threads. Two scenarios that differ in
//! one setting get the same random events.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};

use tidegate_planner::cluster::{ClusterOutcome, SimulationProgress, simulate_seeds};
use tidegate_planner::scenario::{Checkpoints, Evictions, PlannedPool, Scenario, Seeds, Spread, StockOuts};
use tidegate_planner::workload::Workload;
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::Random;

use super::{HOUR, MINUTE, job, pool, scenario, simulated, unwatched, workload};

fn mixed_workload() -> (Workload, Scenario) {
    let mut random = Random::stream(1, "mixed");
    let mut now = 0;
    let jobs = (0..3000).map(|_| {
        now += random.exponential(6 * MINUTE);
        let instances = if random.chance(100_000) { 4 } else { 1 };
        job(now, instances, random.exponential(HOUR).max(1))
    });
    let jobs = workload(jobs);
    let shocks = Evictions::Shocks { name: "all".into(), every: Millis(50 * HOUR), percent: 40 };
    let pool = PlannedPool {
        min_nodes: 1,
        boot: Spread([1, 3, 10].map(|minutes| Millis(minutes * MINUTE)).to_vec()),
        evictions: vec![Evictions::Exponential { mean: Millis(10 * HOUR) }, shocks],
        stock_outs: Some(StockOuts { every: Millis(100 * HOUR), lasts: Millis(HOUR) }),
        breaks_after: Some(Millis(500 * HOUR)),
        ..pool(8, 0)
    };
    let checkpoints = Checkpoints { interval: Some(Millis(20 * MINUTE)), ..Checkpoints::default() };
    let seeds = Seeds { first: 7, count: 6 };
    let scenario =
        Scenario { checkpoints: Some(checkpoints), shake: Millis(MINUTE), seeds, ..scenario(2, pool) };
    (jobs, scenario)
}

#[test]
fn outcomes_do_not_depend_on_the_number_of_threads() {
    let (jobs, scenario) = mixed_workload();
    let all = |threads| -> Vec<ClusterOutcome> {
        simulate_seeds(&jobs, &scenario, threads, &unwatched, |outcome| outcome)
            .expect("all seeds are simulated")
    };
    let one = all(1);
    assert_eq!(one.iter().map(|outcome| outcome.seed).collect::<Vec<_>>(), [7, 8, 9, 10, 11, 12]);
    assert!(one[0].jobs != one[1].jobs, "seeds differ");
    assert!(one == all(4), "the outcome with four threads differs");
    assert!(one[2] == simulated(&jobs, &scenario, 9));
}

#[test]
fn a_larger_pool_draws_the_same_random_vms_plus_more() {
    let (jobs, scenario) = mixed_workload();
    let mut larger = scenario.clone();
    larger.pools[0].max_nodes = 9;
    // The first VM is evicted at the same moment in both simulations.
    let first = |scenario: &Scenario| {
        let one = Scenario { length: Some(Millis(200 * HOUR)), ..scenario.clone() };
        simulated(&jobs, &one, 3)
    };
    let small = first(&scenario);
    let large = first(&larger);
    let early = |outcome: &ClusterOutcome| outcome.jobs[..5].to_vec();
    assert_eq!(early(&small), early(&large), "the first jobs find the same cluster");
    assert!(small.jobs != large.jobs);
}

mod soak {
    use super::*;

    #[test]
    fn stopping_early_keeps_the_results_of_finished_seeds() {
        let (jobs, scenario) = mixed_workload();
        let jobs = Workload { jobs: vec![jobs.jobs; 3].concat(), ..Workload::default() };
        let reports = AtomicU64::new(0);
        let stop_after = |max: u64| {
            let reports = &reports;
            reports.store(0, Ordering::Relaxed);
            move |_: SimulationProgress| {
                if reports.fetch_add(1, Ordering::Relaxed) + 1 >= max {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            }
        };
        let stopped = |watch: &(dyn Fn(SimulationProgress) -> ControlFlow<()> + Sync)| {
            simulate_seeds(&jobs, &scenario, 1, watch, |outcome| (outcome.seed, outcome.is_complete))
                .expect("no error")
        };
        // Each seed reports its progress twice.
        assert_eq!(stopped(&stop_after(6)), [(7, true), (8, true)]);
        assert_eq!(stopped(&stop_after(1)), [(7, false)]);
    }
}
