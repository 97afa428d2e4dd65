//! The cluster model of the capacity planner.

mod behaviour;
mod bills;
mod bookings;
mod determinism;
pub(crate) mod elastic;
pub(crate) mod machines;
mod people;
mod serverless;
pub(crate) mod short_waits;
mod verdicts;

use std::ops::ControlFlow;
use std::sync::Arc;

use tidegate_planner::cluster::{ClusterOutcome, SimulationProgress, simulate};
use tidegate_planner::scenario::{PlannedPool, PricedSize, Scenario, Spread};
use tidegate_planner::workload::{Workload, WorkloadJob};
use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::Micros;

pub(crate) const HOUR: u64 = 3_600_000;
pub(crate) const MINUTE: u64 = 60_000;

pub(crate) fn size(name: &str, vcpu: u32, gpus: u32) -> PricedSize {
    PricedSize {
        name: name.into(),
        family: format!("{name}-family"),
        capacity: Resources { vcpu, memory_mib: 0, gpu_milli: 1000 * gpus },
        gpu_model: None,
        dedicated: Some(1_000_000),
        low_priority: Some(250_000),
    }
}

/// A pool that boots in this time, and whose VMs are gone at once when they are released.
pub(crate) fn pool(max_nodes: u32, boot: u64) -> PlannedPool {
    PlannedPool {
        boot: Spread(vec![Millis(boot)]),
        release: Millis(0),
        ..PlannedPool::new("main", "D", max_nodes)
    }
}

pub(crate) fn scenario(vcpu: u32, pool: PlannedPool) -> Scenario {
    Scenario { sizes: vec![size("D", vcpu, 0)], pools: vec![pool], ..Scenario::default() }
}

/// A job of `instances` that need a vCPU each. Times are in milliseconds.
pub(crate) fn job(submitted: u64, instances: u32, runs: u64) -> WorkloadJob {
    WorkloadJob {
        name: Arc::from("job"),
        submitted: Micros::millis(submitted),
        instances,
        needs: Resources { vcpu: 1, memory_mib: 0, gpu_milli: 0 },
        requested: Some(Micros::millis(runs)),
        runs: Micros::millis(runs),
        ..WorkloadJob::default()
    }
}

pub(crate) fn workload(jobs: impl IntoIterator<Item = WorkloadJob>) -> Workload {
    Workload { jobs: jobs.into_iter().collect(), ..Workload::default() }
}

pub(crate) fn unwatched(_: SimulationProgress) -> ControlFlow<()> {
    ControlFlow::Continue(())
}

pub(crate) fn simulated(workload: &Workload, scenario: &Scenario, seed: u64) -> ClusterOutcome {
    simulate(workload, scenario, seed, &unwatched).unwrap_or_else(|error| panic!("seed {seed}: {error}"))
}

/// When each job started and ended, in milliseconds since its submission.
pub(crate) fn spans(workload: &Workload, outcome: &ClusterOutcome) -> Vec<(u64, u64)> {
    let jobs = workload.jobs.iter().zip(&outcome.jobs);
    let since =
        |job: &WorkloadJob, at: Option<Micros>| at.expect("all jobs end").since(job.submitted).0 / 1000;
    jobs.map(|(job, simulated)| (since(job, simulated.outcome.started), since(job, simulated.outcome.ended)))
        .collect()
}
