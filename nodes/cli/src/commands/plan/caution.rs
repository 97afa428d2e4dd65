//! What a reader must know of a replay, because its jobs were recorded elsewhere.

use tidegate_planner::cluster::CostWindow;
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
    let window = CostWindow::of(workload, scenario);
    let time = Millis(window.length().0 / PART).min(LONGEST);
    let until = window.from.after(time);
    // A batch of long jobs has a long window too, and would be left out whole.
    let middle = workload.jobs.get(workload.jobs.len() / 2)?;
    if window.length() < LONG || middle.submitted.0 / 1000 < until.0 {
        return None;
    }
    scenario.warm_up = until;
    let time = span(time.0 as f64 / 1000.0);
    Some(format!("The cluster is empty at first, so the waits of the first {time} are not judged."))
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

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_planner::Micros;
    use tidegate_planner::workload::WorkloadJob;

    #[test]
    fn the_warm_up_begins_with_the_jobs_and_leaves_most_of_them() {
        const DAY: u64 = 24 * 3600;
        let until = |days: &[u64]| {
            let job = |day: &u64| WorkloadJob {
                submitted: Micros::seconds(day * DAY),
                runs: Micros::seconds(7 * DAY),
                ..WorkloadJob::default()
            };
            let mut scenario = Scenario::default();
            warm_up(&mut scenario, &Workload { jobs: days.iter().map(job).collect(), ..Workload::default() });
            scenario.warm_up
        };
        assert_eq!(until(&[100, 105, 110, 115]), Millis::seconds(101 * DAY));
        assert_eq!(until(&[100, 100]), Millis(0));
    }
}
