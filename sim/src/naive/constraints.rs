//! Recalculates the constraints that keep a pool's runs from using free capacity: run quotas, and the CPUs and memory
//! that must stay free for GPUs.

use super::capacity::{NodeCounts, count_fitting};
use super::demand::NaiveDemand;
use super::gpus::is_mixed;
use super::run_quota::{NaiveRunQuota, find_part};
use super::run_rules::{find_share_of_gpu, find_spare, is_oversized_fraction, is_without_gpus};
use std::collections::BTreeMap;
use tidegate_scheduler::State;
use tidegate_scheduler::ids::{NodeId, PoolId, RunId};
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::run_quota::QuotaUnit;
use tidegate_scheduler::state::pools::Pool;

/// Returns whether a run quota, or the resources that must stay free for GPUs, may keep a run of pool `id` from using
/// free capacity.
pub(crate) fn is_constrained(state: &State, id: PoolId) -> bool {
    state.pool(id).is_some_and(|pool| state.run_quota().covers(&pool.settings))
        || find_share_of_gpu(state, id).is_some()
}

pub(crate) struct NaiveConstraints<'a> {
    state: &'a State,
    pool: &'a Pool,
    pub(crate) quota: NaiveRunQuota<'a>,
    share_of_gpu: Option<(u32, u64)>,
    /// Whether some quota distinguishes the pool's machines by their GPU model.
    has_models: bool,
    /// The ready nodes, or none if the pool is not constrained.
    nodes: Vec<NodeId>,
}

