//! Pools of machines that differ in size and in their GPUs.

use tidegate_planner::back_test::back_test;
use tidegate_planner::cluster::{Fate, Limit, Misfit, list_replaced_gpus};
use tidegate_planner::scenario::{PlannedGpu, PlannedMachine, PricedSize, Scenario};
use tidegate_planner::workload::{Workload, WorkloadJob};
use tidegate_scheduler::resources::Resources;
use tidegate_sim_base::Micros;

use super::{HOUR, job, pool, simulated, size, spans, workload};

pub(crate) fn server(model: &str, gpus: u32) -> PricedSize {
    PricedSize { gpu_model: Some(model.into()), ..size(&format!("{model}:{gpus}"), 8 * gpus, gpus) }
}

/// Returns a pool with a machine of each model and number of GPUs. The machines are called `m0`, `m1` and so on.
pub(crate) fn lab(servers: &[(&str, u32)]) -> Scenario {
    let mut scenario = Scenario { pools: vec![pool(1, 0)], ..Scenario::default() };
    let mut machines = Vec::new();
    for (at, (model, gpus)) in servers.iter().enumerate() {
        let size = server(model, *gpus);
        machines.push(PlannedMachine { name: Some(format!("m{at}")), ..PlannedMachine::of_size(&size.name) });
        if !scenario.sizes.contains(&size) {
            scenario.sizes.push(size);
        }
    }
    scenario.set_machines(0, machines);
    scenario
}

/// Returns a job with one instance. Times are in milliseconds.
pub(crate) fn gpu_job(submitted: u64, gpus: u32, runs: u64) -> WorkloadJob {
    WorkloadJob {
        needs: Resources { vcpu: 1, memory_mib: 0, gpu_milli: 1000 * gpus },
        ..job(submitted, 1, runs)
    }
}

fn list_start_hours(jobs: &Workload, scenario: &Scenario) -> Vec<u64> {
    spans(jobs, &simulated(jobs, scenario, 1)).into_iter().map(|(start, _)| start / HOUR).collect()
}

#[test]
fn large_jobs_take_turns_on_the_only_machine_that_holds_them() {
    let jobs = workload(vec![gpu_job(0, 8, HOUR); 3]);
    let scenario = lab(&[("RTX4090", 2), ("RTX4090", 2), ("A100", 8)]);
    assert_eq!(list_start_hours(&jobs, &scenario), [0, 1, 2]);
    let outcome = simulated(&jobs, &scenario, 1);
    assert_eq!(outcome.jobs[2].waits.main(), Some(Limit::Capacity));
    let gpus = outcome.pools[0].gpus;
    assert_eq!(gpus.taken * 12, gpus.paid * 8, "8 of 12 GPUs are in use throughout");
}

#[test]
fn a_job_keeps_its_gpu_model_if_the_pool_has_it() {
    let scenario = lab(&[("RTX4090", 2), ("A100-80GB", 2)]);
    let on =
        |model: &str| workload(vec![WorkloadJob { gpu_model: Some(model.into()), ..gpu_job(0, 2, HOUR) }; 2]);
    for (model, starts, replaced) in
        [("A100", [0, 1], 0), ("4090", [0, 1], 0), ("A100-40GB", [0, 1], 0), ("V100", [0, 0], 2)]
    {
        let jobs = on(model);
        assert_eq!(list_start_hours(&jobs, &scenario), starts, "{model}");
        assert_eq!(list_replaced_gpus(&scenario, &jobs.jobs).len(), replaced, "{model}");
    }
}

#[test]
fn each_gpu_of_a_machine_has_its_own_model_and_memory() {
    let mut scenario = lab(&[("H100", 2)]);
    scenario.pools[0].machines[0].gpus = ["H100", "A4000"].map(PlannedGpu::of_model).to_vec();
    let large = WorkloadJob { gpu_memory_mib: 40 << 10, ..gpu_job(0, 1, HOUR) };
    let small = WorkloadJob { gpu_model: Some("A4000".into()), ..gpu_job(0, 1, HOUR) };
    assert_eq!(list_start_hours(&workload([large.clone(), large.clone(), small]), &scenario), [0, 1, 0]);
    let gang = workload([WorkloadJob { instances: 2, ..large }, gpu_job(0, 4, HOUR)]);
    let fates: Vec<Fate> = simulated(&gang, &scenario, 1).jobs.iter().map(|job| job.fate).collect();
    assert_eq!(fates, [Misfit::TooManyAtOnce, Misfit::TooLarge].map(Fate::NeverFits));
}

#[test]
fn shares_take_turns_on_an_exclusive_gpu() {
    let needs = Resources { vcpu: 1, memory_mib: 0, gpu_milli: 500 };
    let jobs = workload(vec![WorkloadJob { needs, ..job(0, 1, HOUR) }; 2]);
    let mut scenario = lab(&[("H100", 1)]);
    assert_eq!(list_start_hours(&jobs, &scenario), [0, 0]);
    scenario.pools[0].machines[0].gpus =
        vec![PlannedGpu { is_exclusive: true, ..PlannedGpu::of_model("H100") }];
    assert_eq!(list_start_hours(&jobs, &scenario), [0, 1]);
}

#[test]
fn a_back_test_fails_if_the_machines_differ_from_the_recorded_ones() {
    let recorded = |hours| WorkloadJob { waited: Some(Micros::millis(hours * HOUR)), ..gpu_job(0, 8, HOUR) };
    let jobs = workload([0, 1, 2].map(recorded));
    let list_failures = |scenario: &Scenario| {
        back_test(&jobs, &simulated(&jobs, scenario, 1)).expect("the waits are known").list_failures()
    };
    assert!(list_failures(&lab(&[("RTX4090", 2), ("A100", 8)])).is_empty());
    let failures = list_failures(&lab(&[("A100", 8); 3]));
    assert!(matches!(&failures[..], [only] if only.contains("runs waited 1h00m")), "{failures:?}");
}
