//! What happens to jobs and VMs in small simulations, where every figure can be computed by hand.

use std::sync::Arc;

use tidegate_planner::cluster::{ByReason, Fate, Limit, Misfit};
use tidegate_planner::scenario::{
    Checkpoints, Evictions, PlannedPool, PlannedQuota, Scenario, StockOuts, TraceStep,
};
use tidegate_planner::workload::WorkloadJob;
use tidegate_scheduler::resources::{Resources, Tier};
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::Micros;

use super::{HOUR, MINUTE, job, pool, scenario, simulated, size, spans, workload};

#[test]
fn vms_are_paid_while_they_boot_work_and_idle() {
    let gpu = Resources { vcpu: 0, memory_mib: 0, gpu_milli: 1000 };
    let jobs = workload((0..10).map(|_| WorkloadJob { needs: gpu, ..job(0, 1, 10 * MINUTE) }));
    let pool = PlannedPool { idle: Millis(5 * MINUTE), ..pool(100, 3 * MINUTE) };
    let scenario = Scenario { sizes: vec![size("D", 4, 4)], ..scenario(4, pool) };
    let outcome = simulated(&jobs, &scenario, 1);
    assert!(spans(&jobs, &outcome).iter().all(|(wait, _)| wait.abs_diff(3 * MINUTE) < 10));
    assert!(outcome.jobs.iter().all(|job| job.waits.main() == Some(Limit::Boot)), "{:?}", outcome.jobs[0]);
    let pool = &outcome.pools[0];
    assert_eq!((pool.vms, pool.max_vms), (3, 3));
    let minutes = |time: u64| (time as f64 / MINUTE as f64).round() as u64;
    let ByReason { work, unused, boot, idle, .. } = pool.vm_time;
    assert_eq!([work, unused, boot, idle, pool.vm_time.total()].map(minutes), [25, 5, 9, 15, 54]);
    assert_eq!(minutes(pool.cost.expect("the price is known").total() * HOUR / 1_000_000), 54);
}

#[test]
fn a_missing_price_gives_an_unknown_cost_and_prepaid_machines_are_free() {
    let jobs = workload([job(0, 1, HOUR)]);
    let mut scenario = scenario(1, pool(1, MINUTE));
    scenario.sizes[0].dedicated = None;
    let outcome = simulated(&jobs, &scenario, 1);
    assert_eq!((outcome.cost(), outcome.teams[0].cost), (Err(vec!["main"]), None));
    scenario.pools[0].is_paid = true;
    assert_eq!(simulated(&jobs, &scenario, 1).cost().map(|cost| cost.total()), Ok(0));
}

#[test]
fn a_job_is_stopped_at_its_requested_time_limit() {
    let long = WorkloadJob { requested: Some(Micros::millis(HOUR)), ..job(0, 1, 3 * HOUR) };
    let mut scenario = scenario(1, PlannedPool { min_nodes: 1, ..pool(1, MINUTE) });
    let jobs = workload([long, job(0, 1, HOUR)]);
    let outcome = simulated(&jobs, &scenario, 1);
    assert_eq!(outcome.jobs[0].fate, Fate::StoppedAtLimit);
    assert_eq!(outcome.jobs[1].fate, Fate::Completed);
    assert!(spans(&jobs, &outcome)[0].1.abs_diff(HOUR) < 10);
    scenario.stops_at_requested = false;
    let outcome = simulated(&jobs, &scenario, 1);
    assert_eq!(outcome.jobs[0].fate, Fate::Completed);
    assert!(spans(&jobs, &outcome)[0].1.abs_diff(3 * HOUR) < 10);
}

#[test]
fn a_job_that_can_never_start_is_reported_and_blocks_no_other() {
    let jobs = workload([
        WorkloadJob { needs: Resources { vcpu: 9, memory_mib: 0, gpu_milli: 0 }, ..job(0, 1, HOUR) },
        job(0, 81, HOUR),
        job(0, 33, HOUR),
        job(0, 32, HOUR),
    ]);
    let quota = PlannedQuota {
        region: String::new(),
        family: None,
        tier: Tier::Dedicated,
        team: None,
        vcpu: 32,
        borrow: 0,
        lend: None,
    };
    let scenario = Scenario { quotas: vec![quota], ..scenario(8, pool(10, MINUTE)) };
    let outcome = simulated(&jobs, &scenario, 1);
    let fates: Vec<Fate> = outcome.jobs.iter().map(|job| job.fate).collect();
    let never = [Misfit::TooLarge, Misfit::TooManyAtOnce, Misfit::BeyondQuota].map(Fate::NeverFits);
    assert_eq!(fates, [never[0], never[1], never[2], Fate::Completed]);
}

#[test]
fn a_job_with_more_instances_than_may_start_at_once_is_reported() {
    let jobs = workload([job(0, 10_001, HOUR), job(0, 1, HOUR)]);
    let outcome = simulated(&jobs, &scenario(100, pool(101, MINUTE)), 1);
    let fates: Vec<Fate> = outcome.jobs.iter().map(|job| job.fate).collect();
    assert_eq!(fates, [Fate::NeverFits(Misfit::TooManyInstances), Fate::Completed]);
}

