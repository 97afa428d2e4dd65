//! Groups nodes with equal free capacity, so that each group is rated once. A group is "born" when it gets its first node,
//! and again when a node with a lower id joins. Births are numbered, so that a ranking can catch up on those that it
//! missed.

use super::kd_tree::{KdBounds, KdBranch, KdKey, KdTree, interleave};
use super::{FreeCapacity, Gpus, PlacementRule, TaskShape};
use crate::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// The number of empty groups that are cached, since the same capacities tend to recur. It is small in tests, so that
/// they cover eviction.
const REMEMBERED: usize = if cfg!(test) { 2 } else { 2048 };

/// The groups, and the order in which they were born.
#[derive(Clone, Debug, Default)]
pub(super) struct Groups {
    slots: Vec<NodeGroup>,
    /// The frequently read fields of each slot, stored separately for cache locality.
    heads: Vec<GroupHead>,
    /// The number of slots whose group has nodes.
    alive: usize,
    /// The clock hand: where the search for an empty slot to reuse continues.
    hand: usize,
    /// Maps a free capacity to its slot, even if no node has that capacity now.
    by_capacity: BTreeMap<FreeCapacity, u32>,
    /// The slots that have nodes, by capacity.
    by_size: KdTree<CapacityBounds>,
    /// The groups in order of birth. Entries for groups that no longer exist are pruned periodically.
    born: Vec<GroupBirth>,
    births: u64,
}

/// Identifies a group. Once the group no longer exists, no other one gets this id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupId {
    birth: u64,
    pub(super) slot: u32,
}

/// The latest birth of a group, and its first node; a group without nodes does not exist.
#[derive(Clone, Copy, Debug)]
struct GroupHead {
    birth: u64,
    first: Option<NodeId>,
}

/// A group of nodes with the same free capacity. When the group has no nodes, its capacity stays cached until its slot
/// is reused.
#[derive(Clone, Debug)]
pub(super) struct NodeGroup {
    pub(super) free: FreeCapacity,
    /// The cached result of [`PlacementRule::count`] for `free`.
    pub(super) counted: i64,
    pub(super) nodes: BTreeSet<NodeId>,
}

/// A birth, with a copy of the group's totals, which rules out most shapes without reading the group.
#[derive(Clone, Copy, Debug)]
struct GroupBirth {
    group: GroupId,
    cpu: u64,
    memory_mib: u64,
    gpu_milli: u32,
}

/// The maximum of each free resource over the groups in a branch.
#[derive(Clone, Copy, Debug)]
struct CapacityBounds {
    cpu: u64,
    memory_mib: u64,
    /// The largest GPU amount that one task can get, in thousandths: all unused GPUs, or else the largest share.
    gpu_milli: u32,
    slot: u32,
}

impl CapacityBounds {
    fn of(free: &FreeCapacity, slot: u32) -> CapacityBounds {
        let share = free.gpus.free().iter().copied().max().unwrap_or(0);
        let gpu_milli = free.gpus.with(Gpus::WHOLE).1.max(share.into());
        CapacityBounds { cpu: free.cpu, memory_mib: free.memory_mib, gpu_milli, slot }
    }
}

impl KdBounds for CapacityBounds {
    fn key(&self) -> KdKey {
        [interleave([self.gpu_milli.into(), self.cpu, self.memory_mib]), self.slot.into(), 0, 0, 0, 0, 0]
    }

    fn join(&self, other: &CapacityBounds) -> CapacityBounds {
        CapacityBounds {
            cpu: self.cpu.max(other.cpu),
            memory_mib: self.memory_mib.max(other.memory_mib),
            gpu_milli: self.gpu_milli.max(other.gpu_milli),
            slot: self.slot,
        }
    }
}

/// A group that a shape's ranking does not include yet.
pub(super) struct NewGroup {
    pub(super) group: GroupId,
    pub(super) first: NodeId,
}

impl Groups {
    /// Returns the number of births so far. Groups born from this number on are new to a caller that has seen all
    /// existing ones.
    pub(super) fn births(&self) -> u64 {
        self.births
    }

    /// Returns the lowest node id in `group`, which can only have risen since the group's birth. Returns `None` if the
    /// group no longer exists.
    pub(super) fn first(&self, group: GroupId) -> Option<NodeId> {
        let head = self.heads[group.slot as usize];
        head.first.filter(|_| head.birth == group.birth)
    }

    /// Returns the nodes of `group`, which must still exist.
    pub(super) fn nodes(&self, group: GroupId) -> impl Iterator<Item = NodeId> {
        self.slots[group.slot as usize].nodes.iter().copied()
    }

    /// Adds `node` to the group for the capacity `free`. Returns the group's slot, and whether the slot was newly
    /// assigned to that capacity.
    pub(super) fn add(
        &mut self,
        node: NodeId,
        free: &FreeCapacity,
        rule: &impl PlacementRule,
    ) -> (u32, bool) {
        let free = free.canonical();
        let known = self.by_capacity.get(&free).copied();
        let slot = known.unwrap_or_else(|| self.remember(free, rule.count(&free)));
        self.slots[slot as usize].nodes.insert(node);
        let before = self.heads[slot as usize].first;
        if before.is_none() {
            self.alive += 1;
            self.by_size.insert(CapacityBounds::of(&free, slot));
        }
        if before.is_none_or(|first| node < first) {
            self.record_birth(slot, node);
        }
        (slot, known.is_none())
    }

