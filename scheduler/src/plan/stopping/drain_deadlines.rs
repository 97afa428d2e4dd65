//! Stops the runs that are still on a drained node at its deadline.

use crate::command::PlanCommand;
use crate::index::PoolNodes;
use crate::plan::pass::{Plan, PlanInput};

pub(crate) fn vacate(input: &PlanInput<'_>, nodes: Option<&PoolNodes>, plan: &mut Plan) {
    let state = input.state;
    for (_, id) in nodes.into_iter().flat_map(PoolNodes::cordoned).filter(|(is_busy, _)| *is_busy) {
        let Some((node, deadline)) = state.node(id).and_then(|node| Some((node, node.drain_deadline?)))
        else {
            continue;
        };
        let mut attempts = node.attempts.iter().filter_map(|fence| state.attempt(*fence));
        if deadline > input.wall {
            plan.look_again_at(input.to_cluster_time(deadline));
        } else if attempts.any(|attempt| attempt.stopping.is_none()) {
            plan.commands.push(PlanCommand::Vacate { node: id });
        }
    }
}
