//! Free capacity of the nodes of a pool, recalculated from the attempts on them.

use super::demand::NaiveDemand;
use super::gpus::count_gpus_of_same_model;
use super::node::{NaiveFree, NaiveNode};
use super::quota::over_quota;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::State;
use tidegate_scheduler::command::Place;
use tidegate_scheduler::ids::{NodeId, PoolId};
use tidegate_scheduler::policy::Topology;
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::sorting::CompactSort;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::quota::Now;

/// Returns how many elements with `need` fit on an empty node of `size`, but at least 1.
pub(crate) fn hosted(size: &Resources, need: &Need) -> u32 {
    count_fitting(size, need).max(1)
}

/// Returns how many elements with `need` fit on an empty node of `size`.
pub(crate) fn count_fitting(size: &Resources, need: &Need) -> u32 {
    NaiveFree::from_size(size).count_fitting(need)
}

/// The number of elements that fit on each node.
pub(crate) type NodeCounts = BTreeMap<NodeId, u32>;

/// The nodes of a pool on which runs may start.
#[derive(Clone, Debug)]
pub(crate) struct NaivePoolCapacity<'a> {
    size: Resources,
    is_unequal: bool,
    /// Whether agents report single GPUs, which makes some nodes better than others.
    has_gpu_records: bool,
    pub(super) nodes: BTreeMap<NodeId, NaiveNode<'a>>,
}

impl<'a> NaivePoolCapacity<'a> {
    pub(crate) fn of(state: &'a State, pool: PoolId, silent: &BTreeSet<NodeId>) -> NaivePoolCapacity<'a> {
        let size = state.pool(pool).map(|pool| pool.settings.size.capacity).unwrap_or_default();
        let usable =
            state.nodes().filter(|(id, node)| node.pool == pool && node.is_ready() && !silent.contains(id));
        NaivePoolCapacity {
            size,
            is_unequal: state.pool(pool).is_some_and(Pool::is_unequal),
            has_gpu_records: state
                .nodes()
                .any(|(id, node)| node.pool == pool && !state.gpu_records(id).is_empty()),
            nodes: usable
                .map(|(id, node)| (id, NaiveNode::new(state, node, node.size.unwrap_or(size))))
                .collect(),
        }
    }

    /// Returns how many elements with `need` fit on an empty node of the pool's size, but at least 1.
    pub(crate) fn hosted(&self, need: &Need) -> u32 {
        hosted(&self.size, need)
    }

    /// Lists the resources that are free on each node now, ignoring reservations.
    pub(crate) fn list_free(&self) -> Vec<(NodeId, NaiveFree)> {
        self.nodes.iter().map(|(id, node)| (*id, node.free.clone())).collect()
    }

    /// Returns how many elements with `need` fit on each node that is not in `barred`, ignoring reservations.
    pub(crate) fn count_free(&self, need: &Need, barred: &BTreeSet<NodeId>) -> NodeCounts {
        let open = self.nodes.iter().filter(|(id, _)| !barred.contains(id));
        open.map(|(id, node)| (*id, node.free.count_fitting(need))).collect()
    }

    /// Returns `true` if an element without GPUs goes to the machine `chosen` although a machine in `open` has fewer
    /// GPUs.
    pub(crate) fn wastes_gpus(&self, chosen: NodeId, need: &Need, open: &NodeCounts) -> bool {
        let count_gpus = |node: &NodeId| self.nodes.get(node).map_or(0, |node| node.free.gpus.len());
        need.on(&Resources::default()).gpu_milli == 0
            && open.keys().any(|node| count_gpus(node) < count_gpus(&chosen))
    }

    /// Returns how many elements with `need` fit in each domain, on the nodes that are not in `barred`.
    pub(crate) fn by_domain(&self, need: &Need, barred: &BTreeSet<NodeId>) -> BTreeMap<&'a str, u64> {
        self.sum_by_domain(&self.count_free(need, barred))
    }

