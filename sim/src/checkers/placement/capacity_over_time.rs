//! Computes by brute force what fits on the nodes of a pool at any future time. It shares no code with the planner.

use crate::naive::demand::NaiveDemand;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::State;
use tidegate_scheduler::command::Place;
use tidegate_scheduler::gpus::Devices;
use tidegate_scheduler::ids::{NodeId, PoolId};
use tidegate_scheduler::policy::Topology;
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::state::runs::Attempt;
use tidegate_scheduler::time::Millis;

/// The resources that an attempt holds on its node, and the time until which it holds them.
#[derive(Clone, Copy, Debug)]
struct TimedAllocation {
    resources: Resources,
    devices: Devices,
    until: Millis,
}

/// The free resources of a node at one time.
#[derive(Debug)]
pub(super) struct FreeResources {
    pub(super) vcpu: u32,
    pub(super) memory_mib: u64,
    /// The free thousandths of each GPU.
    pub(super) gpus: Vec<u32>,
    is_empty: bool,
}

impl FreeResources {
    /// Returns how many elements with `need` fit into these resources together.
    pub(super) fn count_fitting(&self, need: &Need) -> u64 {
        let Need::Part(part) = need else { return self.is_empty.into() };
        let divide = |free: u64, each: u64| free.checked_div(each).unwrap_or(u32::MAX.into());
        let by_gpus = match part.gpu_milli {
            0 => u32::MAX,
            milli @ 1..1000 => self.gpus.iter().map(|free| free / milli).sum(),
            milli => self.gpus.iter().filter(|free| **free == 1000).count() as u32 / (milli / 1000),
        };
        divide(self.vcpu.into(), part.vcpu.into())
            .min(divide(self.memory_mib, part.memory_mib))
            .min(by_gpus.into())
    }
}

#[derive(Clone, Debug)]
pub(super) struct NodeOverTime<'a> {
    size: Resources,
    domain: &'a str,
    allocations: Vec<TimedAllocation>,
}

impl NodeOverTime<'_> {
    /// Returns the resources that are free at `time` if nothing else starts.
    pub(super) fn free_at(&self, time: Millis) -> FreeResources {
        let Resources { vcpu, memory_mib, gpu_milli } = self.size;
        let gpus = vec![1000; gpu_milli as usize / 1000];
        let mut free = FreeResources { vcpu, memory_mib, gpus, is_empty: true };
        for TimedAllocation { resources, devices, .. } in
            self.allocations.iter().filter(|held| held.until > time)
        {
            free.is_empty = false;
            free.vcpu = free.vcpu.saturating_sub(resources.vcpu);
            free.memory_mib = free.memory_mib.saturating_sub(resources.memory_mib);
            for device in devices.iter() {
                if let Some(gpu) = free.gpus.get_mut(device) {
                    *gpu = gpu.saturating_sub(resources.gpu_milli.min(1000));
                }
            }
        }
        free
    }
}

/// The future capacity of a pool's nodes that are ready and not silent.
#[derive(Clone, Debug)]
pub(super) struct CapacityOverTime<'a> {
    nodes: BTreeMap<NodeId, NodeOverTime<'a>>,
}

impl<'a> CapacityOverTime<'a> {
    /// Builds the capacity of `pool`, assuming that each attempt holds its resources until its expected end.
    pub(super) fn of(state: &'a State, pool: PoolId, silent: &BTreeSet<NodeId>) -> CapacityOverTime<'a> {
        CapacityOverTime::with_ends(state, pool, silent, |attempt| attempt.until)
    }

    /// Builds the capacity of `pool`, assuming that each attempt holds its resources until the time that `end` returns.
    pub(super) fn with_ends(
        state: &'a State,
        pool: PoolId,
        silent: &BTreeSet<NodeId>,
        end: impl Fn(&Attempt) -> Millis,
    ) -> CapacityOverTime<'a> {
        let allocate = |attempt: &Attempt| TimedAllocation {
            resources: attempt.resources,
            devices: attempt.devices,
            until: end(attempt),
        };
        let usable =
            state.nodes().filter(|(id, node)| node.pool == pool && node.is_ready() && !silent.contains(id));
        let nodes = usable.filter_map(|(id, node)| {
            let allocations =
                node.attempts.iter().filter_map(|fence| state.attempt(*fence)).map(allocate).collect();
            Some((
                id,
                NodeOverTime { size: *node.capacity(state.pool(pool)?), domain: &node.domain, allocations },
            ))
        });
        CapacityOverTime { nodes: nodes.collect() }
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = (NodeId, &NodeOverTime<'a>)> {
        self.nodes.iter().map(|(id, node)| (*id, node))
    }

    /// Adds an element that starts now at `place`, and holds `need` until `until`.
    pub(super) fn add(&mut self, place: Place, need: &Need, until: Millis) {
        if let Some(node) = self.nodes.get_mut(&place.node) {
            node.allocations.push(TimedAllocation {
                resources: need.on(&node.size),
                devices: place.devices,
                until,
            });
        }
    }

    /// Returns whether all members of `demand` fit at `time`.
    pub(super) fn fits_at(&self, demand: &NaiveDemand, time: Millis) -> bool {
        let mut by_domain: BTreeMap<&str, u64> = BTreeMap::new();
        for node in self.nodes.values() {
            let domain = if demand.topology == Topology::Required { node.domain } else { "" };
            *by_domain.entry(domain).or_default() += node.free_at(time).count_fitting(&demand.need);
        }
        by_domain.values().any(|count| *count >= demand.members.into())
    }

    /// Finds the first time from `now` on at which all members of `demand` fit. Returns `None` if no such time is
    /// known.
    pub(super) fn find_earliest_start(&self, demand: &NaiveDemand, now: Millis) -> Option<Millis> {
        let ends = self.nodes.values().flat_map(|node| &node.allocations).map(|held| held.until);
        let times: BTreeSet<Millis> =
            ends.filter(|end| now < *end && *end < Millis::NEVER).chain([now]).collect();
        times.into_iter().find(|time| self.fits_at(demand, *time))
    }
}
