//! S12: checks that, under a steady leader, no node has two VMs for long, and no VM that no node needs exists for long.
//! `provider.rs` checks that no VM is deleted while a run uses it, and that no node is gone before its VM.

use crate::cloud::Cloud;
use crate::coverage::{Coverage, Mark};
use std::collections::BTreeMap;
use tidegate_scheduler::State;
use tidegate_scheduler::ids::NodeId;
use tidegate_sim_base::Micros;

/// The maximum time that a leader may take to remove a surplus VM.
const WITHIN: Micros = Micros::seconds(180);

/// Tracks the VMs that should not exist, and since when they have been surplus.
#[derive(Default)]
pub(crate) struct VmsAreKnown {
    /// The current leader, its number of starts, and since when it has led.
    leader: Option<(u64, u32, Micros)>,
    surplus: BTreeMap<u64, Micros>,
}

impl VmsAreKnown {
    /// Compares the VMs in `cloud` with `state`, and records the surplus ones. `leader` is the leading controller with
    /// its number of starts.
    pub(crate) fn look(
        &mut self,
        now: Micros,
        leader: Option<(u64, u32)>,
        state: &State,
        cloud: &Cloud,
        coverage: &mut Coverage,
    ) {
        self.leader = leader.map(|(id, life)| match self.leader {
            Some((known, lived, since)) if (known, lived) == (id, life) => (id, life, since),
            _ => (id, life, now),
        });
        let mut first: BTreeMap<NodeId, u64> = BTreeMap::new();
        let mut surplus = BTreeMap::new();
        for (vm, entry) in cloud.existing_vms() {
            let second = first.insert(entry.node, vm).is_some();
            // This includes VMs whose node never existed.
            let unknown = state.node(entry.node).is_none();
            if second {
                coverage.mark(Mark::TwoVms);
            }
            // A second VM is surplus only once the node has joined, because until then either VM may become the node.
            if (second && state.node(entry.node).is_some_and(|node| !node.is_coming())) || unknown {
                surplus.insert(vm, self.surplus.get(&vm).copied().unwrap_or(now));
            }
        }
        let reaped = self.surplus.keys().filter(|vm| !surplus.contains_key(vm));
        reaped.for_each(|_| coverage.mark(Mark::OrphanReaped));
        self.surplus = surplus;
    }

    /// Describes the VMs that have stayed too long.
    pub(crate) fn find_violations(&self, now: Micros) -> Vec<String> {
        let Some((id, _, since)) = self.leader else { return Vec::new() };
        let long = |from: &Micros| now.since((*from).max(since)) > WITHIN;
        let overdue = self.surplus.iter().filter(|(_, from)| long(from));
        overdue
            .map(|(vm, from)| {
                format!("S12 VMs are known: no node has needed VM {vm} since {from:?}, and controller {id} has led since {since:?}")
            })
            .collect()
    }

    /// Returns `true` if there is currently no surplus VM.
    pub(crate) fn is_clean(&self) -> bool {
        self.surplus.is_empty()
    }
}
