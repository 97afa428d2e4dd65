//! Moves a waiting run to another pool.

use crate::command::PlanCommand;
use crate::demand::Demand;
use crate::ids::{PoolId, RunId};
use crate::limits::agreed;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::placement::gang;
use crate::plan::scaling::node_count::elements_per_node;
use crate::plan::scaling::pool_growth::{Growth, PoolsView};
use crate::resources::Tier;
use crate::state::State;
use crate::state::pools::Pool;

/// The dedicated pools to which runs of this pool may move, the cheapest first. Their VMs offer at least as much.
pub(crate) fn find_dedicated_pools<'a>(state: &'a State, pool: &Pool) -> Vec<(PoolId, &'a Pool)> {
    let fits = |(id, other): &(PoolId, &Pool)| {
        other.workspace == pool.workspace
            && other.settings.tier == Tier::Dedicated
            && !other.is_unequal()
            && other.capacity().fits(pool.capacity())
            && state.may_choose_pool(*id)
    };
    let mut dedicated: Vec<_> = state.pools().filter(fits).collect();
    dedicated.sort_by_key(|(id, other)| (other.settings.size.hourly_price_micros, *id));
    dedicated
}

/// Whether a run was moved, and if not, why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MoveResult {
    Moved,
    /// No other pool can get nodes for it.
    NoPool,
    /// Some of its elements are on nodes, and a run is never split.
    PartlyPlaced,
}

/// Moves a run to the first of these pools that can get the nodes for it.
pub(crate) fn move_run(
    input: &PlanInput<'_>,
    id: RunId,
    to: &[(PoolId, &Pool)],
    pools: PoolsView<'_>,
    growth: &mut Growth<'_>,
    plan: &mut Plan,
) -> MoveResult {
    let Some(run) = input.state.run(id).filter(|run| run.elements.counts().placed == 0) else {
        return MoveResult::PartlyPlaced;
    };
    let Some((to, pool, nodes)) = find_destination(input, &run.demand(), to, pools, growth) else {
        return MoveResult::NoPool;
    };
    *growth.spare(to, pool, pools) -= nodes;
    plan.commands.push(PlanCommand::Move { run: id, pool: to });
    MoveResult::Moved
}

/// The first of these pools that can get the nodes for a demand, and how many nodes these are.
pub(crate) fn find_destination<'a>(
    input: &PlanInput<'_>,
    demand: &Demand,
    to: &[(PoolId, &'a Pool)],
    pools: PoolsView<'_>,
    growth: &mut Growth<'_>,
) -> Option<(PoolId, &'a Pool, u64)> {
    let Demand { need, members, require, .. } = *demand;
    let has_labels = |pool| require == 0 || input.state.machines().has_pool(pool);
    to.iter().filter(|(id, _)| has_labels(*id)).find_map(|(id, pool)| {
        // Of unequal machines, the idle ones may be too small.
        let capacity = || {
            pools
                .nodes
                .pool(*id)
                .map_or(0, |nodes| gang::members_that_fit(&gang::hosts(nodes, &need, input.silent)))
        };
        let fits = pool.can_hold(&need) && (!pool.is_unequal() || capacity() >= members);
        let wants = u64::from(members.div_ceil(elements_per_node(pool.capacity(), &need)));
        // Avoid a pool that has failed recently. Long after the failure it may have no runs of its own to probe it, so this
        // run does.
        let healthy = !input.state.has_failed(pool)
            || input.state.retry_at(pool).after(agreed::BOOT_RETRY_MAX) <= input.now;
        let may_choose = input.state.may_choose_pool(*id);
        let has_nodes = fits && healthy && may_choose && wants <= *growth.spare(*id, pool, pools);
        has_nodes.then_some((*id, *pool, wants))
    })
}