    pub(crate) fn sum_by_domain(&self, counts: &NodeCounts) -> BTreeMap<&'a str, u64> {
        let mut domains: BTreeMap<&str, u64> = BTreeMap::new();
        for (node, count) in counts {
            *domains.entry(self.domain(*node)).or_default() += u64::from(*count);
        }
        domains
    }

    /// Returns `true` if the nodes that are not in `barred` have enough free capacity for `demand`.
    pub(crate) fn have(&self, demand: &NaiveDemand, barred: &BTreeSet<NodeId>) -> bool {
        self.is_enough(demand, &self.count_free(&demand.need, barred))
    }

    /// Returns whether the places in `counts` hold all members of `demand`, as near together as the run requires.
    pub(crate) fn is_enough(&self, demand: &NaiveDemand, counts: &NodeCounts) -> bool {
        let domains = self.sum_by_domain(counts);
        let enough = |elements: u64| elements >= demand.members.into();
        match demand.topology {
            Topology::Any | Topology::Preferred => enough(domains.values().sum()),
            Topology::Required => domains.values().any(|elements| enough(*elements)),
        }
    }

    /// Returns the node in `open` that an element with `need` should get, which is the fullest one. For a whole node,
    /// it is the smallest one or the one that became idle last, and of equal ones that with the most plentiful GPU model.
    /// Returns `None` for pools with GPUs, where several rules decide.
    pub(crate) fn best(&self, state: &State, need: &Need, open: &NodeCounts) -> Option<NodeId> {
        let open = self.nodes.iter().filter(|(id, _)| open.contains_key(id));
        let count_alike = |node: &NodeId| count_gpus_of_same_model(state, *node);
        match need {
            Need::WholeNode if self.has_gpu_records => None,
            Need::WholeNode if self.is_unequal => open
                .map(|(id, node)| {
                    (
                        node.free.gpus.len(),
                        node.free.vcpu,
                        node.free.memory_mib,
                        Reverse(count_alike(id)),
                        *id,
                    )
                })
                .min()
                .map(|(.., node)| node),
            Need::WholeNode => {
                open.map(|(id, node)| (count_alike(id), node.since, *id)).max().map(|(.., node)| node)
            }
            Need::Part(_) if self.size.gpu_milli > 0 => None,
            Need::Part(_) => open.map(|(id, node)| (node.free.vcpu, *id)).min().map(|(_, node)| node),
        }
    }

    pub(crate) fn domain(&self, node: NodeId) -> &'a str {
        self.nodes.get(&node).map_or("", |node| node.domain)
    }

    /// Places an element, if its node is one of the pool's.
    pub(crate) fn take(&mut self, place: &Place, need: &Need) {
        if let Some(node) = self.nodes.get_mut(&place.node) {
            node.free.subtract(&need.on(&node.size), place.devices);
        }
    }

    /// Returns the `surplus` nodes that count as beyond the pool's maximum size, which are those that should be free
    /// first.
    pub(crate) fn surplus(&self, surplus: usize) -> BTreeSet<NodeId> {
        let mut nodes: Vec<(&NodeId, &NaiveNode<'_>)> = self.nodes.iter().collect();
        nodes.compact_sort_by_key(|(id, node)| {
            (node.last_end, Reverse((node.free.vcpu, node.free.memory_mib)), **id)
        });
        nodes.into_iter().map(|(id, _)| *id).take(surplus).collect()
    }
}

/// Returns the capacity of the nodes of `pool` on which runs may start. This excludes silent nodes, and nodes beyond
/// the pool's maximum or a quota.
pub(crate) fn open<'a>(
    state: &'a State,
    id: PoolId,
    pool: &Pool,
    silent: &BTreeSet<NodeId>,
    now: Now,
) -> NaivePoolCapacity<'a> {
    let serving =
        state.nodes().filter(|(_, node)| node.pool == id && (node.is_ready() || node.is_coming())).count();
    let surplus = (serving as u32).saturating_sub(pool.settings.max_instances);
    let all = NaivePoolCapacity::of(state, id, &BTreeSet::new());
    let out = &(&all.surplus(surplus as usize) | silent) | &over_quota(state, now);
    NaivePoolCapacity::of(state, id, &out)
}
