//! The log of a simulation gives the same state again.

use std::ops::ControlFlow;
use std::sync::Arc;

use tidegate_scheduler::resources::Resources;

use super::*;
use crate::scenario::{Evictions, PlannedPool, PricedSize, Spread};
use tidegate_sim_base::Micros;

#[test]
fn replaying_a_simulations_log_reproduces_its_final_state() {
    let minute = 60_000;
    let [four, one] = [4, 1].map(|vcpu| Resources { vcpu, memory_mib: 0, gpu_milli: 0 });
    let size = PricedSize {
        name: "D".into(),
        family: "d".into(),
        capacity: four,
        gpu_model: None,
        dedicated: None,
        low_priority: None,
    };
    let pool = PlannedPool {
        boot: Spread(vec![Millis(minute)]),
        evictions: vec![Evictions::Exponential { mean: Millis(200 * minute) }],
        ..PlannedPool::new("main", "D", 5)
    };
    let scenario = Scenario { sizes: vec![size], pools: vec![pool], ..Scenario::default() };
    let job = |number: u64| WorkloadJob {
        name: Arc::from("job"),
        submitted: Micros::millis(number * minute),
        instances: if number.is_multiple_of(7) { 3 } else { 1 },
        needs: one,
        runs: Micros::millis((1 + number % 40) * minute),
        ..WorkloadJob::default()
    };
    let workload = Workload { jobs: (0..400).map(job).collect(), ..Workload::default() };

    let mut simulation = ClusterSimulation::begin(&workload, &scenario, 3).unwrap();
    let mut again = simulation.simulation.state().fork();
    simulation.simulation.outside_mut().log.clear();
    assert!(simulation.run_until(Millis::NEVER, &|_| ControlFlow::Continue(())).is_continue());

    let log = &simulation.simulation.outside().log;
    assert!(log.len() > 800, "each job is submitted and ends: {} entries", log.len());
    for entry in log {
        again.apply(again.applied() + 1, entry);
    }
    assert_eq!(again.hash(), simulation.simulation.state().hash());
}
