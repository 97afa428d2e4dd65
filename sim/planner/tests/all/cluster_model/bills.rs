//! Bills that are worked out by hand. A VM costs $1 an hour.

use tidegate_planner::back_test::RecordedNodes;
use tidegate_planner::cluster::CostWindow;
use tidegate_planner::scenario::{Checkpoints, Evictions, PlannedPool, Scenario, TraceStep};
use tidegate_planner::summary::{Figure, Group, summarize_cluster};
use tidegate_planner::workload::WorkloadJob;
use tidegate_scheduler::resources::{Resources, Tier};
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::Micros;

use super::{HOUR, MINUTE, job, pool, scenario, simulated, size, workload};

const DAY: u64 = 24 * HOUR;

fn figure(jobs: &[WorkloadJob], scenario: &Scenario) -> impl Fn(Figure) -> f64 + use<> {
    let mut jobs = workload(jobs.iter().cloned());
    jobs.jobs.sort_by_key(|job| job.submitted);
    let figures = summarize_cluster(&jobs, scenario, &simulated(&jobs, scenario, 1));
    move |figure| figures[&Group::All][&figure].value
}

/// Checks the cost of a week, and the dollars for work, the unused part, work done twice, checkpoints, boots, idle nodes and
/// releases: with the clock at 0, and half a year and some minutes on.
fn assert_costs(jobs: &[WorkloadJob], scenario: impl Fn(u64) -> Scenario, a_week: f64, parts: [f64; 7]) {
    let cents = |dollars: f64| (dollars * 100.0).round() as u64;
    for begins in [0, 180 * DAY + 7 * MINUTE] {
        let later = |job: &WorkloadJob| WorkloadJob {
            submitted: job.submitted.after(Micros::millis(begins)),
            ..job.clone()
        };
        let figure = figure(&jobs.iter().map(later).collect::<Vec<_>>(), &scenario(begins));
        assert_eq!(Figure::COSTS_BY_REASON.map(&figure).map(cents), parts.map(cents), "from {begins}");
        assert_eq!(cents(figure(Figure::Cost)), cents(parts.iter().sum()), "from {begins}");
        assert_eq!(cents(figure(Figure::CostPerWeek)), cents(a_week), "from {begins}");
    }
}

fn daily(days: u64, runs: u64) -> Vec<WorkloadJob> {
    (0..days).map(|day| job(day * DAY, 1, runs)).collect()
}

/// A pool that boots for 6 minutes, and keeps an idle VM for 12.
fn on_demand(max_nodes: u32) -> PlannedPool {
    PlannedPool { idle: Millis(12 * MINUTE), ..pool(max_nodes, 6 * MINUTE) }
}

#[test]
fn a_daily_job_pays_for_boot_idle_and_release_time() {
    let pool = |_| scenario(1, PlannedPool { release: Millis(3 * MINUTE), ..on_demand(4) });
    // Over two weeks, each of 14 jobs costs 2 hours of work, 0.1 hours of boot, 0.2 idle hours and 0.05 hours of
    // release.
    assert_costs(&daily(14, 2 * HOUR), pool, 16.45, [28.0, 0.0, 0.0, 0.0, 1.4, 2.8, 0.7]);
}

#[test]
fn always_on_nodes_cost_168_hours_per_week() {
    let pool = |_| scenario(1, PlannedPool { min_nodes: 2, ..on_demand(2) });
    assert_costs(&daily(7, 2 * HOUR), pool, 336.0, [14.0, 0.0, 0.0, 0.0, 0.0, 322.0, 0.0]);
    // The last job runs into the next week, just as a job of the previous week would have run into this week.
    assert_costs(&daily(7, 30 * HOUR), pool, 336.0, [210.0, 0.0, 0.0, 0.0, 0.0, 126.0, 0.0]);
}

#[test]
fn always_on_nodes_are_paid_until_a_batch_is_done() {
    let jobs = [job(0, 1, HOUR), job(0, 1, HOUR), job(0, 1, 5 * HOUR)];
    let figure = figure(&jobs, &scenario(1, PlannedPool { min_nodes: 4, ..on_demand(4) }));
    assert_eq!((figure(Figure::Cost) * 100.0).round(), 2000.0);
}

#[test]
fn one_gpu_of_eight_leaves_seven_eighths_unused() {
    let needs = Resources { vcpu: 6, memory_mib: 0, gpu_milli: 1000 };
    let jobs: Vec<WorkloadJob> =
        daily(7, 8 * HOUR).into_iter().map(|job| WorkloadJob { needs, ..job }).collect();
    let pool = |_| Scenario { sizes: vec![size("D", 96, 8)], ..scenario(96, on_demand(1)) };
    assert_costs(&jobs, pool, 58.1, [7.0, 49.0, 0.0, 0.0, 0.7, 1.4, 0.0]);
    let uses = [Figure::Use, Figure::GpuUse, Figure::VcpuUse].map(figure(&jobs, &pool(0)));
    assert_eq!(uses.map(|part| (part * 58.1 * 100.0).round()), [700.0, 700.0, 350.0]);
}

