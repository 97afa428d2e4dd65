//! L10: every VM has a node that needs it, every released node goes, and every ready node has its VM.

use super::LivenessDemand;
use crate::world::SimulatedWorld;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::state::nodes::NodePhase;
use tidegate_sim_base::Micros;

#[derive(Default)]
pub(super) struct VmsMatchNodes {
    /// The nodes that should be gone or whose VM is missing, each with the time since which that has been so.
    wrong: BTreeMap<NodeId, Micros>,
    orphans: Option<Micros>,
}

impl LivenessDemand for VmsMatchNodes {
    fn within(&self) -> Micros {
        Micros::seconds(200)
    }

    fn since(&self) -> Micros {
        let first = self.wrong.values().chain(&self.orphans).min();
        first.copied().unwrap_or_default()
    }

    fn find_missing(&mut self, world: &SimulatedWorld, _: Micros) -> Option<String> {
        let now = world.now();
        let there: BTreeSet<NodeId> = world.cloud.existing_vms().map(|(_, vm)| vm.node).collect();
        let state = world.reference.state();
        let nodes = state.nodes().filter(|(id, _)| !state.is_own_machine(*id));
        let wrong = nodes.filter(|(id, node)| {
            node.phase == NodePhase::Leaving || (node.is_ready() && !there.contains(id))
        });
        let since = |id: NodeId| self.wrong.get(&id).copied().unwrap_or(now);
        self.wrong = wrong.map(|(id, _)| (id, since(id))).collect();
        self.orphans = (!world.vm_checker.is_clean()).then(|| self.orphans.unwrap_or(now));
        if self.orphans.is_some() {
            return Some("L10 VMs: there are VMs that no node needs".into());
        }
        let (node, since) = self.wrong.iter().min_by_key(|(_, since)| **since)?;
        Some(format!("L10 VMs: since {since:?}, {node} has no VM, or was released and is still there"))
    }
}
