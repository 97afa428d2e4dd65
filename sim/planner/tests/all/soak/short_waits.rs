//! Predicted run times and yields shorten the waits of published traces.

use tidegate_planner::scenario::{Checkpoints, PlannedPool, Scenario};
use tidegate_planner::summary::Figure;
use tidegate_scheduler::command::QueueOrder;
use tidegate_scheduler::time::Millis;

use crate::cluster_model::short_waits::{gpu_cluster, measure, read_trace, with_short_waits};
use crate::cluster_model::{pool, scenario};

/// The goal is the mean bounded slowdown of EASY++ (Gaussier et al., SC'15). These jobs save nothing, so none yields.
#[test]
fn kth_sp2_is_no_slower_than_with_easy_plus_plus() {
    let Some(jobs) = read_trace("swf/kth_sp2_raw.swf.gz") else { return };
    let machine = PlannedPool { min_nodes: 100, order: QueueOrder::Strict, ..pool(100, 0) };
    assert!(measure(&jobs, &with_short_waits(scenario(1, machine)))[&Figure::Slowdown] <= 63.5);
}

/// Without the policies, the mean is 18,633 seconds and the 99th percentile is 106,050.
#[test]
fn short_wait_policies_halve_the_mean_wait_on_the_philly_trace() {
    let Some(jobs) = read_trace("philly/philly.csv.gz") else { return };
    let checkpoints = Some(Checkpoints { cost: Millis::seconds(30), ..Checkpoints::ASSUMED });
    let figures = measure(&jobs, &with_short_waits(Scenario { checkpoints, ..gpu_cluster(80, 8) }));
    assert!(figures[&Figure::QueueMean] <= 18_633.0 / 2.0);
    assert!(figures[&Figure::QueueP99] <= 106_050.0 * 1.05);
    assert!(figures[&Figure::LostWork] < 0.02);
}

#[test]
fn short_first_halves_the_slowdown_of_kth_sp2() {
    let Some(jobs) = read_trace("swf/kth_sp2_raw.swf.gz") else { return };
    let mut machine = PlannedPool { min_nodes: 100, order: QueueOrder::Strict, ..pool(100, 0) };
    machine.options.short_first = true;
    assert!(measure(&jobs, &scenario(1, machine))[&Figure::Slowdown] <= 49.0);
}

/// If a reservation is pinned for only its last two minutes, the mean wait is 5,760 seconds and the longest 587,683.
#[test]
fn pinned_reservations_do_not_lengthen_the_waits_of_kth_sp2() {
    let Some(jobs) = read_trace("swf/kth_sp2_raw.swf.gz") else { return };
    let machine = PlannedPool { min_nodes: 100, order: QueueOrder::People, ..pool(100, 0) };
    let figures = measure(&jobs, &scenario(1, machine));
    assert!(figures[&Figure::QueueMean] <= 5_760.0 * 1.03);
    assert!(figures[&Figure::QueueWorst] <= 587_683.0);
}
