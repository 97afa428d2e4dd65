//! Notices attempts that run beyond their expected time while other runs wait.

use crate::command::PlanCommand;
use crate::plan::pass::Plan;
use crate::plan::placement::timeline::PoolInPass;
use crate::time::Millis;
use std::collections::BTreeSet;

/// Records one overrun in the pool. The next pass finds those of other users.
pub(crate) fn record_overrun(view: PoolInPass<'_>, plan: &mut Plan) {
    let state = view.input.state;
    let now = view.input.now;
    let Some(options) = state.pool_options.get(&view.id) else { return };
    if options.list_all_limits().all(|limits| limits.time.is_none()) {
        return;
    }

    let nodes = BTreeSet::from_iter(view.nodes.list_ends(view.id, Millis(0)..now).map(|(_, node)| node));
    let mut attempts = nodes.into_iter().flat_map(|node| state.attempts_on(node));
    let found = attempts.find(|(_, attempt)| state.is_new_overrun(attempt, now));
    if let Some((fence, _)) = found {
        plan.commands.push(PlanCommand::RecordOverrun { fence });
    }
}
