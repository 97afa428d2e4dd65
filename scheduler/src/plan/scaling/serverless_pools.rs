//! Keeps an account's warm VMs, and deletes serverless pools once they have been empty for as long as ended runs are
//! kept. Until then their runs can be retried.

use crate::command::ClientCommand;
use crate::index::Index;
use crate::plan::pass::{Plan, PlanInput};
use crate::resources::Tier;
use crate::state::pools::Pool;
use crate::state::quota::DecayingUse;
use crate::time::Millis;
use std::collections::BTreeSet;

/// The minimum time for which a serverless pool is kept without a run or a node.
const UNUSED: Millis = Millis::seconds(24 * 3600);

/// Spares as many idle serverless VMs as each account keeps warm, those that were used last.
pub(crate) fn keep_warm(input: &PlanInput<'_>, index: &Index, plan: &mut Plan) {
    let state = input.state;
    for (name, account) in state.rentals().accounts() {
        let count = account.terms.serverless.warm_vms as usize;
        if count == 0 {
            continue;
        }

        let mut idle = BTreeSet::new();
        for (id, _) in state.pools().filter(|(_, pool)| pool.offer.is_some() && pool.settings.region == name)
        {
            let nodes = index.pool_nodes(id).into_iter().flat_map(|nodes| nodes.idle().rev().take(count));
            idle.extend(nodes.map(|(since, node)| (since, node, id)));
        }

        // A VM of another pool may take a warm one's place, so keep planning its pool.
        for (_, node, pool) in idle.into_iter().rev().take(count) {
            plan.spared.insert(node);
            plan.holds.insert(pool);
        }
    }
}

/// Proposes the deletion of unused serverless pools. The deletion is a client command, so it is refused if a
/// run was submitted in the meantime.
pub(crate) fn delete_unused(input: &PlanInput<'_>, plan: &mut Plan) {
    let state = input.state;
    let now = input.now;
    let unused = UNUSED.max(input.limits.retention);
    let empty = state.pools().filter(|(id, pool)| {
        let is_empty = pool.is_serverless() && !pool.deleting && last_use(pool, now) < now;
        is_empty && state.pool_drain(*id).is_none() && state.is_as_created_for_runs(*id, pool)
    });
    for (id, pool) in empty {
        // Runs may still move here from any pool that has this pool as a fallback, so their use counts too.
        let before = state.pools().filter(|(other, before)| *other == id || may_move(before, pool));
        let due = before.map(|(_, pool)| last_use(pool, now)).max().unwrap_or_default().after(unused);
        if due > now {
            plan.look_again_at(due);
            continue;
        }

        let workspace = pool.settings.workspace.clone();
        let pool = pool.settings.name.clone();
        plan.requests.push(ClientCommand::DeletePool { workspace, pool, force: false });
    }
}

/// Returns `true` if runs of the pool `from` may move to the pool `to`.
fn may_move(from: &Pool, to: &Pool) -> bool {
    let is_fallback = from.settings.policy.fallbacks.contains(&to.settings.name);
    let is_dearer = (from.settings.tier, to.settings.tier) == (Tier::LowPriority, Tier::Dedicated);
    from.workspace == to.workspace && (is_fallback || (from.is_serverless() && is_dearer))
}

/// Returns the time at which `pool` last had a run, or `now` if it has nodes or open runs. A run that moved to another
/// pool did not end in this one, so the teams' usage is consulted too.
fn last_use(pool: &Pool, now: Millis) -> Millis {
    if pool.nodes > 0 || pool.open_runs > 0 {
        now
    } else {
        pool.teams.values().map(DecayingUse::changed).fold(pool.last_end, Millis::max)
    }
}
