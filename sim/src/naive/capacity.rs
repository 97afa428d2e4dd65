//! Free capacity of the nodes of a pool, recalculated from the attempts on them.

use super::demand::NaiveDemand;
use super::quota::over_quota;
use super::reservations::NodeAvailability;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::State;
use tidegate_scheduler::gpus::Devices;
use tidegate_scheduler::ids::{Fence, NodeId, PoolId};
use tidegate_scheduler::policy::Topology;
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::state::nodes::Node;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::time::Millis;

/// Free capacity of a node.
#[derive(Clone, Debug)]
pub(crate) struct NaiveNodeCapacity<'a> {
    size: Resources,
    vcpu: u32,
    memory_mib: u64,
    /// Free thousandths of each GPU.
    gpus: Vec<u32>,
    /// Since when the node has been idle, if it is.
    idle: Option<Millis>,
    free_at: Millis,
    domain: &'a str,
}

impl<'a> NaiveNodeCapacity<'a> {
    fn of(
        state: &'a State,
        node: &'a Node,
        size: &Resources,
        gone: &BTreeSet<Fence>,
    ) -> NaiveNodeCapacity<'a> {
        let left = || node.attempts.iter().filter(|fence| !gone.contains(fence));
        let mut free = NaiveNodeCapacity {
            size: *size,
            vcpu: size.vcpu,
            memory_mib: size.memory_mib,
            gpus: vec![1000; size.gpu_milli as usize / 1000],
            idle: left().next().is_none().then_some(node.since),
            free_at: Millis::default(),
            domain: &node.domain,
        };
        for attempt in left().filter_map(|fence| state.attempt(*fence)) {
            free.take(&attempt.resources, attempt.devices, attempt.until);
        }
        free
    }

    /// Takes at most what is free; returns whether that was enough.
    fn take(&mut self, takes: &Resources, devices: Devices, until: Millis) -> bool {
        let each = if takes.gpu_milli < 1000 { takes.gpu_milli } else { 1000 };
        let devices: Vec<usize> = devices.iter().collect();
        let mut right = takes.vcpu <= self.vcpu && takes.memory_mib <= self.memory_mib;
        right &= devices.len() as u32 * each == takes.gpu_milli;
        for at in devices {
            match self.gpus.get_mut(at).filter(|free| **free >= each) {
                Some(free) => *free -= each,
                None => right = false,
            }
        }
        self.vcpu = self.vcpu.saturating_sub(takes.vcpu);
        self.memory_mib = self.memory_mib.saturating_sub(takes.memory_mib);
        self.idle = None;
        self.free_at = self.free_at.max(until);
        right
    }

    /// How many elements with this need fit.
    fn times(&self, need: &Need) -> u32 {
        let part = match need {
            Need::WholeNode => return u32::from(self.idle.is_some()),
            Need::Part(part) => part,
        };
        let times = |have: u64, each: u64| have.checked_div(each).unwrap_or(u64::MAX);
        let by_gpu = match part.gpu_milli {
            0 => u64::MAX,
            milli @ 1..1000 => self.gpus.iter().map(|free| u64::from(free / milli)).sum(),
            milli => self.gpus.iter().filter(|free| **free == 1000).count() as u64 / u64::from(milli / 1000),
        };
        let min = times(self.vcpu.into(), part.vcpu.into())
            .min(times(self.memory_mib, part.memory_mib))
            .min(by_gpu);
        u32::try_from(min).unwrap_or(u32::MAX)
    }
}

/// How many elements with this need fit on an empty node of this size; at least 1.
pub(crate) fn hosted(size: &Resources, need: &Need) -> u32 {
    count_fitting(size, need).max(1)
}

/// How many elements with this need fit on an empty node of this size.
pub(crate) fn count_fitting(size: &Resources, need: &Need) -> u32 {
    let empty = NaiveNodeCapacity {
        size: *size,
        vcpu: size.vcpu,
        memory_mib: size.memory_mib,
        gpus: vec![1000; size.gpu_milli as usize / 1000],
        idle: Some(Millis::default()),
        free_at: Millis::default(),
        domain: "",
    };
    empty.times(need)
}

/// The nodes of a pool on which runs may start.
#[derive(Clone, Debug)]
pub(crate) struct NaivePoolCapacity<'a> {
    size: Resources,
    is_unequal: bool,
    nodes: BTreeMap<NodeId, NaiveNodeCapacity<'a>>,
}

impl<'a> NaivePoolCapacity<'a> {
    pub(crate) fn of(state: &'a State, pool: PoolId, silent: &BTreeSet<NodeId>) -> NaivePoolCapacity<'a> {
        NaivePoolCapacity::without(state, pool, silent, &BTreeSet::new())
    }

    /// As if these attempts had ended.
    pub(crate) fn without(
        state: &'a State,
        pool: PoolId,
        silent: &BTreeSet<NodeId>,
        gone: &BTreeSet<Fence>,
    ) -> NaivePoolCapacity<'a> {
        let size = state.pool(pool).map(|pool| pool.settings.size.capacity).unwrap_or_default();
        let usable =
            state.nodes().filter(|(id, node)| node.pool == pool && node.is_ready() && !silent.contains(id));
        NaivePoolCapacity {
            size,
            is_unequal: state.pool(pool).is_some_and(Pool::is_unequal),
            nodes: usable
                .map(|(id, node)| (id, NaiveNodeCapacity::of(state, node, &node.size.unwrap_or(size), gone)))
                .collect(),
        }
    }

    /// How many elements with this need fit on an empty node.
    pub(crate) fn hosted(&self, need: &Need) -> u32 {
        hosted(&self.size, need)
    }