#[test]
fn an_eviction_costs_the_work_since_the_last_checkpoint() {
    let evicted = |begins: u64| {
        // The provider evicts the VM when the job has run for 90 minutes, and has a replacement immediately.
        let step = |from: u64, available| TraceStep { from: Millis(from), available };
        let at = begins + 96 * MINUTE;
        let steps = vec![step(0, 1), step(at, 0), step(at + 1, 1)];
        let trace = Evictions::Trace { steps, length: Millis(1000 * DAY), times: 1, begins: Some(Millis(0)) };
        let pool = PlannedPool { tier: Tier::LowPriority, evictions: vec![trace], ..on_demand(1) };
        let checkpoints =
            Checkpoints { interval: Some(Millis(HOUR)), cost: Millis(6 * MINUTE), ..Checkpoints::default() };
        let mut scenario = Scenario { checkpoints: Some(checkpoints), ..scenario(1, pool) };
        scenario.sizes[0].low_priority = Some(500_000);
        scenario
    };
    // At 50 cents per hour, the bill covers 14 hours of work, 24 minutes of repeated work, 7 checkpoints, 8 boots and 7
    // idle periods.
    assert_costs(&daily(7, 2 * HOUR), evicted, 8.65, [7.0, 0.0, 0.2, 0.35, 0.4, 0.7, 0.0]);
}

#[test]
fn outlier_and_long_jobs_add_cost_without_extending_the_cost_window() {
    let mut jobs: Vec<WorkloadJob> = (21..28).map(|day| job(day * DAY, 1, 2 * HOUR)).collect();
    jobs.extend([job(0, 1, HOUR), job(27 * DAY, 1, 14 * DAY)]);
    // The jobs do 14, 1 and 336 hours of work on 9 VMs, all charged to the one week in which most jobs arrive.
    assert_costs(&jobs, |_| scenario(1, on_demand(4)), 353.7, [351.0, 0.0, 0.0, 0.0, 0.9, 1.8, 0.0]);
}

#[test]
fn the_cost_window_of_nightly_batches_ends_with_the_last_day() {
    let jobs = (0..7).flat_map(|day| (0..10).map(move |number| job(day * DAY + number * 1000, 1, HOUR)));
    let window = simulated(&workload(jobs), &scenario(1, on_demand(10)), 1).window;
    assert!((window.weeks() - 1.0).abs() < 0.001 && window.strays == 0, "{window:?}");
    let batch =
        simulated(&workload((0..5).map(|number| job(number, 1, HOUR))), &scenario(1, on_demand(10)), 1);
    assert_eq!(batch.window.length(), Millis(HOUR), "a single batch takes as long as its jobs");
}

#[test]
fn the_cost_window_is_robust_to_a_sweep_and_to_one_long_pause() {
    let days = |moments: Vec<u64>| {
        let window =
            CostWindow::of(&workload(moments.into_iter().map(|at| job(at, 1, HOUR))), &Scenario::default());
        ((window.weeks() * 7.0).round(), window.strays)
    };
    for (at, apart) in [(0, 0), (15 * DAY, 0), (29 * DAY, 1000)] {
        let sweep = (0..3000).map(|number| at + number * apart);
        assert_eq!(days((0..30).map(|day| day * DAY).chain(sweep).collect()), (30.0, 0), "at {at}");
    }
    let hourly = |from: u64| (0..48).map(move |hour| from + hour * HOUR);
    assert_eq!(days(hourly(0).chain(hourly(20 * DAY)).collect()), (23.0, 0));
    assert_eq!(days(hourly(20 * DAY).chain([0, 0, 5 * DAY]).collect()), (2.0, 3));
}

#[test]
fn a_team_is_charged_even_if_its_jobs_are_excluded_from_statistics() {
    let of = |team: &str, day| WorkloadJob { team: Some(team.into()), ..job(day * DAY, 1, HOUR) };
    let jobs = workload([of("early", 0), of("late", 2)]);
    let scenario = Scenario { warm_up: Millis(DAY), ..scenario(1, on_demand(1)) };
    let figures = summarize_cluster(&jobs, &scenario, &simulated(&jobs, &scenario, 1));
    let [early, late, all] = [Group::Team("early".into()), Group::Team("late".into()), Group::All]
        .map(|group| figures[&group][&Figure::Cost].value);
    assert!((early + late - all).abs() < 1e-6, "{early} + {late} and {all}");
}

#[test]
fn the_back_test_reports_a_mismatch_with_the_actual_bill() {
    let scenario = scenario(1, PlannedPool { min_nodes: 1, ..on_demand(1) });
    let outcome = simulated(&workload(daily(3, HOUR)), &scenario, 1);
    let billed = |cost| {
        let from = Millis(DAY);
        let until = Millis(4 * DAY);
        RecordedNodes::Billed { pools: vec!["main".into()], from, until, hours: 72.0, cost }
            .compare(&scenario, &outcome)
    };
    assert!(
        billed(75.0).holds && (billed(75.0).node_hours.predicted - 72.0).abs() < 0.01,
        "{:?}",
        billed(75.0)
    );
    let late = simulated(&workload([job(2 * DAY, 1, HOUR)]), &scenario, 1);
    let from = Millis(DAY);
    let until = Millis(4 * DAY);
    let bill = RecordedNodes::Billed { pools: vec!["main".into()], from, until, hours: 72.0, cost: 72.0 };
    assert!(
        (bill.compare(&scenario, &late).node_hours.predicted - 72.0).abs() < 0.01,
        "the node exists before the job"
    );
    assert!(billed(90.0).describe().contains("off by more than 10 %"), "{}", billed(90.0).describe());
    let busy =
        RecordedNodes::Busy([("main".to_owned(), Millis(3 * HOUR))].into()).compare(&scenario, &outcome);
    assert!(busy.holds && busy.cost.is_some_and(|cost| cost.happened == 3.0), "{busy:?}");
}
