//! The leader's reconcile loop: compares the nodes that it must keep or release with the VMs that the cloud
//! lists. A new leader is told of every node again.

use crate::cloud::{Cloud, CloudError};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::policy::Scarcity;
use tidegate_scheduler::state::nodes::NodePhase;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{ProviderEvent, State};
use tidegate_sim_base::Micros;

/// How long a VM must be missing from listings before it counts as gone. Longer than any listing lags.
pub const SETTLED: Micros = Micros::seconds(8);
/// Pause between two deletions of the same VM.
const DELETE_AGAIN: Micros = Micros::seconds(10);

#[derive(Debug, Default)]
pub struct ProviderLoop {
    /// True to make and keep a node, false to release it.
    orders: BTreeMap<NodeId, bool>,
    /// Since when the listings have shown no VM for a node.
    absent: BTreeMap<NodeId, Micros>,
    reported_booting: BTreeMap<NodeId, ()>,
    deleted: BTreeMap<u64, Micros>,
    /// VMs whose eviction was reported.
    reported_evicted: BTreeSet<u64>,
}

impl ProviderLoop {
    /// Keeps a node if it is `wanted`, otherwise releases it.
    pub fn order(&mut self, node: NodeId, wanted: bool) {
        self.orders.insert(node, wanted);
    }

    /// Compares orders with the listing, creates and deletes VMs, and returns each node's state changes.
    pub fn reconcile(
        &mut self,
        now: Micros,
        state: &State,
        cloud: &mut Cloud,
    ) -> Vec<(NodeId, ProviderEvent)> {
        let mut listed: BTreeMap<NodeId, Vec<u64>> = BTreeMap::new();
        for (vm, node) in cloud.list(now) {
            listed.entry(node).or_default().push(vm);
        }
        let mut events = self.evicted(now, state, cloud);
        self.orders.retain(|node, _| state.node(*node).is_some());
        // A new leader gets no order for a draining node: it keeps the node until it must release it.
        let drains = state.nodes().filter(|(_, node)| matches!(node.phase, NodePhase::Draining { .. }));
        for (id, _) in drains {
            self.orders.entry(id).or_insert(true);
        }
        for (node, wanted) in self.orders.clone() {
            let Some(entry) = state.node(node) else { continue };
            let vms = listed.remove(&node).unwrap_or_default();
            match (wanted, entry.is_coming()) {
                (false, _) => self.release(now, node, &vms, cloud, &mut events),
                (true, true) => self.keep(now, node, &vms, cloud, &mut events),
                (true, false) => {
                    vms.iter().skip(1).for_each(|vm| self.delete(now, *vm, cloud));
                    if self.is_gone(now, node, &vms) {
                        events.push((node, ProviderEvent::Gone));
                    }
                }
            }
        }
        // VMs whose nodes are forgotten. A node that this leader has not heard of yet keeps its VM.
        let orphans = listed.into_iter().filter(|(node, _)| state.has_been(*node));
        for vm in orphans.flat_map(|(_, vms)| vms) {
            self.delete(now, vm, cloud);
        }
        self.absent.retain(|node, _| state.node(*node).is_some());
        self.reported_booting.retain(|node, ()| state.node(*node).is_some());
        events
    }

    /// Nodes whose VMs will be evicted, each reported once.
    fn evicted(&mut self, now: Micros, state: &State, cloud: &Cloud) -> Vec<(NodeId, ProviderEvent)> {
        let known = |node| state.node(node).is_some_and(|node| node.is_up() || node.is_coming());
        let notices =
            cloud.notices().filter(|(vm, node, _)| known(*node) && self.reported_evicted.insert(*vm));
        let notice = |until: Micros| Millis(until.since(now).0.div_ceil(1000));
        notices.map(|(_, node, until)| (node, ProviderEvent::Evicted { notice: notice(until) })).collect()
    }

    fn booting(&mut self, node: NodeId, cloud: &Cloud, events: &mut Vec<(NodeId, ProviderEvent)>) {
        if self.reported_booting.insert(node, ()).is_none() {
            events.push((node, ProviderEvent::Booting));
            events.extend(cloud.rack(node).map(|domain| (node, ProviderEvent::Placed { domain })));
        }
    }

    fn keep(
        &mut self,
        now: Micros,
        node: NodeId,
        vms: &[u64],
        cloud: &mut Cloud,
        events: &mut Vec<(NodeId, ProviderEvent)>,
    ) {
        // If two VMs were made for a node, the first one stays.
        vms.iter().skip(1).for_each(|vm| self.delete(now, *vm, cloud));
        if !vms.is_empty() {
            self.absent.remove(&node);
            return self.booting(node, cloud, events);
        }
        if self.absent.get(&node).is_some_and(|since| now.since(*since) < SETTLED) {
            return;
        }
        self.absent.insert(node, now);
        match cloud.create(now, node) {
            Ok(_) => self.booting(node, cloud, events),
            Err(CloudError::StockOut) => events.push(refused(node, Scarcity::Stock)),
            Err(CloudError::Quota) => events.push(refused(node, Scarcity::Family)),
            Err(CloudError::Throttled) => events.push(refused(node, Scarcity::Throttled)),
            // The VM may have been made: the next listings will tell.
            Err(CloudError::TimedOut) => {}
        }
    }

    fn release(
        &mut self,
        now: Micros,
        node: NodeId,
        vms: &[u64],
        cloud: &mut Cloud,
        events: &mut Vec<(NodeId, ProviderEvent)>,
    ) {
        vms.iter().for_each(|vm| self.delete(now, *vm, cloud));
        if self.is_gone(now, node, vms) {
            events.push((node, ProviderEvent::Gone));
        }
    }

    fn is_gone(&mut self, now: Micros, node: NodeId, vms: &[u64]) -> bool {
        if !vms.is_empty() {
            self.absent.remove(&node);
            return false;
        }
        now.since(*self.absent.entry(node).or_insert(now)) >= SETTLED
    }

    fn delete(&mut self, now: Micros, vm: u64, cloud: &mut Cloud) {
        let again = self.deleted.get(&vm).is_none_or(|last| now.since(*last) >= DELETE_AGAIN);
        if again {
            self.deleted.insert(vm, now);
            cloud.delete(now, vm);
        }
    }
}

fn refused(node: NodeId, scarce: Scarcity) -> (NodeId, ProviderEvent) {
    let reason = match scarce {
        Scarcity::Stock => "there is no VM of this size now",
        Scarcity::Family => "the subscription has no more of this family",
        Scarcity::Throttled => "too many requests",
    };
    (node, ProviderEvent::Refused { scarce, reason: reason.into() })
}
