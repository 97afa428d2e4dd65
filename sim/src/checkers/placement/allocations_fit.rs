//! S4: checks that the attempts on a node fit its size, GPU by GPU, as counted from history alone; and that no attempt
//! starts on a node that is not ready or is draining.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::State;
use tidegate_scheduler::event::{NodeChange, What};
use tidegate_scheduler::ids::{Fence, NodeId, RunId, Slot};
use tidegate_scheduler::resources::{Need, Resources};

#[derive(Default)]
pub(crate) struct AllocationsFit {
    needs: BTreeMap<RunId, Need>,
    placed: BTreeMap<Slot, (Fence, NodeId)>,
    on: BTreeMap<NodeId, BTreeMap<Fence, Slot>>,
    draining: BTreeSet<NodeId>,
}

/// Returns the device numbers of the GPUs of `node` that are allocated beyond their capacity.
fn find_overbooked(state: &State, node: NodeId) -> Vec<usize> {
    let mut taken: BTreeMap<usize, u32> = BTreeMap::new();
    for (_, attempt) in state.attempts().filter(|(_, attempt)| attempt.node == node) {
        let each = attempt.resources.gpu_milli.min(1000);
        attempt.devices.iter().for_each(|device| *taken.entry(device).or_default() += each);
    }
    taken.into_iter().filter(|(_, taken)| *taken > 1000).map(|(device, _)| device).collect()
}

impl AllocationsFit {
    fn take(&mut self, slot: Slot) {
        if let Some((fence, node)) = self.placed.remove(&slot)
            && let Some(on) = self.on.get_mut(&node)
        {
            on.remove(&fence);
        }
    }

    fn sum(&self, node: NodeId, capacity: &Resources) -> Resources {
        let slots = self.on.get(&node).into_iter().flat_map(BTreeMap::values);
        let needs = slots.filter_map(|slot| self.needs.get(&slot.run));
        needs.fold(Resources::default(), |sum, need| sum.plus(&need.on(capacity)))
    }

    fn check(&self, node: NodeId, at: &AppliedEntry<'_>, problems: &mut Vec<String>) {
        let held = self.on.get(&node).map_or(0, BTreeMap::len);
        let Some(entry) = at.after.node(node) else {
            if held > 0 {
                problems.push(format!(
                    "S4 allocations: entry {}: {held} attempts are on {node}, which is gone",
                    at.index
                ));
            }
            return;
        };
        let Some(pool) = at.after.pool(entry.pool) else { return };
        let capacity = entry.capacity(pool);
        let sum = self.sum(node, capacity);
        if !capacity.fits(&sum) {
            problems.push(format!(
                "S4 allocations: entry {}: attempts on {node} use {sum}, and the node has {}",
                at.index, capacity
            ));
        }
        if held > 0 && !entry.is_up() {
            problems.push(format!(
                "S4 allocations: entry {}: {held} attempts are on {node}, which is {:?}",
                at.index, entry.phase
            ));
        }
        let overbooked = if sum.gpu_milli > 0 { find_overbooked(at.after, node) } else { Vec::new() };
        if !overbooked.is_empty() {
            problems.push(format!(
                "S4 allocations: entry {}: GPUs {overbooked:?} of {node} are allocated more than once",
                at.index
            ));
        }
        if capacity.minus(&sum).is_some_and(|free| free != entry.free) {
            problems.push(format!(
                "S4 allocations: entry {}: the state has {} free on {node}; by history, attempts use {sum} of {}",
                at.index,
                entry.free,
                capacity
            ));
        }
    }

    /// Updates `draining` according to whether `node` accepts new runs after `change`.
    fn follow_node(&mut self, node: NodeId, change: &NodeChange) {
        match change {
            NodeChange::Evicted { .. }
            | NodeChange::Reclaimed { .. }
            | NodeChange::GivesWay { .. }
            | NodeChange::Cordoned { .. } => {
                self.draining.insert(node);
            }
            // If a returning machine is still drained, a new event marks it as draining again.
            NodeChange::Gone | NodeChange::Stays | NodeChange::Resumed | NodeChange::Ready => {
                self.draining.remove(&node);
            }
            NodeChange::Requested
            | NodeChange::Failed { .. }
            | NodeChange::Lost
            | NodeChange::Released { .. } => {}
        }
    }
}

impl Checker for AllocationsFit {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        let mut touched = Vec::new();
        for event in &at.changes.events {
            match &event.what {
                What::Submitted { run, submit, .. } => drop(self.needs.insert(*run, submit.need)),
                // A waiting run takes the defaults of its new pool or class, and no event lists the result.
                What::Moved { run, .. } | What::RunSet { run, .. } => {
                    if let Some(changed) = at.after.run(*run)
                        && self.placed.keys().all(|slot| slot.run != *run)
                    {
                        self.needs.insert(*run, changed.need);
                    }
                }
                What::Started { slot, fence, node, .. } => {
                    self.take(*slot);
                    self.placed.insert(*slot, (*fence, *node));
                    self.on.entry(*node).or_default().insert(*fence, *slot);
                    let ready = |state: &State| state.node(*node).is_some_and(|node| node.is_ready());
                    if !ready(at.before) && !ready(at.after) || self.draining.contains(node) {
                        let entry = at.index;
                        problems.push(format!(
                            "S4 allocations: entry {entry}: {slot:?} starts on {node}, which goes"
                        ));
                    }
                    touched.push(*node);
                }
                What::Ended { slot, .. } | What::Requeued { slot, .. } | What::Abandoned { slot, .. } => {
                    touched.extend(self.placed.get(slot).map(|(_, node)| *node));
                    self.take(*slot);
                }
                What::Canceled { run, from, to } => {
                    for element in *from..*to {
                        let slot = Slot { run: *run, element };
                        touched.extend(self.placed.get(&slot).map(|(_, node)| *node));
                        self.take(slot);
                    }
                }
                What::Node { node, change, .. } => {
                    self.follow_node(*node, change);
                    touched.push(*node);
                }
                What::Forgotten { runs } => self.needs.retain(|run, _| !runs.contains(run)),
                What::RunEnded { .. }
                | What::Retried { .. }
                | What::CancelRequested { .. }
                | What::PoolApplied { .. }
                | What::PoolSettings { .. }
                | What::Requested { .. }
                | What::Held { .. }
                | What::PoolDeleted { .. }
                | What::QuotaSet { .. }
                | What::PrerequisiteNotMet { .. }
                | What::Promoted { .. }
                | What::ReportedLate { .. }
                | What::Tracked(_)
                | What::OwnerRenamed { .. }
                | What::Spent { .. }
                | What::StopRequested { .. }
                | What::Resized { .. }
                | What::Concluded { .. }
                | What::Incomplete { .. }
                | What::Checkpointed { .. }
                | What::Preempted { .. }
                | What::WorkspaceSet { .. } => {}
            }
        }
        BTreeSet::from_iter(touched).into_iter().for_each(|node| self.check(node, at, problems));
    }
}
