//! Elastic jobs in simulations that are small enough to be worked out by hand.

use std::collections::BTreeMap;

use tidegate_planner::cluster::Fate;
use tidegate_planner::scenario::{
    Checkpoints, ElasticJobs, ElasticRange, Evictions, PlannedPool, Scenario, TraceStep,
};
use tidegate_planner::summary::Figure;
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::Micros;

use super::short_waits::measure;
use super::{HOUR, MINUTE, job, pool, scenario, simulated, spans, workload};

/// Gives the jobs with this many instances a range.
pub(crate) fn with_range(scenario: Scenario, instances: u32, range: ElasticRange) -> Scenario {
    Scenario { elastic: vec![ElasticJobs { instances, range }], ..scenario }
}

/// Returns four nodes that always exist, whose jobs save every 30 minutes and load in a minute.
fn create_fixed_pool() -> Scenario {
    let nodes = PlannedPool { min_nodes: 4, ..pool(4, MINUTE) };
    Scenario { checkpoints: Some(Checkpoints::ASSUMED), ..scenario(1, nodes) }
}

/// Measures 200 minutes of a long job of four instances, on nodes that boot in a minute. The provider has four nodes at first,
/// and then the `stock` from each of its minutes on.
fn measure_on_spot(range: Option<ElasticRange>, stock: &[(u64, u32)]) -> BTreeMap<Figure, f64> {
    let step = |&(minute, available): &(u64, u32)| TraceStep { from: Millis(minute * MINUTE), available };
    let steps = [(0, 4)].iter().chain(stock).map(step).collect();
    let trace = Evictions::Trace { steps, length: Millis(100 * HOUR), times: 1, begins: Some(Millis(0)) };
    let scenario = Scenario {
        pools: vec![PlannedPool { evictions: vec![trace], ..pool(4, MINUTE) }],
        elastic: Vec::from_iter(range.map(|range| ElasticJobs { instances: 4, range })),
        length: Some(Millis(200 * MINUTE)),
        ..create_fixed_pool()
    };
    measure(&workload([job(0, 4, 10 * HOUR)]), &scenario)
}

fn round_to_minutes(figures: &BTreeMap<Figure, f64>) -> [f64; 2] {
    [Figure::WorkDone, Figure::HoursOfIdle].map(|figure| (figures[&figure] * 60.0).round())
}

#[test]
fn an_elastic_job_progresses_in_proportion_to_its_size() {
    // Each job has 12 hours of work for one instance, and the pool has four nodes.
    for (instances, min, max, step, size) in
        [(2, 1, 4, 1, 4), (2, 1, 5, 2, 3), (6, 2, 8, 1, 4), (1, 1, 2, 1, 2)]
    {
        let jobs = workload([job(0, instances, 12 * HOUR / u64::from(instances))]);
        let range = ElasticRange { step, ..ElasticRange::new(min, max) };
        let figures = measure(&jobs, &with_range(create_fixed_pool(), instances, range));
        let found = [Figure::MeanSize, Figure::Makespan, Figure::WorkDone, Figure::StoppedAtLimit];
        let expected = [f64::from(size), 12.0 * 3600.0 / f64::from(size), 12.0, 0.0];
        assert_eq!(found.map(|figure| figures[&figure]), expected, "{range:?}");
    }
}

#[test]
fn an_elastic_jobs_time_limit_scales_with_its_size() {
    let mut jobs = workload([job(0, 2, 6 * HOUR)]);
    jobs.jobs[0].requested = Some(Micros::millis(2 * HOUR));
    jobs.jobs[0].range = Some(ElasticRange::new(1, 4));
    let outcome = simulated(&jobs, &create_fixed_pool(), 1);
    assert_eq!((outcome.jobs[0].fate, spans(&jobs, &outcome)[0].1), (Fate::StoppedAtLimit, HOUR));
}

#[test]
fn a_job_that_has_never_saved_shrinks_at_once_and_loses_its_work() {
    let jobs = workload([job(0, 4, 2 * HOUR), job(10 * MINUTE, 2, 10 * MINUTE)]);
    let outcome = simulated(&jobs, &with_range(create_fixed_pool(), 4, ElasticRange::new(1, 4)), 1);
    assert_eq!(spans(&jobs, &outcome)[1], (1000, 10 * MINUTE + 1000));
    assert_eq!((outcome.jobs[0].lost, outcome.pools[0].vm_time.lost), (Millis(10 * MINUTE), 40 * MINUTE));
}

#[test]
fn a_job_shrinks_at_its_next_checkpoint_and_each_restart_costs_its_time() {
    let jobs = workload([job(0, 4, 2 * HOUR), job(40 * MINUTE, 2, 10 * MINUTE)]);
    let outcome = simulated(&jobs, &with_range(create_fixed_pool(), 4, ElasticRange::new(1, 4)), 1);
    // Four instances checkpoint 240 of the 480 minutes of work, and lose nothing. Two instances checkpoint 60
    // more, and four need 45 minutes for the rest. Each stop takes a second, and each restart a minute.
    let attempts = [(4, 60 * MINUTE + 1000), (2, 31 * MINUTE + 1000), (4, 46 * MINUTE)];
    let end = attempts.iter().map(|(_, time)| time).sum();
    assert_eq!(spans(&jobs, &outcome), [(0, end), (20 * MINUTE + 1000, 30 * MINUTE + 1000)]);
    let elastic = &outcome.jobs[0];
    assert_eq!((elastic.resizes, elastic.done, elastic.lost), (2, Millis(2 * HOUR), Millis(0)));
    assert_eq!(elastic.instance_time, Millis(attempts.iter().map(|(size, time)| size * time).sum()));
    assert_eq!((outcome.pools[0].vm_time.work, outcome.pools[0].vm_time.lost), (500 * MINUTE, 0));
}

#[test]
fn an_elastic_job_uses_the_remaining_nodes_after_an_eviction() {
    // Both jobs have checkpointed 4 x 90 minutes. The elastic job then continues on three nodes from minute 101.
    // The pool releases the three nodes of the fixed-size job as soon as the fourth is refused.
    assert_eq!(round_to_minutes(&measure_on_spot(None, &[(100, 3)])), [360.0, 0.0]);
    let elastic = measure_on_spot(Some(ElasticRange::new(2, 4)), &[(100, 3)]);
    assert_eq!(round_to_minutes(&elastic), [360.0 + 3.0 * 99.0, 0.0]);
    assert_eq!(elastic[&Figure::Resizes], 1.0);
}

#[test]
fn nodes_are_rented_shortly_before_the_checkpoint_at_which_a_job_grows() {
    let figures = measure_on_spot(Some(ElasticRange::new(2, 4)), &[(100, 2), (115, 4)]);
    // The new nodes are ready in minutes 128 and 129. The job checkpoints in minute 131, and resumes a minute later.
    assert_eq!(round_to_minutes(&figures), [360.0 + 2.0 * 30.0 + 4.0 * 68.0, 3.0 + 2.0]);
}

#[test]
fn a_job_that_has_just_restarted_grows_as_soon_as_the_stock_is_back() {
    let figures = measure_on_spot(Some(ElasticRange::new(2, 4)), &[(100, 2), (104, 4)]);
    // The pool probes within a minute. The two nodes then boot one after the other, and the job loads for a minute.
    let [work, idle] = round_to_minutes(&figures);
    assert!(work >= 360.0 + 4.0 * 91.0 && idle <= 1.0, "{work} minutes of work, and {idle} idle ones");
}
