//! Asks whether a waiting run would start at once in another pool, and places nothing.

use super::excluded_nodes::find_excluded_nodes;
use super::gang;
use crate::demand::Demand;
use crate::ids::{PoolId, RunId};
use crate::plan::pass::PlanInput;
use crate::plan::scaling::pool_growth::PoolsView;

/// Whether `run` would start at once on the ready nodes of `pool`, after the moves that this pass has already decided.
pub(crate) fn can_start_in(
    input: &PlanInput<'_>,
    pool: PoolId,
    run: RunId,
    pools: PoolsView<'_>,
    moved: &[(RunId, PoolId)],
) -> bool {
    let state = input.state;
    let (Some(found), Some(host), Some(nodes)) = (state.run(run), state.pool(pool), pools.nodes.pool(pool))
    else {
        return false;
    };
    let demand = found.demand();
    let is_limited = state.workspace_of(found.workspace).is_some_and(|own| own.room() < demand.members);
    // It is not known on which nodes an earlier move lands, so only equal runs follow it in the same pass.
    let earlier = || moved.iter().filter(|(_, to)| *to == pool).filter_map(|(run, _)| state.run(*run));
    if is_limited || pools.queues.contains_key(&pool) || earlier().any(|other| other.demand() != demand) {
        return false;
    }
    let mut without = find_excluded_nodes(input, host, Some(nodes));
    without.extend(nodes.free().map(|(_, node)| node).filter(|node| !state.fulfils(*node, run)));
    let members = earlier().fold(demand.members, |sum, other| sum.saturating_add(other.startable()));
    gang::choose(state, nodes, &Demand { members, ..demand }, &without).is_some()
}

/// Whether [`can_start_in`] can hold for any run that demands at least `min`. `first` is a run that requires the same
/// labels as all of them.
pub(crate) fn may_start_in(
    input: &PlanInput<'_>,
    pool: PoolId,
    min: &Demand,
    first: RunId,
    pools: PoolsView<'_>,
) -> bool {
    let state = input.state;
    let Some(nodes) = pools.nodes.pool(pool).filter(|_| !pools.queues.contains_key(&pool)) else {
        return false;
    };
    if min.require == 0 || !state.machines().has_pool(pool) {
        return nodes.last_host(&min.need, min.members.into(), input.silent).is_some();
    }
    let mut hosts = gang::hosts(nodes, &min.need, input.silent);
    hosts.retain(|(node, _)| state.fulfils(*node, first));
    gang::members_that_fit(&hosts) >= min.members
}
