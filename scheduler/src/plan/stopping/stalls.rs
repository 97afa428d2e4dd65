//! Stops the runs that have been stalled for as long as their rules allow.

use crate::command::PlanCommand;
use crate::ids::Fence;
use crate::node_monitor::NodeMonitor;
use crate::state::State;
use crate::time::Millis;

/// Returns one stop command for each stalled attempt or gang whose rule is due.
///
/// A stall may have ended while its agent could not report that, so the leader must have current reports from the nodes
/// of all members.
pub(crate) fn due_stops(state: &State, monitor: &NodeMonitor, now: Millis) -> Vec<PlanCommand> {
    let is_due = |fence: &Fence| {
        state.gang_members(*fence).next().is_some_and(|(first, _)| first == *fence)
            && state.due_stop(*fence, now).is_some()
            && state.gang_members(*fence).all(|(_, member)| monitor.knows_stalls(member.node))
    };
    state.attempts_with_stalls().filter(is_due).map(|fence| PlanCommand::StopStalled { fence }).collect()
}