#[test]
fn each_wait_is_attributed_to_the_limit_that_caused_it() {
    let whole = |submitted| WorkloadJob {
        needs: Resources { vcpu: 4, memory_mib: 0, gpu_milli: 0 },
        ..job(submitted, 1, HOUR)
    };
    let main_limits = |scenario: &Scenario, jobs: &[WorkloadJob]| -> Vec<Option<Limit>> {
        let outcome = simulated(&workload(jobs.iter().cloned()), scenario, 1);
        outcome.jobs.iter().map(|job| job.waits.main()).collect()
    };
    let plain = scenario(4, PlannedPool { min_nodes: 1, ..pool(1, MINUTE) });
    assert_eq!(main_limits(&plain, &[whole(0), whole(1)])[1], Some(Limit::Capacity));
    let quota = PlannedQuota {
        region: String::new(),
        family: Some("D-family".into()),
        tier: Tier::Dedicated,
        team: None,
        vcpu: 4,
        borrow: 0,
        lend: None,
    };
    let scarce =
        Scenario { quotas: vec![quota], ..scenario(4, PlannedPool { min_nodes: 1, ..pool(9, MINUTE) }) };
    assert_eq!(main_limits(&scarce, &[whole(0), whole(1)])[1], Some(Limit::Quota));
    let two = scenario(4, PlannedPool { min_nodes: 2, ..pool(2, MINUTE) });
    let gang = WorkloadJob { instances: 2, ..whole(1) };
    assert_eq!(main_limits(&two, &[whole(0), gang])[1], Some(Limit::Gang));
    // Team b has used the pool for hours, so team a goes first although it submits later.
    let of = |team: &str, job: WorkloadJob| WorkloadJob { team: Some(Arc::from(team)), ..job };
    let jobs =
        [of("b", whole(0)), of("b", whole(1)), of("a", whole(2)), of("a", whole(3)), of("b", whole(4))];
    assert_eq!(main_limits(&plain, &jobs)[1], Some(Limit::Capacity), "the pool is full in any order");
    let outcome = simulated(&workload(jobs), &plain, 1);
    assert!(outcome.jobs[1].overtaken >= Millis(HOUR) && outcome.jobs[2].overtaken == Millis(0));
}

#[test]
fn an_evicted_gang_restarts_as_a_whole_and_loses_unsaved_work() {
    let jobs = workload([job(0, 3, 4 * HOUR)]);
    // The availability trace has three VMs, drops to two for ten minutes at minute 100, and then returns to three.
    let step = |from: u64, available| TraceStep { from: Millis(from * MINUTE), available };
    let trace = Evictions::Trace {
        steps: vec![step(0, 3), step(100, 2), step(110, 3)],
        length: Millis(1000 * HOUR),
        times: 1,
        begins: Some(Millis(0)),
    };
    let pool = PlannedPool { min_nodes: 3, evictions: vec![trace], ..pool(3, MINUTE) };
    let checkpoints = Checkpoints { interval: Some(Millis(HOUR)), ..Checkpoints::default() };
    let scenario = Scenario { checkpoints: Some(checkpoints), ..scenario(1, pool) };
    let outcome = simulated(&jobs, &scenario, 1);
    let job = &outcome.jobs[0];
    assert_eq!((job.stops, job.fate), (1, Fate::Completed));
    assert_eq!(job.lost, Millis(40 * MINUTE));
    // The provider has a VM again at minute 110. The pool retries within a minute, and the VM boots for another minute.
    let ended = spans(&jobs, &outcome)[0].1;
    assert!((290 * MINUTE..293 * MINUTE).contains(&ended), "{} minutes", ended / MINUTE);
    assert_eq!(job.waits.main(), Some(Limit::Gang), "two VMs were free all the time");
    let pool = &outcome.pools[0];
    assert_eq!((pool.evictions, pool.vms), (1, 4));
    assert!(pool.refused > 0);
    assert_eq!(pool.vm_time.lost / MINUTE, 120);
}

#[test]
fn a_stock_out_keeps_jobs_waiting_and_costs_nothing() {
    let jobs = workload((0..200).map(|number| job(number * HOUR, 1, MINUTE)));
    let stock_outs = Some(StockOuts { every: Millis(5 * HOUR), lasts: Millis(5 * HOUR) });
    let pool = PlannedPool { stock_outs, idle: Millis(0), ..pool(1, MINUTE) };
    let outcome = simulated(&jobs, &scenario(1, pool), 1);
    let waited = outcome.jobs.iter().filter(|job| job.waits.main() == Some(Limit::Stock)).count();
    assert!((50..150).contains(&waited), "{waited} of 200 jobs waited for the provider");
    assert!(outcome.pools[0].refused > 100);
    // Each VM boots for a minute, and each job runs for a minute.
    assert_eq!(outcome.pools[0].vm_time.total() / MINUTE, outcome.pools[0].vms + 200);
}

#[test]
fn unfinished_jobs_are_counted_and_overload_is_reported() {
    let jobs = workload((0..100).map(|number| job(number, 1, HOUR)));
    let mut scenario = scenario(1, PlannedPool { min_nodes: 1, ..pool(1, MINUTE) });
    scenario.length = Some(Millis(10 * HOUR + 30 * MINUTE));
    let outcome = simulated(&jobs, &scenario, 1);
    let count = |fate| outcome.jobs.iter().filter(|job| job.fate == fate).count();
    assert_eq!([Fate::Completed, Fate::Running, Fate::Waiting].map(count), [10, 1, 89]);
    assert_eq!(outcome.ended, Micros::millis(10 * HOUR + 30 * MINUTE));
}
