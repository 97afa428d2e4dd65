//! Simulates a case under a reference policy, on as many identical processors as the pools have.

use tidegate_scheduler::resources::Resources;

use super::{Case, SimulatedBy};
use crate::cluster::arrival_jitter;
use crate::policies::{PolicyOptions, replay};
use crate::scenario::{PricedSize, Scenario};
use crate::summary::{SimulationFigures, summarize_policy};
use crate::workload::{Workload, WorkloadJob};
use tidegate_sim_base::Micros;

pub(super) fn simulate(case: &Case, workload: &Workload, seed: u64) -> SimulationFigures {
    let SimulatedBy::Reference(policy) = case.by else { return SimulationFigures::new() };
    let scenario = &case.scenario;
    let has_gpus = workload.jobs.iter().any(|job| job.needs.gpu_milli > 0);
    let Some(node) = typical_node(scenario, has_gpus) else { return SimulationFigures::new() };
    let options = PolicyOptions {
        cpus: count_cpus(scenario, has_gpus),
        warm_up: Micros::millis(scenario.warm_up.0),
        until: scenario.length.map(|length| Micros::millis(length.0)),
    };
    let later = arrival_jitter(scenario, seed);
    let on_cpus = |(number, job): (u64, &WorkloadJob)| WorkloadJob {
        submitted: job.submitted.after(later(number)),
        needs: Resources {
            vcpu: cpus_per_instance(job, node, of_node(node, has_gpus)),
            ..Resources::default()
        },
        whole_node: false,
        ..job.clone()
    };
    let jobs: Vec<WorkloadJob> = (0..).zip(&workload.jobs).map(on_cpus).collect();
    summarize_policy(&jobs, &replay(&jobs, policy, &options))
}

/// Returns the size against which jobs are measured: that of the first pool with processors, or else that of the first
/// pool.
fn typical_node(scenario: &Scenario, has_gpus: bool) -> Option<&PricedSize> {
    let sizes: Vec<&PricedSize> =
        scenario.pools.iter().filter_map(|pool| scenario.size(&pool.size)).collect();
    sizes.iter().find(|size| of_node(size, has_gpus) > 0).or(sizes.first()).copied()
}

/// Returns the number of processors on a node of `size`. A processor is a GPU if any job needs one (`has_gpus`), and
/// otherwise a vCPU.
fn of_node(size: &PricedSize, has_gpus: bool) -> u32 {
    if has_gpus { size.capacity.gpu_milli / 1000 } else { size.capacity.vcpu }
}

fn count_cpus(scenario: &Scenario, has_gpus: bool) -> u32 {
    let sizes = scenario.pools.iter().flat_map(|pool| scenario.list_sizes(pool));
    let of_pools = sizes.map(|(size, nodes)| nodes.saturating_mul(of_node(size, has_gpus)));
    of_pools.fold(0, u32::saturating_add)
}

/// Returns how many of a node's `cpus` processors each instance of `job` takes, based on the resource of which it takes
/// the largest share.
fn cpus_per_instance(job: &WorkloadJob, node: &PricedSize, cpus: u32) -> u32 {
    if job.whole_node {
        return cpus;
    }
    let millionths = job.needs.dominant_part(&node.capacity);
    let part = (millionths.saturating_mul(cpus.into())).div_ceil(1_000_000);
    // `millionths` is rounded down, so add one before dividing. Otherwise a share of exactly N CPUs could come out as N
    // - 1.
    let exact = (millionths + 1).saturating_mul(cpus.into()) / 1_000_000;
    u32::try_from(part.min(exact.max(1))).unwrap_or(u32::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policies::Policy;
    use crate::scenario::PlannedPool;
    use crate::study::{Jobs, StudyWorkload};
    use crate::summary::{Figure, Group};

    #[test]
    fn jobs_take_all_their_gpus_although_the_first_pool_has_none() {
        let resources = |gpu_milli| Resources { vcpu: 8, memory_mib: 1024, gpu_milli };
        let mut scenario = Scenario::default();
        for (name, gpu_milli) in [("cpu", 0), ("gpu", 4000)] {
            scenario.pools.push(PlannedPool::new(name, name, 1));
            scenario.sizes.push(PricedSize {
                name: name.to_owned(),
                family: name.to_owned(),
                capacity: resources(gpu_milli),
                dedicated: None,
                low_priority: None,
                gpu_model: None,
            });
        }
        let job = WorkloadJob {
            instances: 1,
            needs: resources(4000),
            runs: Micros::seconds(60),
            ..WorkloadJob::default()
        };
        let workload = Workload { jobs: vec![job; 2], ..Workload::default() };
        let jobs = Jobs { source: StudyWorkload::Trace(workload.clone().into()), load: 100 };
        let case = Case {
            name: String::new(),
            by: SimulatedBy::Reference(Policy::FirstComeFirstServed),
            scenario,
            jobs,
        };
        let figures = simulate(&case, &workload, 1);
        assert_eq!(figures[&Group::All][&Figure::WaitWorst].value, 60.0);
    }
}
