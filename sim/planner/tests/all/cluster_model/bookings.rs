//! Bookings, maintenance and drains in a pool of machines.

use std::sync::Arc;

use tidegate_planner::scenario::{Checkpoints, Scenario, ScenarioBooking, ScenarioResources};
use tidegate_planner::workload::generate::{JobSize, RunTimes};
use tidegate_planner::workload::{Generator, Workload, WorkloadJob};
use tidegate_scheduler::booking::BookingHolder;
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::Micros;

use super::machines::{gpu_job, lab};
use super::{HOUR, MINUTE, simulated, spans, workload};

fn maintenance(from_hour: u64, hours: u64) -> ScenarioBooking {
    ScenarioBooking {
        name: "friday".into(),
        pool: "main".into(),
        holder: BookingHolder::Nobody,
        resources: ScenarioResources::WholePool,
        from: Millis(from_hour * HOUR),
        lasts: Millis(hours * HOUR),
        every: None,
        drain_at: None,
    }
}

/// Returns the minutes after its submission at which each job first started, and those at which it ended.
fn list_minutes(jobs: &Workload, scenario: &Scenario) -> Vec<(u64, u64)> {
    let spans = spans(jobs, &simulated(jobs, scenario, 1));
    spans.into_iter().map(|(start, end)| (start / MINUTE, end / MINUTE)).collect()
}

#[test]
fn only_short_or_crossing_jobs_start_before_maintenance() {
    let jobs = workload([gpu_job(MINUTE, 1, HOUR), gpu_job(MINUTE, 1, 5 * HOUR)]);
    let booked = Scenario { bookings: vec![maintenance(3, 1)], ..lab(&[("A100", 2)]) };
    assert_eq!(list_minutes(&jobs, &booked), [(0, 60), (239, 539)]);

    let checkpoints = Some(Checkpoints { interval: Some(Millis(HOUR)), ..Checkpoints::default() });
    let crossing = Scenario { crosses_bookings: Some(true), checkpoints, ..booked.clone() };
    assert_eq!(list_minutes(&jobs, &crossing), [(0, 60), (0, 419)], "it keeps two of its five hours");

    let drained = ScenarioBooking { drain_at: Some(Millis(0)), ..maintenance(3, 1) };
    assert_eq!(
        list_minutes(&jobs, &Scenario { bookings: vec![drained], ..booked }),
        [(239, 299), (239, 539)]
    );
}

#[test]
fn a_holder_gets_the_booked_gpus_in_each_window() {
    for holder in [BookingHolder::Team("class".into()), BookingHolder::Users(["ann".to_owned()].into())] {
        let resources = ScenarioResources::Gpus { count: 2, model: None };
        let booking =
            ScenarioBooking { holder, resources, every: Some(Millis(24 * HOUR)), ..maintenance(2, 2) };
        let scenario = Scenario { bookings: vec![booking], ..lab(&[("A100", 2)]) };
        let (team, user) = (Some(Arc::from("class")), Some(Arc::from("ann")));
        let jobs = workload([
            gpu_job(25 * HOUR, 2, 3 * HOUR),
            WorkloadJob { team, user, ..gpu_job(26 * HOUR, 2, HOUR) },
        ]);
        assert_eq!(list_minutes(&jobs, &scenario), [(180, 360), (0, 60)]);
    }
}

#[test]
fn an_invalid_booking_is_refused_using_the_scenarios_names() {
    let named = |name: &str| ScenarioResources::Machines(vec![name.to_owned()]);
    let first = ScenarioBooking { name: "first".into(), resources: named("m0"), ..maintenance(1, 2) };
    for (second, expected) in [
        (maintenance(2, 1), "bookings[1]: booking first holds pool main at the same time"),
        (ScenarioBooking { resources: named("m7"), ..maintenance(5, 1) }, "pool main has no machine m7"),
        (
            ScenarioBooking { drain_at: Some(Millis(6 * HOUR)), ..maintenance(5, 1) },
            "drain_at: is after `from`",
        ),
    ] {
        let scenario = Scenario { bookings: vec![first.clone(), second], ..lab(&[("A100", 2)]) };
        let error = scenario.check().expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

/// This is the workload of `examples/plans/maintenance.yml`. The maintenance is announced after one day, for three days later.
#[test]
fn booked_maintenance_wastes_far_less_capacity_than_a_drain() {
    let size = |(share, gpus)| (share, JobSize { instances: 1, needs: gpu_job(0, gpus, 1).needs });
    let generator = Generator {
        length: Micros::millis(96 * HOUR),
        begins: None,
        hourly: vec![9.0],
        runs: RunTimes::LogNormal { median: Micros::millis(2 * HOUR), p90: Micros::millis(8 * HOUR) },
        overestimate: 2,
        sizes: [(6, 1), (2, 2), (1, 4), (1, 8)].map(size).to_vec(),
        teams: Vec::new(),
        users: Vec::new(),
    };
    let jobs = generator.draw(1).expect("the jobs can be drawn");
    let today = Scenario { length: Some(Millis(96 * HOUR)), ..lab(&[("A100", 8); 8]) };
    let sum_gpu_time = |scenario: &Scenario| simulated(&jobs, scenario, 1).pools[0].gpus.taken as f64;
    let undisturbed = sum_gpu_time(&today);
    let last_days =
        undisturbed - sum_gpu_time(&Scenario { length: Some(Millis(24 * HOUR)), ..today.clone() });
    assert!(last_days > 0.95 * (64_000 * 72 * HOUR) as f64, "the pool is busy");
    let measure_loss = |scenario: &Scenario| (undisturbed - sum_gpu_time(scenario)) / last_days;

    let booked = Scenario { bookings: vec![maintenance(96, 4)], ..today.clone() };
    let crossed =
        Scenario { crosses_bookings: Some(true), checkpoints: Some(Checkpoints::ASSUMED), ..booked.clone() };
    let drain = ScenarioBooking { drain_at: Some(Millis(24 * HOUR)), ..maintenance(96, 4) };
    let losses = [crossed, booked, Scenario { bookings: vec![drain], ..today }]
        .map(|scenario| measure_loss(&scenario));
    // Without `cross_bookings`, the last hours before maintenance stay idle once no queued job is short enough.
    assert!(losses[0] <= 0.01 && losses[1] <= 0.1 && losses[2] > 0.8, "{losses:?}");
}