impl<'a> NaiveConstraints<'a> {
    pub(crate) fn new(
        state: &'a State,
        id: PoolId,
        pool: &'a Pool,
        all: &NaiveRunQuota<'a>,
    ) -> NaiveConstraints<'a> {
        let quota = NaiveRunQuota { meters: all.list_meters(pool).cloned().collect() };
        let names_model =
            quota.meters.iter().any(|meter| matches!(meter.scope.unit, QuotaUnit::GpusOfModel(_)));
        let share_of_gpu = find_share_of_gpu(state, id);
        let mut nodes = Vec::new();
        if share_of_gpu.is_some() || !quota.meters.is_empty() {
            nodes.extend(
                state.nodes().filter(|(_, node)| node.pool == id && node.is_ready()).map(|(node, _)| node),
            );
        }
        let has_models = names_model && state.machines().has_pool(id);
        NaiveConstraints { state, pool, quota, share_of_gpu, has_models, nodes }
    }

    pub(crate) fn has_owners(&self) -> bool {
        self.quota.meters.iter().any(|meter| meter.has_owners())
    }

    /// Returns whether quota names a GPU model, and a node has several.
    pub(crate) fn has_mixed_models(&self) -> bool {
        self.has_models && self.nodes.iter().any(|node| is_mixed(self.state, *node))
    }

    /// Returns whether the quota that a need takes depends on the node.
    pub(crate) fn depends_on_node(&self, need: Need) -> bool {
        !self.quota.meters.is_empty()
            && (self.has_models || (need == Need::WholeNode && self.pool.is_unequal()))
    }

    /// Lists the ready nodes that are large enough for a need.
    pub(crate) fn list_suitable(&self, need: Need) -> impl Iterator<Item = NodeId> {
        let fits = move |node: &NodeId| {
            self.state.node(*node).is_some_and(|node| count_fitting(node.capacity(self.pool), &need) > 0)
        };
        self.nodes.iter().copied().filter(fits)
    }

    /// Returns whether quota forbids `run` on all nodes.
    pub(crate) fn is_limited(&self, run: RunId, demand: &NaiveDemand) -> bool {
        if self.quota.forbids(self.state, run, self.pool) {
            return true;
        }
        let mut kinds = BTreeMap::new();
        for node in self.list_suitable(demand.need).filter(|_| self.depends_on_node(demand.need)) {
            let part = find_part(self.state, self.pool, demand.need, Some(node));
            let models: Vec<_> = self.state.gpu_records(node).iter().map(|record| &record.model).collect();
            let label = self.state.machines().node(node).map(|machine| &machine.labels);
            let kind = (self.state.node(node).map(|node| node.size), label, models);
            kinds.insert(kind, self.quota.count_members_allowed(run, self.pool, part));
        }
        kinds.into_values().reduce(u64::saturating_add).is_some_and(|allowed| allowed < demand.members.into())
    }

    /// Returns whether `run` may start one element on each of `nodes`. A node may be listed several times.
    pub(crate) fn admits(&self, run: RunId, need: Need, nodes: &[NodeId]) -> bool {
        let count = |node: &NodeId| nodes.iter().filter(|other| *other == node).count() as u32;
        let parts: Vec<_> =
            nodes.iter().map(|node| find_part(self.state, self.pool, need, Some(*node))).collect();
        nodes.iter().all(|node| count(node) <= self.count_spare_fits(Some(*node), need))
            && (nodes.is_empty() || self.quota.find_obstacle(run, self.pool, &parts).is_none())
    }

    /// Returns how many elements with `need` fit in the CPUs and memory of node `id` that are not kept for its GPUs.
    /// `None` stands for a new node. Returns `u32::MAX` if this constraint does not apply.
    pub(crate) fn count_spare_fits(&self, id: Option<NodeId>, need: Need) -> u32 {
        let size = id
            .and_then(|id| self.state.node(id))
            .map_or(self.pool.capacity(), |node| node.capacity(self.pool));
        let part = need.on(size);
        let applies = |share: &(u32, u64)| is_without_gpus(&need) || is_oversized_fraction(&part, *share);
        let Some(share) = self.share_of_gpu.filter(|share| applies(share) && size.gpu_milli > 0) else {
            return u32::MAX;
        };
        let (mut spare, mut fractions) = (find_spare(size, share), Resources::default());
        let mut take = |held: Resources| {
            spare.vcpu = spare.vcpu.saturating_sub(held.vcpu);
            spare.memory_mib = spare.memory_mib.saturating_sub(held.memory_mib);
        };
        for (_, attempt) in self.state.attempts().filter(|(_, attempt)| Some(attempt.node) == id) {
            if attempt.resources.gpu_milli == 0 {
                take(attempt.resources);
            } else if is_oversized_fraction(&attempt.resources, share) {
                fractions = fractions.plus(&attempt.resources);
            }
        }
        // Fractions have the share of the GPUs that they add up to, and take the rest from the spare capacity.
        let find_excess =
            |sum: Resources| find_spare(&Resources { gpu_milli: sum.gpu_milli + 999, ..sum }, share);
        if part.gpu_milli == 0 {
            take(find_excess(fractions));
            return count_fitting(&spare, &need);
        }
        let fits = |_: &u32| {
            fractions = fractions.plus(&part);
            fractions == part || spare.fits(&find_excess(fractions))
        };
        (0..size.gpu_milli / part.gpu_milli).take_while(fits).count() as u32
    }

    /// Caps the count of each node in `places` at what fits beside the resources that are kept for its GPUs.
    pub(crate) fn limit_to_spare(&self, need: Need, mut places: NodeCounts) -> NodeCounts {
        places.retain(|node, count| {
            *count = self.count_spare_fits(Some(*node), need).min(*count);
            *count > 0
        });
        places
    }

    /// Returns whether the quotas on GPU models let the gang `run` take enough of `places` for all its members.
    pub(crate) fn allows_enough(&self, run: RunId, demand: &NaiveDemand, places: &NodeCounts) -> bool {
        if !self.depends_on_node(demand.need) {
            return true;
        }
        let mut taken = Vec::new();
        for (node, count) in places {
            for _ in 0..demand.members.min(*count) {
                taken.push(*node);
                if !self.admits(run, demand.need, &taken) {
                    taken.pop();
                }
            }
        }
        taken.len() >= demand.members as usize
    }
}