    /// Removes a node from its group.
    pub(super) fn remove(&mut self, node: NodeId, slot: u32) {
        let group = &mut self.slots[slot as usize];
        let head = &mut self.heads[slot as usize];
        group.nodes.remove(&node);
        if head.first == Some(node) {
            head.first = group.nodes.first().copied();
            if head.first.is_none() {
                self.alive -= 1;
                self.by_size.remove(&CapacityBounds::of(&group.free, slot).key());
            }
        }
    }

    /// Visits the groups in which a shape fits, large ones first, until `visit` breaks.
    pub(super) fn visit_fitting<T>(
        &self,
        shape: &TaskShape,
        mut visit: impl FnMut(&NodeGroup) -> ControlFlow<T>,
    ) -> Option<T> {
        self.search(self.by_size.root()?, shape, &mut visit).break_value()
    }

    fn search<T>(
        &self,
        branch: &KdBranch<CapacityBounds>,
        shape: &TaskShape,
        visit: &mut impl FnMut(&NodeGroup) -> ControlFlow<T>,
    ) -> ControlFlow<T> {
        let CapacityBounds { cpu, memory_mib, gpu_milli, slot } = branch.bounds;
        if cpu < shape.cpu || memory_mib < shape.memory_mib || gpu_milli < shape.gpu.milli() {
            return ControlFlow::Continue(());
        }
        if let Some([smaller, larger]) = branch.sides() {
            self.search(larger, shape, visit)?;
            return self.search(smaller, shape, visit);
        }
        let group = &self.slots[slot as usize];
        if group.free.fits(shape) { visit(group) } else { ControlFlow::Continue(()) }
    }

    /// Allocates a slot for the capacity `free`, which has none yet, and returns it. An empty group's slot is reused if
    /// the cache is full.
    fn remember(&mut self, free: FreeCapacity, counted: i64) -> u32 {
        let group = NodeGroup { free, counted, nodes: BTreeSet::new() };
        let head = GroupHead { birth: self.births, first: None };
        let slot = if self.slots.len() < self.alive + REMEMBERED {
            self.slots.push(group);
            self.heads.push(head);
            self.slots.len() - 1
        } else {
            while self.heads[self.hand].first.is_some() {
                self.hand = (self.hand + 1) % self.slots.len();
            }
            let slot = self.hand;
            self.hand = (self.hand + 1) % self.slots.len();
            self.by_capacity.remove(&self.slots[slot].free);
            self.slots[slot] = group;
            self.heads[slot] = head;
            slot
        };
        self.by_capacity.insert(free, slot as u32);
        slot as u32
    }

    /// Records a new birth for the group in `slot`, because its first node is now one with a lower id, so rankings must
    /// process the group again.
    fn record_birth(&mut self, slot: u32, first: NodeId) {
        if self.born.len() > 2 * self.alive + REMEMBERED {
            let mut born = std::mem::take(&mut self.born);
            born.retain(|born| self.first(born.group).is_some());
            self.born = born;
        }
        self.heads[slot as usize] = GroupHead { birth: self.births, first: Some(first) };
        let FreeCapacity { cpu, memory_mib, gpus, .. } = self.slots[slot as usize].free;
        let group = GroupId { birth: self.births, slot };
        self.born.push(GroupBirth { group, cpu, memory_mib, gpu_milli: gpus.milli() });
        self.births += 1;
    }

    /// Recomputes the cached `PlacementRule::count` of every group with a new `rule`.
    pub(super) fn recount(&mut self, rule: &impl PlacementRule) {
        for group in &mut self.slots {
            group.counted = rule.count(&group.free);
        }
    }

    /// Returns the free capacity of `group`, and the cached `PlacementRule::count` for it.
    pub(super) fn free_capacity(&self, group: GroupId) -> (&FreeCapacity, i64) {
        let NodeGroup { free, counted, .. } = &self.slots[group.slot as usize];
        (free, *counted)
    }

    /// Returns the existing groups that were born at or after `birth` and may have capacity for `shape`.
    pub(super) fn since(&self, birth: u64, shape: &TaskShape) -> impl Iterator<Item = NewGroup> {
        // At most `births - birth` groups were created since then, and some may have been dropped, so search only that
        // many at the end.
        let max = usize::try_from(self.births - birth).unwrap_or(usize::MAX);
        let last = &self.born[self.born.len().saturating_sub(max)..];
        let first = last.partition_point(|born| born.group.birth < birth);
        let cpu = shape.cpu;
        let memory_mib = shape.memory_mib;
        let gpu_milli = shape.gpu.milli();
        let large = move |born: &&GroupBirth| {
            born.cpu >= cpu && born.memory_mib >= memory_mib && born.gpu_milli >= gpu_milli
        };
        last[first..]
            .iter()
            .filter(large)
            .filter_map(|born| Some(NewGroup { group: born.group, first: self.first(born.group)? }))
    }
}
