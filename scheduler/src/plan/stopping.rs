//! Decides which running attempts are stopped: for other runs, for a drain, or because they have stalled.

mod challengers;
mod defragment;
pub(super) mod drain_deadlines;
pub(super) mod preempt;
pub(super) mod ranking;
mod shrinking;
pub(crate) mod stalls;
pub(super) mod tenure;
pub(super) mod victim_search;
pub(super) mod victims;
pub(super) mod yielding;

use super::pass::Plan;
use super::placement::timeline::PoolInPass;
use super::placement::unplaced::Unplaced;
use crate::command::PlanCommand;
use crate::ids::RunId;
use crate::index::TakenCapacity;
use crate::mutants::{self, Mutant};
use shrinking::ShrinkSearch;

/// Makes at most one decision that stops runs of a pool. Waiting runs first get what `elastic` runs have borrowed. Other
/// attempts give way only if the pool can get no node. If no run is stopped for another, an elastic run may restart to grow.
///
/// `taken` has the runs that this pass has started, and `growth` is the number of nodes that the pool could request now.
pub(super) fn stop_runs(
    view: PoolInPass<'_>,
    unplaced: &Unplaced<'_>,
    taken: &[TakenCapacity],
    elastic: &[RunId],
    growth: u64,
    plan: &mut Plan,
) {
    // A holder's run that is waiting for its booking's borrowers to stop must not preempt other runs as well.
    if unplaced.timeline.bookings.iter().any(|booking| booking.is_recalled) {
        return;
    }
    let undecided = plan.commands.len();
    if let Some(shrinking) = ShrinkSearch::find(view, unplaced, elastic, growth, plan)
        && !mutants::is(Mutant::KeepBorrowed)
        && (has_started(view, taken) || shrinking.take_back(plan))
    {
        return;
    }
    if growth == 0 {
        stop_for_waiting_runs(view, unplaced, taken, plan);
    }
    if let Some(run) = unplaced.growing.filter(|_| plan.commands.len() == undecided) {
        plan.commands.push(PlanCommand::Resize { run, by: None });
    }
}

/// Returns whether this pass has started a run in the pool. The queue is then out of date, and the start causes another pass.
fn has_started(view: PoolInPass<'_>, taken: &[TakenCapacity]) -> bool {
    taken.iter().any(|taken| view.input.state.node(taken.id).is_some_and(|node| node.pool == view.id))
}

/// Stops runs of a pool for one waiting run. The strongest claim is tried first: a preemption, then a yield, then a move.
fn stop_for_waiting_runs(
    view: PoolInPass<'_>,
    unplaced: &Unplaced<'_>,
    taken: &[TakenCapacity],
    plan: &mut Plan,
) {
    let undecided = plan.commands.len();
    preempt::preempt(view, unplaced, taken, plan);
    let Some(options) = view.input.state.pool_options.get(&view.id).filter(|_| unplaced.has_blocked) else {
        return;
    };
    if has_started(view, taken) || view.nodes.pool(view.id).is_none_or(|nodes| nodes.coming().len() > 0) {
        return;
    }
    if let Some(share) = options.yield_after.filter(|_| plan.commands.len() == undecided) {
        yielding::yield_at_checkpoints(view, unplaced, share, plan);
    }
    if options.defragments && plan.commands.len() == undecided {
        defragment::defragment(view, unplaced, plan);
    }
}
