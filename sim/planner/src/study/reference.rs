//! Simulates a case by a reference policy, on as many identical processors as the pools have.

use tidegate_scheduler::resources::Resources;

use super::{Case, SimulatedBy};
use crate::cluster::shakes;
use crate::policies::{PolicyOptions, replay};
use crate::scenario::{PricedSize, Scenario};
use crate::summary::{SimulationFigures, of_policy};
use crate::workload::{Workload, WorkloadJob};
use tidegate_sim_base::Micros;

pub(super) fn simulate(case: &Case, workload: &Workload, seed: u64) -> SimulationFigures {
    let SimulatedBy::Reference(policy) = case.by else { return SimulationFigures::new() };
    let scenario = &case.scenario;
    let Some(node) = scenario.pools.first().and_then(|pool| scenario.size(&pool.size)) else {
        return SimulationFigures::new();
    };
    let has_gpus = workload.jobs.iter().any(|job| job.needs.gpu_milli > 0);
    let options = PolicyOptions {
        processors: processors(scenario, has_gpus),
        warm_up: Micros::millis(scenario.warm_up.0),
        until: scenario.length.map(|length| Micros::millis(length.0)),
    };
    let later = shakes(scenario, seed);
    let on_processors = |(number, job): (u64, &WorkloadJob)| WorkloadJob {
        submitted: job.submitted.after(later(number)),
        needs: Resources { vcpu: part_of(job, node, of_node(node, has_gpus)), ..Resources::default() },
        whole_node: false,
        ..job.clone()
    };
    let jobs: Vec<WorkloadJob> = (0..).zip(&workload.jobs).map(on_processors).collect();
    of_policy(&jobs, &replay(&jobs, policy, &options))
}

/// A processor is a GPU if any job needs one, otherwise a vCPU.
fn of_node(size: &PricedSize, has_gpus: bool) -> u32 {
    if has_gpus { size.capacity.gpu_milli / 1000 } else { size.capacity.vcpu }
}

fn processors(scenario: &Scenario, has_gpus: bool) -> u32 {
    let sizes = scenario.pools.iter().filter_map(|pool| Some((pool.max_nodes, scenario.size(&pool.size)?)));
    let of_pools = sizes.map(|(nodes, size)| nodes.saturating_mul(of_node(size, has_gpus)));
    of_pools.fold(0, u32::saturating_add)
}

/// How many of a node's processors each instance of a job takes, by the resource of which it takes most.
fn part_of(job: &WorkloadJob, node: &PricedSize, processors: u32) -> u32 {
    if job.whole_node {
        return processors;
    }
    let millionths = job.needs.dominant_part(&node.capacity);
    let part = (millionths.saturating_mul(processors.into())).div_ceil(1_000_000);
    // What is rounded down in millionths must not be rounded up here.
    let exact = (millionths + 1).saturating_mul(processors.into()) / 1_000_000;
    u32::try_from(part.min(exact.max(1))).unwrap_or(u32::MAX).max(1)
}
