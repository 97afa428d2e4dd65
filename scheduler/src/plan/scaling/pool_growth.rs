//! Computes how many more nodes each pool can get, and how many of them are available to runs from other pools.

use super::node_count::{elements_per_node, nodes_for_singles};
use crate::demand::Demand;
use crate::ids::{PoolId, RunId};
use crate::index::{Index, NeedCounts, Nodes, PoolNodes, Queue};
use crate::plan::pass::PlanInput;
use crate::state::pools::Pool;
use std::collections::BTreeMap;

/// The number of further nodes that each pool can get, computed lazily the first time that a pool is queried.
pub(crate) struct Growth<'a> {
    input: &'a PlanInput<'a>,
    limits: BTreeMap<PoolId, GrowthLimit>,
    /// The moves that this pass has decided.
    pub(crate) moved: Vec<(RunId, PoolId)>,
}

#[derive(Default)]
struct GrowthLimit {
    open: u64,
    /// The number of `open` and idle nodes that runs from other pools may still take, computed on the first such
    /// request. The pool's own decisions must not depend on this value, or they would depend on which other pools are
    /// planned.
    spare: Option<u64>,
}

impl<'a> Growth<'a> {
    pub(crate) fn of(input: &'a PlanInput<'a>) -> Growth<'a> {
        Growth { input, limits: BTreeMap::new(), moved: Vec::new() }
    }

    /// Returns the number of further nodes that `pool` could request now.
    pub(crate) fn nodes(&mut self, id: PoolId, pool: &Pool) -> u64 {
        self.limit(id, pool).open
    }

    /// Returns a mutable reference to the number of nodes of `pool` that runs moving to it may still take.
    pub(crate) fn spare(&mut self, id: PoolId, pool: &Pool, pools: PoolsView<'_>) -> &mut u64 {
        let input = self.input;
        let GrowthLimit { open, spare } = self.limit(id, pool);
        spare.get_or_insert_with(|| pools.spare(input, id, pool, *open))
    }

    fn limit(&mut self, id: PoolId, pool: &Pool) -> &mut GrowthLimit {
        let input = self.input;
        self.limits.entry(id).or_insert_with(|| {
            let state = input.state;
            if pool.deleting || state.pool_drain(id).is_some() || state.retry_at(pool) > input.now {
                return GrowthLimit::default();
            }
            let headroom = state.quota().room(&pool.account(), pool.capacity().vcpu.into(), input.moment());
            let open = headroom.min(pool.settings.max_instances.saturating_sub(pool.nodes).into());
            GrowthLimit { open: open.min(state.affordable(id, input.wall)), spare: None }
        })
    }
}

/// The queues and nodes of all pools.
#[derive(Clone, Copy)]
pub(crate) struct PoolsView<'a> {
    pub(crate) queues: &'a BTreeMap<PoolId, Queue>,
    pub(crate) nodes: &'a Nodes,
}

impl<'a> PoolsView<'a> {
    pub(crate) fn of(index: &'a Index) -> PoolsView<'a> {
        PoolsView { queues: index.queues(), nodes: index.nodes() }
    }

    /// Returns the number of nodes that `pool` has idle or could request, beyond those that its own queue needs.
    fn spare(&self, input: &PlanInput<'_>, id: PoolId, pool: &Pool, open: u64) -> u64 {
        let nodes = self.nodes.pool(id);
        let idle = nodes.into_iter().flat_map(PoolNodes::idle);
        let idle = idle.filter(|(_, node)| !input.silent.contains(node)).count() as u64;
        let coming = nodes.map_or(0, |nodes| nodes.coming().len() as u64);
        let max = u64::from(nodes.map_or(0, PoolNodes::serving)) + open;
        let needed_nodes =
            self.queues.get(&id).map_or(0, |queue| count_needed_nodes(input, pool, queue, max));
        (idle + coming + open).saturating_sub(needed_nodes).min(idle + open)
    }
}

/// Returns the number of nodes that `queue` needs, up to `max`. A gang that cannot have all of its members at once
/// needs none.
fn count_needed_nodes(input: &PlanInput<'_>, pool: &Pool, queue: &Queue, max: u64) -> u64 {
    let state = input.state;
    let limits = state.workspace_of(pool.workspace).map(|workspace| &workspace.limits);
    let running = limits.and_then(|limits| limits.max_running).unwrap_or(u32::MAX);
    let singles = queue.singles();
    let mut needed_nodes = nodes_for_singles(singles, &NeedCounts::default(), singles.elements(), pool, max);
    queue.search(|lane, demands| {
        let min @ Demand { need, members, .. } = demands.bounds.min;
        let each = u64::from(members.div_ceil(elements_per_node(pool.capacity(), &need)));
        let counts = (2..=running).contains(&members) && each <= max && needed_nodes < max;
        if counts
            && demands.is_item()
            && state.run(demands.bounds.first.run()).is_some_and(|run| run.gang_at() <= input.now)
            && let Some(shape) = lane.shape(&min)
        {
            needed_nodes = needed_nodes.saturating_add(each * (shape.waiting() / u64::from(members)));
        }
        counts
    });
    needed_nodes
}
