//! Stops the runs that are still on a drained node at its deadline.

use super::pass::{Plan, Situation};
use crate::command::PlanCommand;
use crate::index::PoolNodes;
use crate::time::Millis;

pub(super) fn vacate(situation: &Situation<'_>, nodes: Option<&PoolNodes>, plan: &mut Plan) {
    let state = situation.state;
    for (_, id) in nodes.into_iter().flat_map(PoolNodes::cordoned).filter(|(is_busy, _)| *is_busy) {
        let Some((node, deadline)) = state.node(id).and_then(|node| Some((node, node.drain_deadline?)))
        else {
            continue;
        };
        let mut attempts = node.attempts.iter().filter_map(|fence| state.attempt(*fence));
        if deadline > situation.wall {
            plan.look_again_at(situation.now.after(Millis((deadline.0 - situation.wall.0).div_ceil(1000))));
        } else if attempts.any(|attempt| attempt.stopping.is_none()) {
            plan.commands.push(PlanCommand::Vacate { node: id });
        }
    }
}
