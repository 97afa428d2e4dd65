//! A range of 2 to 16 spot nodes against a fixed 16, as in `examples/plans/spot-traces.yml` and `elastic.yml`.

use std::fs::File;
use std::io::BufReader;

use tidegate_planner::scenario::{
    Checkpoints, ElasticRange, Evictions, PlannedPool, Scenario, Spread, StockOuts, TraceStep,
};
use tidegate_planner::summary::Figure;
use tidegate_planner::workload::read_spot;
use tidegate_planner::workload::spot::SeriesStep;
use tidegate_scheduler::time::Millis;

use crate::cluster_model::elastic::with_range;
use crate::cluster_model::short_waits::measure;
use crate::cluster_model::{HOUR, MINUTE, job, pool, scenario, workload};

/// Returns how many times the work of the fixed job the elastic one does, and checks that it leaves hardly any node idle.
fn compare(evictions: Evictions, stock_outs: Option<StockOuts>, length: Millis) -> f64 {
    let nodes = PlannedPool {
        boot: Spread([2, 3, 5].map(|minutes| Millis(minutes * MINUTE)).to_vec()),
        evictions: vec![evictions],
        stock_outs,
        notice: Millis(2 * MINUTE),
        ..pool(16, 0)
    };
    let checkpoints = Checkpoints { cost: Millis::seconds(30), on_notice: true, ..Checkpoints::ASSUMED };
    let fixed = Scenario { checkpoints: Some(checkpoints), length: Some(length), ..scenario(1, nodes) };
    let jobs = workload([job(0, 16, 17 * 24 * HOUR)]);
    let elastic = measure(&jobs, &with_range(fixed.clone(), 16, ElasticRange::new(2, 16)));
    let idle = elastic[&Figure::HoursOfIdle] / elastic[&Figure::VmHours];
    assert!(idle < 0.03, "{idle} of the rented time is idle");
    elastic[&Figure::WorkDone] / measure(&jobs, &fixed)[&Figure::WorkDone]
}

#[test]
fn elastic_jobs_do_no_less_work_than_fixed_jobs_on_the_spot_traces() {
    let name = "data/spot/spot_availability.csv.gz";
    let Some(path) = tidegate_skip::find_shared_folder("elastic", name) else { return };
    let traces = read_spot(BufReader::new(File::open(path).unwrap()), None).unwrap();
    for zone in ["us-east-2b", "us-west-2a", "us-west-2c"] {
        let series = &traces.available[&*format!("availability/16-node/aws-08-27-2023/{zone}_v100_1")];
        let step =
            |step: &SeriesStep| TraceStep { from: Millis(step.from.0 / 1000), available: step.value as u32 };
        let (steps, length) = (series.steps().iter().map(step).collect(), Millis(series.end().0 / 1000));
        let gain = compare(Evictions::Trace { steps, length, times: 1, begins: None }, None, length);
        assert!(gain >= 1.0, "{zone}: {gain}");
    }
}

#[test]
fn elastic_jobs_do_far_more_work_if_replacement_vms_are_scarce() {
    let stock_outs = StockOuts { every: Millis(HOUR), lasts: Millis(3 * HOUR) };
    let evictions = Evictions::Exponential { mean: Millis(20 * HOUR) };
    let gain = compare(evictions, Some(stock_outs), Millis(14 * 24 * HOUR));
    assert!(gain >= 1.5, "{gain}");
}
