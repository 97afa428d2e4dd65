//! What a reader must know of a replay, because its jobs were recorded elsewhere.

use tidegate_planner::report::{PlanPart, words::span};
use tidegate_planner::scenario::Scenario;
use tidegate_planner::summary::Figure;
use tidegate_planner::workload::Workload;
use tidegate_scheduler::time::Millis;

/// Shorter records have no warm-up: too little would be left.
const LONG: Millis = Millis::seconds(2 * 24 * 3600);
/// The warm-up is this part of a record, up to a week.
const PART: u64 = 20;
const LONGEST: Millis = Millis::seconds(7 * 24 * 3600);

/// Lets the cluster fill up before jobs are judged, and says so.
pub(super) fn warm_up(scenario: &mut Scenario, workload: &Workload) -> Option<String> {
    let submitted = workload.jobs.last().map_or(0, |job| job.submitted.0 / 1000);
    if submitted < LONG.0 {
        return None;
    }
    scenario.warm_up = Millis(submitted / PART).min(LONGEST);
    let time = span(scenario.warm_up.0 as f64 / 1000.0);
    Some(format!("The cluster is empty at first, so jobs of the first {time} are simulated and not judged."))
}

/// What the jobs of some hours cost says little of a week.
pub(super) fn short_record(workload: &Workload) -> Option<String> {
    let submitted = workload.jobs.last().map_or(0.0, |job| job.submitted.0 as f64 / 1e6);
    (submitted < LONGEST.0 as f64 / 1000.0).then(|| {
        format!(
            "The jobs came within {}. `Cost a week` is what a whole week of such jobs would cost, even if the nodes could not \
             do them all in a week.",
            span(submitted)
        )
    })
}

/// People would not have submitted the same jobs if these had waited much longer.
pub(super) fn longer_waits(workload: &Workload, plan: &PlanPart) -> Option<String> {
    let recorded: Vec<f64> =
        workload.jobs.iter().filter_map(|job| Some(job.waited?.0 as f64 / 1e6)).collect();
    let mean = recorded.iter().sum::<f64>() / recorded.len().max(1) as f64;
    let simulated = plan.figure(Figure::WaitMean)?.p50;
    let is_longer = !recorded.is_empty() && simulated > 2.0 * mean.max(60.0);
    is_longer.then(|| {
        format!(
            "Jobs had waited {} on average when they were recorded, and wait {} here. People would submit less then, so the \
             true waits would be shorter.",
            span(mean),
            span(simulated)
        )
    })
}
