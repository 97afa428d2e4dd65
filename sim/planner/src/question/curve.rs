//! The curve of cost against wait around an answer.

use std::cmp::Reverse;

use tidegate_scheduler::sorting::CompactSort;

use super::answer::{Choice, CurvePoint};
use super::find_mix::SAVES;
use super::headline;
use super::simulations::Simulations;
use crate::workload::reading::MUCH_WORK;

/// Returns the monthly cost of `choice` in dollars, or `None` if it is unknown or leaves out much work.
///
/// Neighbours are simulated with fewer seeds than `best`. So the cost is scaled to differ from the cost of `best` by
/// the same factor as it does on those seeds.
fn monthly_cost(simulations: &Simulations<'_>, choice: &Choice, best: &Choice) -> Option<f64> {
    let factor = simulations.weekly_cost(&best.scenario)
        / simulations.cost_of_first(&best.scenario, choice.figures.seeds);
    let cost = choice.figures.cost.filter(|_| choice.figures.unpaid_work.never_starts <= MUCH_WORK)?;
    Some(super::monthly(cost.p50 * if factor.is_finite() { factor } else { 1.0 }))
}

fn wait(choice: &Choice) -> f64 {
    headline::wait(choice).1.p50
}

/// Returns `true` if the neighbour `near` is both cheaper and quicker than `best`, or as quick and clearly cheaper.
pub(super) fn beats(simulations: &Simulations<'_>, near: &Choice, best: &Choice) -> bool {
    let costs = monthly_cost(simulations, near, best).zip(monthly_cost(simulations, best, best));
    let Some((cost, of_best)) = costs.filter(|_| near.figures.never_start == 0) else { return false };
    (cost < of_best && wait(near) < wait(best))
        || (cost < of_best * SAVES && wait(near).round() <= wait(best).round())
}

/// Returns the curve points of `best` and its neighbours, the longest wait first. Among waits that round to the same
/// second, the fewest nodes come first.
///
/// If `is_advice`, neighbours that seem to beat `best` are left out. Such a neighbour misses a target or relies on
/// assumed evictions. The curve shows neither, so it would mislead.
pub(super) fn curve(
    simulations: &Simulations<'_>,
    best: &Choice,
    around: &[Choice],
    is_advice: bool,
) -> Vec<CurvePoint> {
    let mut choices = vec![best];
    for near in around.iter().filter(|near| near.figures.never_start == 0) {
        let misleads = is_advice && beats(simulations, near, best);
        if !misleads && choices.iter().all(|known| known.nodes != near.nodes) {
            choices.push(near);
        }
    }
    choices.compact_sort_by_key(|choice| {
        let nodes: u32 =
            choice.scenario.pools.iter().map(|pool| choice.scenario.limit_by_quota(pool).max_nodes).sum();
        (Reverse(wait(choice).round() as u64), nodes)
    });
    let point = |choice: &Choice| CurvePoint {
        what: choice.nodes.clone(),
        cost_per_month: monthly_cost(simulations, choice, best),
        wait_seconds: wait(choice),
        is_answer: choice.nodes == best.nodes,
    };
    choices.into_iter().map(point).collect()
}
