//! Decides which running attempts are stopped: for other runs, for a drain, or because they have stalled.

mod challengers;
mod defragment;
pub(super) mod drain_deadlines;
pub(super) mod preempt;
pub(super) mod ranking;
pub(crate) mod stalls;
pub(super) mod tenure;
pub(super) mod victim_search;
pub(super) mod victims;
pub(super) mod yielding;

use super::pass::Plan;
use super::placement::timeline::PoolInPass;
use super::placement::unplaced::Unplaced;
use crate::index::TakenCapacity;

/// Makes at most one decision that stops runs of a pool for a waiting one. The strongest claim is tried first: a
/// preemption, then a yield, then a move. `taken` has the runs that this pass has started.
pub(super) fn stop_for_waiting_runs(
    view: PoolInPass<'_>,
    unplaced: &Unplaced<'_>,
    taken: &[TakenCapacity],
    plan: &mut Plan,
) {
    // The holder's run that waits for its borrowers must not stop other runs as well.
    if unplaced.timeline.bookings.iter().any(|booking| booking.is_recalled) {
        return;
    }
    let undecided = plan.commands.len();
    preempt::preempt(view, unplaced, taken, plan);
    let Some(options) = view.input.state.pool_options.get(&view.id).filter(|_| unplaced.has_blocked) else {
        return;
    };
    // After a start the queue is out of date, and that start causes another pass anyway.
    let has_started =
        taken.iter().any(|taken| view.input.state.node(taken.id).is_some_and(|node| node.pool == view.id));
    if has_started || view.nodes.pool(view.id).is_none_or(|nodes| nodes.coming().len() > 0) {
        return;
    }
    if let Some(share) = options.yield_after.filter(|_| plan.commands.len() == undecided) {
        yielding::yield_at_checkpoints(view, unplaced, share, plan);
    }
    if options.defragments && plan.commands.len() == undecided {
        defragment::defragment(view, unplaced, plan);
    }
}
