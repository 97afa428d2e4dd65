//! Stops the runs that are still on a drained node at its deadline.

use crate::command::PlanCommand;
use crate::index::PoolNodes;
use crate::plan::assertions::must_exist;
use crate::plan::pass::{Plan, PlanInput};

/// Stops the attempts on each drained node whose deadline has passed, and schedules a pass for the later deadlines.
pub(crate) fn vacate(input: &PlanInput<'_>, nodes: Option<&PoolNodes>, plan: &mut Plan) {
    let Some(nodes) = nodes else { return };
    let state = input.state;
    for (_, node) in nodes.cordoned().filter(|(is_busy, _)| *is_busy) {
        let Some(deadline) = must_exist(state.node(node)).and_then(|node| node.drain_deadline) else {
            continue;
        };
        if deadline > input.wall {
            plan.look_again_at(input.to_cluster_time(deadline));
        } else if state.attempts_on(node).any(|(_, attempt)| attempt.stopping.is_none()) {
            plan.commands.push(PlanCommand::Vacate { node });
        }
    }
}
