//! Finds the zones that the VMs of a pool are in, in order to spread the next ones or to keep them together.
//!
//! A cloud takes low-priority VMs back zone by zone, so spreading them limits what one event costs. A gang stops if any
//! member does, and its traffic between zones is slow and billed, so its VMs stay together.

use super::calls::{ListedVm, VmState};
use super::reconciler::{EVICTED, Reconciler, RentingPool};
use crate::ids::{NodeId, PoolId};
use crate::resources::Tier;
use crate::state::State;
use crate::state::nodes::{Node, NodePhase};
use std::collections::{BTreeMap, BTreeSet};

type VmsByNode = BTreeMap<NodeId, Vec<ListedVm>>;

/// The zones of the low-priority pools that wait for a VM.
#[derive(Debug, Default)]
pub(super) struct ZoneSpread {
    /// The number of VMs and requests in each zone of each pool.
    vms: BTreeMap<PoolId, BTreeMap<String, i64>>,
    with_gang: BTreeSet<PoolId>,
}

impl ZoneSpread {
    pub(super) fn add(&mut self, pool: PoolId, zone: &str) {
        if let Some(zones) = self.vms.get_mut(&pool) {
            *zones.entry(zone.to_owned()).or_default() += 1;
        }
    }

    /// Returns a number that is lowest for the zone in which the next VM of `pool` should be.
    pub(super) fn rank(&self, pool: PoolId, zone: &str) -> i64 {
        let vms = self.vms.get(&pool).and_then(|zones| zones.get(zone)).copied().unwrap_or(0);
        if self.with_gang.contains(&pool) { -vms } else { vms }
    }
}

fn has_joined(node: &Node) -> bool {
    node.is_up() && node.phase != EVICTED
}

impl Reconciler {
    /// Returns the zone of the VM of the node `id`, or of the request for it, unless the node has failed.
    fn find_zone<'a>(&'a self, id: NodeId, vms: &'a VmsByNode) -> Option<&'a String> {
        let rental = self.nodes.get(&id);
        if rental.is_some_and(|rental| rental.failure.is_some()) {
            return None;
        }
        let live = vms.get(&id).into_iter().flatten().find(|vm| vm.state == VmState::Live);
        let sent =
            rental.filter(|rental| live.is_some() || rental.is_in_flight || rental.failing_since.is_some());
        let requested = sent.and_then(|rental| rental.request.as_ref()).map(|((_, _, zone), _)| zone);
        live.map(|vm| &vm.zone).into_iter().chain(requested).find(|zone| !zone.is_empty())
    }

    /// Returns the zone of each pool that must stay in one zone. The zone is that of a node that has joined, or else
    /// that of the oldest node.
    pub(super) fn find_home_zones(
        &self,
        state: &State,
        pools: &BTreeMap<PoolId, RentingPool>,
        vms: &VmsByNode,
    ) -> BTreeMap<PoolId, String> {
        let mut homes = BTreeMap::new();
        for stays in [has_joined as fn(&Node) -> bool, Node::is_coming] {
            for (id, node) in state.nodes().filter(|(_, node)| stays(node)) {
                if pools.get(&node.pool).is_some_and(|pool| pool.is_one_zone)
                    && let Some(zone) = self.find_zone(id, vms)
                {
                    homes.entry(node.pool).or_insert_with(|| zone.clone());
                }
            }
        }
        homes
    }

    pub(super) fn find_spread(
        &self,
        state: &State,
        pools: &BTreeMap<PoolId, RentingPool>,
        vms: &VmsByNode,
    ) -> ZoneSpread {
        let has_choice = |id: PoolId| {
            pools.get(&id).is_some_and(|pool| pool.zones.len() > 1 && !pool.is_one_zone)
                && state.pool(id).is_some_and(|pool| pool.settings.tier == Tier::LowPriority)
        };
        let is_unsent = |id: &NodeId, node: &Node| {
            node.phase == NodePhase::Requested
                && !self.nodes.get(id).is_some_and(|rental| rental.is_in_flight)
        };
        let waiting = state.nodes().filter(|(id, node)| is_unsent(id, node) && has_choice(node.pool));
        let mut spread = ZoneSpread {
            vms: waiting.map(|(_, node)| (node.pool, BTreeMap::new())).collect(),
            with_gang: BTreeSet::new(),
        };
        if spread.vms.is_empty() {
            return spread;
        }

        for (id, node) in state.nodes().filter(|(_, node)| has_joined(node) || node.is_coming()) {
            if let Some(zone) = self.find_zone(id, vms) {
                spread.add(node.pool, zone);
            }
        }
        let gangs = state.runs().iter().filter(|(_, run)| run.ended.is_none() && run.members() > 1);
        spread.with_gang = gangs.map(|(_, run)| run.pool).collect();
        spread
    }
}
