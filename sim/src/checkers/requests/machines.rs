//! Checks the effects of requests about pools of machines, their tokens, and machines that join.

use super::difference::{Difference, Judged, RequestEffect};
use super::lookup::find_pool;
use tidegate_scheduler::State;
use tidegate_scheduler::command::PoolSettings;
use tidegate_scheduler::machine::JoiningMachine;
use tidegate_scheduler::state::pools::Pool;

/// Checks that only pools of machines and their quota usage have changed, and that no previously known node has.
fn only_machines(differs: &Difference, before: &State, after: &State) -> Result<(), String> {
    differs.no_more_than(&Difference {
        pools: after.pools().map(|(id, _)| id).filter(|id| after.machines().has_pool(*id)).collect(),
        nodes: after.machines().nodes().map(|(id, _)| id).filter(|id| before.node(*id).is_none()).collect(),
        used: differs.used.clone(),
        ..Difference::default()
    })
}

pub(super) fn check_pool_apply(
    settings: &PoolSettings,
    differs: &Difference,
    before: &State,
    after: &State,
) -> Judged {
    only_machines(differs, before, after)?;
    let find = |state| find_pool(state, &settings.workspace, &settings.name).map(|(_, pool)| pool);
    let is_unequal = find(before).map_or(!settings.has_size(), Pool::is_unequal);
    match find(after) {
        Some(pool) if pool.settings.policy == settings.policy && pool.is_unequal() == is_unequal => {
            Ok(RequestEffect::Set)
        }
        other => Err(format!("the pool is not as requested: {other:?}")),
    }
}

pub(super) fn check_join(
    joining: &JoiningMachine,
    differs: &Difference,
    before: &State,
    after: &State,
) -> Judged {
    only_machines(differs, before, after)?;
    let nodes = after.machines().nodes_with_key(joining.key);
    let Some(node) = nodes.first().and_then(|node| after.node(*node)) else {
        return differs.no_more_than(&Difference::default()).map(|()| RequestEffect::Nothing);
    };
    let is_unequal = after.pool(node.pool).is_some_and(Pool::is_unequal);
    if node.size == is_unequal.then_some(joining.capacity) && (nodes.len() == 1 || !is_unequal) {
        Ok(RequestEffect::Set)
    } else {
        Err(format!("the machine is {nodes:?}, and the first of them is {node:?}"))
    }
}