    /// How many elements with this need fit on this node when it is empty; `None` stands for a new one.
    pub(crate) fn capacity_for(&self, node: Option<NodeId>, need: &Need) -> u32 {
        let own = node.and_then(|node| self.nodes.get(&node)).filter(|_| self.is_unequal);
        own.map_or(self.hosted(need), |node| count_fitting(&node.size, need))
    }

    /// Whether an element without GPUs goes to a machine although one with fewer GPUs has room for it.
    pub(crate) fn wastes_gpus(&self, chosen: NodeId, need: &Need, barred: &BTreeSet<NodeId>) -> bool {
        let gpus = self.nodes.get(&chosen).map_or(0, |node| node.gpus.len());
        let mut open = self.nodes.iter().filter(|(id, node)| !barred.contains(id) && node.times(need) > 0);
        need.on(&Resources::default()).gpu_milli == 0 && open.any(|(_, node)| node.gpus.len() < gpus)
    }

    /// How many elements with this need fit in each domain.
    pub(crate) fn by_domain(&self, need: &Need, barred: &BTreeSet<NodeId>) -> BTreeMap<&'a str, u64> {
        let mut domains: BTreeMap<&str, u64> = BTreeMap::new();
        for (_, node) in self.nodes.iter().filter(|(id, _)| !barred.contains(id)) {
            *domains.entry(node.domain).or_default() += u64::from(node.times(need));
        }
        domains
    }

    /// Whether there is free capacity for what a run asks for.
    pub(crate) fn have(&self, demand: &NaiveDemand, barred: &BTreeSet<NodeId>) -> bool {
        if demand.members == 1 {
            let mut open = self.nodes.iter().filter(|(id, _)| !barred.contains(id));
            return open.any(|(_, node)| node.times(&demand.need) > 0);
        }
        let domains = self.by_domain(&demand.need, barred);
        let enough = |elements: u64| elements >= demand.members.into();
        match demand.topology {
            Topology::Any | Topology::Preferred => enough(domains.values().sum()),
            Topology::Required => domains.values().any(|elements| enough(*elements)),
        }
    }

    /// The fullest node on which an element fits; for a whole node, the smallest or the one that became idle
    /// last. `None` for pools with GPUs, where several rules decide.
    pub(crate) fn best(&self, need: &Need, barred: &BTreeSet<NodeId>) -> Option<NodeId> {
        let open = self.nodes.iter().filter(|(id, node)| !barred.contains(id) && node.times(need) > 0);
        match need {
            Need::WholeNode if self.is_unequal => open
                .map(|(id, node)| (node.gpus.len(), node.vcpu, node.memory_mib, *id))
                .min()
                .map(|(.., node)| node),
            Need::WholeNode => {
                open.filter_map(|(id, node)| Some((node.idle?, *id))).max().map(|(_, node)| node)
            }
            Need::Part(_) if self.size.gpu_milli > 0 => None,
            Need::Part(_) => open.map(|(id, node)| (node.vcpu, *id)).min().map(|(_, node)| node),
        }
    }

    pub(crate) fn domain(&self, node: NodeId) -> &'a str {
        self.nodes.get(&node).map_or("", |node| node.domain)
    }

    /// Places an element on a node; returns whether it fits.
    pub(crate) fn take(&mut self, node: NodeId, need: &Need, devices: Devices, until: Millis) -> bool {
        self.nodes
            .get_mut(&node)
            .is_some_and(|node| node.times(need) > 0 && node.take(&need.on(&node.size), devices, until))
    }

    /// When each node should be free, the earliest first; without known ends, the emptiest first. A node that
    /// is late is expected to need as long again as it is late.
    pub(crate) fn availability(&self, now: Millis) -> Vec<NodeAvailability> {
        let mut nodes: Vec<(&NodeId, &NaiveNodeCapacity<'_>)> = self.nodes.iter().collect();
        nodes.sort_by_key(|(id, node)| (node.free_at, Reverse((node.vcpu, node.memory_mib)), **id));
        let free_at = |node: &NaiveNodeCapacity<'_>| match node.free_at {
            Millis(0) => now,
            late if late <= now => now.after(now.since(late)),
            free_at => free_at,
        };
        let mut nodes: Vec<NodeAvailability> =
            nodes.into_iter().map(|(id, node)| (free_at(node), Some(*id))).collect();
        nodes.sort_by_key(|(free_at, _)| *free_at);
        nodes
    }

    /// Nodes beyond the maximum size of the pool: those that should be free first.
    pub(crate) fn surplus(&self, surplus: usize) -> BTreeSet<NodeId> {
        let mut nodes: Vec<(&NodeId, &NaiveNodeCapacity<'_>)> = self.nodes.iter().collect();
        nodes.sort_by_key(|(id, node)| (node.free_at, Reverse((node.vcpu, node.memory_mib)), **id));
        nodes.into_iter().map(|(id, _)| *id).take(surplus).collect()
    }
}

/// The nodes on which runs may start: neither silent nodes, nor those beyond the pool's maximum or a quota.
pub(crate) fn open<'a>(
    state: &'a State,
    id: PoolId,
    pool: &Pool,
    silent: &BTreeSet<NodeId>,
) -> NaivePoolCapacity<'a> {
    let serving =
        state.nodes().filter(|(_, node)| node.pool == id && (node.is_ready() || node.is_coming())).count();
    let surplus = (serving as u32).saturating_sub(pool.settings.max_instances);
    let all = NaivePoolCapacity::of(state, id, &BTreeSet::new());
    let out = &(&all.surplus(surplus as usize) | silent) | &over_quota(state);
    NaivePoolCapacity::of(state, id, &out)
}
