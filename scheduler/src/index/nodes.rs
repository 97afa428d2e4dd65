//! Indexes the nodes of each pool by their free capacity, how long they have been idle, and when they should be free.

use crate::gpus::Devices;
use crate::ids::{Fence, NodeId, PoolId};
use crate::mutants::{self, Mutant};
use crate::packing::{self, CapacityIndex, FragmentationAware, FreeCapacity, TaskMix};
use crate::page_map::PageMap;
use crate::plan::KeptStarts;
use crate::resources::{Need, Resources};
use crate::state::State;
use crate::state::nodes::{Node, NodePhase};
use crate::state::pools::Pool;
use crate::state::runs::Attempt;
use crate::time::Millis;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

/// The index's entry for one node, with a variant for each phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IndexedNode {
    Coming(Millis),
    Ready(ReadyNode),
    Draining { is_busy: bool },
    Cordoned { is_busy: bool },
    Unusable,
    Leaving,
}

/// A node on which runs may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ReadyNode {
    /// The free capacity, in which GPUs that are out of service count as full.
    free: FreeCapacity,
    /// Whether any GPU is out of service.
    is_impaired: bool,
    /// The time since which the node has been idle, or `None` if it is busy.
    idle: Option<Millis>,
    clears: Millis,
}

/// The sort key for when a node should be free. The emptiest node wins a tie.
type Clearing = (Millis, Reverse<(u64, u64)>);

impl ReadyNode {
    fn clearing(&self) -> Clearing {
        (self.clears, Reverse((self.free.cpu, self.free.memory_mib)))
    }
}

impl IndexedNode {
    fn of(node: &Node, blocked: Devices) -> IndexedNode {
        match node.phase {
            NodePhase::Requested | NodePhase::Booting => IndexedNode::Coming(node.requested),
            NodePhase::Ready => IndexedNode::Ready(ReadyNode {
                free: packing::free_capacity(&node.free, node.gpus.without(blocked)),
                is_impaired: !blocked.is_empty(),
                idle: node.attempts.is_empty().then_some(node.since),
                clears: node.clears,
            }),
            NodePhase::Draining { .. } => IndexedNode::Draining { is_busy: !node.attempts.is_empty() },
            NodePhase::Unusable { .. } => IndexedNode::Unusable,
            NodePhase::Leaving => IndexedNode::Leaving,
            NodePhase::Cordoned { .. } => IndexedNode::Cordoned { is_busy: !node.attempts.is_empty() },
        }
    }
}

/// The nodes of one pool, by phase.
#[derive(Clone, Debug, PartialEq)]
pub struct PoolNodes {
    capacities: CapacityIndex<FragmentationAware>,
    idle: BTreeSet<(Millis, NodeId)>,
    /// The idle nodes, ordered by GPUs, vCPUs and memory. Empty unless the pool's machines differ in size.
    idle_by_size: BTreeSet<((u32, u64, u64), NodeId)>,
    /// The idle nodes with a GPU that is out of service. No whole-node run can use such a node.
    impaired: BTreeSet<NodeId>,
    clearing: BTreeSet<(Clearing, NodeId)>,
    coming: BTreeSet<(Millis, NodeId)>,
    draining: BTreeSet<(bool, NodeId)>,
    cordoned: BTreeSet<(bool, NodeId)>,
    unusable: BTreeSet<NodeId>,
    leaving: BTreeSet<NodeId>,
    kept_starts: KeptStarts,
}

impl Default for PoolNodes {
    fn default() -> PoolNodes {
        PoolNodes::new(FragmentationAware::new(TaskMix::of([])))
    }
}

impl PoolNodes {
    fn new(rule: FragmentationAware) -> PoolNodes {
        PoolNodes {
            capacities: CapacityIndex::new(rule),
            idle_by_size: BTreeSet::new(),
            impaired: BTreeSet::new(),
            idle: BTreeSet::new(),
            clearing: BTreeSet::new(),
            coming: BTreeSet::new(),
            draining: BTreeSet::new(),
            cordoned: BTreeSet::new(),
            unusable: BTreeSet::new(),
            leaving: BTreeSet::new(),
            kept_starts: KeptStarts::default(),
        }
    }

    /// Returns `true` if the pool's nodes each have their own size.
    pub(crate) fn are_unequal(&self) -> bool {
        self.capacities.rule().are_nodes_unequal()
    }

    /// Returns the idle nodes in the order in which whole-node runs get them.
    ///
    /// Among machines of different sizes, the smallest comes first. Otherwise the most recently used node does, so that
    /// the others can be released.
    fn whole(&self) -> impl Iterator<Item = NodeId> + '_ {
        let equal = (!self.are_unequal()).then(|| self.idle.iter().rev().map(|(_, node)| *node));
        let idle = self.idle_by_size.iter().map(|(_, node)| *node).chain(equal.into_iter().flatten());
        idle.filter(|node| !self.impaired.contains(node))
    }

    /// Inserts the node into `idle_by_size` and `impaired` if `is_listed`, and otherwise removes it. Only the sets that
    /// the node qualifies for are changed.
    fn list_idle(&mut self, id: NodeId, node: &ReadyNode, is_listed: bool) {
        if node.idle.is_some() && node.is_impaired {
            if is_listed {
                self.impaired.insert(id)
            } else {
                self.impaired.remove(&id)
            };
        }
        if node.idle.is_some() && self.are_unequal() {
            let entry = ((node.free.gpus.milli(), node.free.cpu, node.free.memory_mib), id);
            if is_listed {
                self.idle_by_size.insert(entry)
            } else {
                self.idle_by_size.remove(&entry)
            };
        }
    }

    /// Returns the ready nodes in order of id, each with its free capacity.
    pub fn free(&self) -> impl Iterator<Item = (Resources, NodeId)> + '_ {
        let free = |free_capacity: &FreeCapacity| Resources {
            vcpu: free_capacity.cpu as u32,
            memory_mib: free_capacity.memory_mib,
            gpu_milli: free_capacity.gpus.milli(),
        };
        self.capacities.iter().map(move |(node, free_capacity)| (free(free_capacity), node))
    }

    /// Returns the idle nodes with the time at which each became idle, the earliest first.
    pub fn idle(&self) -> impl DoubleEndedIterator<Item = (Millis, NodeId)> + ExactSizeIterator + '_ {
        self.idle.iter().copied()
    }

    /// Returns the ready nodes with the time at which each should be free, the earliest first. Nodes for which that
    /// time is unknown come last, the emptiest first.
    pub fn clearing(&self) -> impl Iterator<Item = (Millis, NodeId)> + '_ {
        self.clearing.iter().map(|((clears, _), node)| (*clears, *node))
    }

    /// Returns the nodes that have been requested but are not ready yet, each with the time of its request, the oldest
    /// first.
    pub fn coming(&self) -> impl DoubleEndedIterator<Item = (Millis, NodeId)> + ExactSizeIterator + '_ {
        self.coming.iter().copied()
    }

    /// Returns the draining nodes on which nothing runs any more.
    pub fn drained(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.draining.iter().take_while(|(is_busy, _)| !is_busy).map(|(_, node)| *node)
    }

    /// Returns the draining nodes, which take no new run and will be released.
    pub fn draining(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.draining.iter().map(|(_, node)| *node)
    }

    /// Returns the nodes that a client has drained, idle ones first. Each comes with a flag that is `true` if anything
    /// runs on it.
    pub fn cordoned(&self) -> impl Iterator<Item = (bool, NodeId)> + '_ {
        self.cordoned.iter().copied()
    }

    /// Returns the nodes that cannot execute runs.
    pub fn unusable(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.unusable.iter().copied()
    }

    /// Returns the number of ready nodes.
    pub fn ready(&self) -> usize {
        self.clearing.len()
    }

    /// Returns the number of nodes that are being released.
    pub fn leaving(&self) -> usize {
        self.leaving.len()
    }

    /// Returns `true` if any node is requested but not ready yet, or is being released.
    pub(crate) fn is_changing(&self) -> bool {
        !self.coming.is_empty() || !self.leaving.is_empty()
    }

    /// Returns the number of nodes that are ready, or requested but not ready yet.
    pub fn serving(&self) -> u32 {
        (self.clearing.len() + self.coming.len()) as u32
    }

    /// Returns the best node and devices for `need`, ignoring the nodes in `without`, or `None` if it fits nowhere. The
    /// best placement is the one that makes the fewest GPUs unusable, or else the one on the fullest node.
    pub(crate) fn find_best_fit(
        &mut self,
        need: &Need,
        without: &BTreeSet<NodeId>,
    ) -> Option<(NodeId, Devices)> {
        match need {
            Need::WholeNode => self.devices_on(self.whole().find(|node| !without.contains(node))?, need),
            Need::Part(_) if mutants::is(Mutant::WorstFit) => {
                let fits = |(_, node): &(Resources, NodeId)| {
                    !without.contains(node) && self.devices_on(*node, need).is_some()
                };
                let (_, node) = self.free().filter(fits).max_by_key(|(free, _)| free.vcpu)?;
                self.devices_on(node, need)
            }
            Need::Part(part) => {
                let choice = self.capacities.best(&packing::task_shape(part)?, without)?;
                Some((choice.node, choice.devices))
            }
        }
    }

    /// Returns `true` if `node` suits `need` as well as `best`, the node that [`PoolNodes::find_best_fit`] has chosen.
    pub(crate) fn is_as_good(&self, node: NodeId, best: NodeId, need: &Need) -> bool {
        match need {
            Need::WholeNode => self.capacities.room(node) == self.capacities.room(best),
            Need::Part(part) => packing::task_shape(part).is_some_and(|shape| {
                let rating = |node| self.capacities.rate(node, &shape).map(|rated| rated.rating);
                rating(node) == rating(best)
            }),
        }
    }

    /// Returns `node` with its best devices for `need`, or `None` if `need` does not fit there.
    pub(crate) fn devices_on(&self, node: NodeId, need: &Need) -> Option<(NodeId, Devices)> {
        let free_capacity = self.capacities.room(node)?;
        match need {
            Need::WholeNode => Some((node, free_capacity.gpus.unused(free_capacity.gpus.free().len())?)),
            Need::Part(part) => {
                Some((node, self.capacities.rate(node, &packing::task_shape(part)?)?.devices))
            }
        }
    }

    /// Returns the ready nodes on which `need` fits, each with the number of times that it fits.
    pub(crate) fn hosts(&self, need: &Need) -> Vec<(NodeId, u32)> {
        let mut hosts = Vec::new();
        self.visit_hosts(need, |node, times| {
            hosts.push((node, times));
            ControlFlow::<()>::Continue(())
        });
        if *need != Need::WholeNode {
            hosts.sort_unstable();
        }
        hosts
    }

    /// Checks whether the nodes outside `without` have capacity for `elements` elements of `need`. Returns the last
    /// node that was needed, or `None` if they do not fit.
    pub(crate) fn last_host(&self, need: &Need, elements: u64, without: &BTreeSet<NodeId>) -> Option<NodeId> {
        let mut slots = 0;
        self.visit_hosts(need, |node, times| {
            slots += if without.contains(&node) { 0 } else { u64::from(times) };
            if slots >= elements { ControlFlow::Break(node) } else { ControlFlow::Continue(()) }
        })
    }

    fn visit_hosts<T>(&self, need: &Need, mut visit: impl FnMut(NodeId, u32) -> ControlFlow<T>) -> Option<T> {
        match need {
            Need::WholeNode => self.whole().try_for_each(|node| visit(node, 1)).break_value(),
            Need::Part(part) => self.capacities.hosts(&packing::task_shape(part)?, visit),
        }
    }

    /// Returns `true` if `need` is for part of a node, and fits on `node`.
    pub(crate) fn has_capacity_on(&self, node: NodeId, need: &Need) -> bool {
        let Need::Part(part) = need else { return false };
        self.capacities
            .room(node)
            .zip(packing::task_shape(part))
            .is_some_and(|(free_capacity, shape)| free_capacity.fits(&shape))
    }

    fn put(&mut self, id: NodeId, entry: IndexedNode) {
        match entry {
            IndexedNode::Coming(since) => drop(self.coming.insert((since, id))),
            IndexedNode::Ready(ready) => {
                self.idle.extend(ready.idle.map(|since| (since, id)));
                self.clearing.insert((ready.clearing(), id));
                self.capacities.put(id, ready.free);
                self.list_idle(id, &ready, true);
            }
            IndexedNode::Draining { is_busy } => drop(self.draining.insert((is_busy, id))),
            IndexedNode::Cordoned { is_busy } => drop(self.cordoned.insert((is_busy, id))),
            IndexedNode::Unusable => drop(self.unusable.insert(id)),
            IndexedNode::Leaving => drop(self.leaving.insert(id)),
        }
    }

    fn take(&mut self, id: NodeId, entry: IndexedNode) {
        match entry {
            IndexedNode::Coming(since) => drop(self.coming.remove(&(since, id))),
            IndexedNode::Ready(ready) => {
                if let Some(since) = ready.idle {
                    self.idle.remove(&(since, id));
                }
                self.clearing.remove(&(ready.clearing(), id));
                self.capacities.remove(id);
                self.list_idle(id, &ready, false);
            }
            IndexedNode::Draining { is_busy } => drop(self.draining.remove(&(is_busy, id))),
            IndexedNode::Cordoned { is_busy } => drop(self.cordoned.remove(&(is_busy, id))),
            IndexedNode::Unusable => drop(self.unusable.remove(&id)),
            IndexedNode::Leaving => drop(self.leaving.remove(&id)),
        }
    }

    /// Updates a ready node from `old` to `new`. This is equivalent to `take` followed by `put`, but touches only what
    /// differs.
    fn change(&mut self, id: NodeId, old: ReadyNode, new: ReadyNode) {
        self.list_idle(id, &old, false);
        self.list_idle(id, &new, true);
        if old.idle != new.idle {
            if let Some(since) = old.idle {
                self.idle.remove(&(since, id));
            }
            self.idle.extend(new.idle.map(|since| (since, id)));
        }
        if old.clearing() != new.clearing() {
            self.clearing.remove(&(old.clearing(), id));
            self.clearing.insert((new.clearing(), id));
        }
        if old.free != new.free {
            self.capacities.put(id, new.free);
        }
    }

    fn is_empty(&self) -> bool {
        self.serving() == 0
            && self.draining.is_empty()
            && self.cordoned.is_empty()
            && self.unusable.is_empty()
            && self.leaving.is_empty()
    }
}

/// The node of each attempt that has an expected end, by that end.
type ExpectedEnds = BTreeMap<(Millis, Fence), NodeId>;

/// The nodes of all pools. A copy shares each pool with the original until either changes it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Nodes {
    pools: BTreeMap<PoolId, Arc<PoolNodes>>,
    entries: PageMap<NodeId, (PoolId, IndexedNode)>,
    /// The nodes that are draining, unusable or being released.
    leaving_nodes: BTreeSet<NodeId>,
    /// Only the pools that have an expected end are listed.
    ends: BTreeMap<PoolId, Arc<ExpectedEnds>>,
}

impl Nodes {
    pub(crate) fn pool(&self, pool: PoolId) -> Option<&PoolNodes> {
        self.pools.get(&pool).map(Arc::as_ref)
    }

    /// Returns the nodes of all pools that are draining, unusable or being released.
    pub(crate) fn leaving_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.leaving_nodes.iter().copied()
    }

    /// Returns the free capacity of `node` and the time at which its last attempt should end, or `None` if the node is
    /// not ready.
    pub(crate) fn find_ready(&self, node: NodeId) -> Option<(&FreeCapacity, Millis)> {
        let (_, IndexedNode::Ready(ready)) = self.entries.get(&node)? else { return None };
        Some((&ready.free, ready.clears))
    }

    /// Returns whether a node is ready and has no run.
    pub(crate) fn is_idle(&self, node: NodeId) -> bool {
        matches!(self.entries.get(&node), Some((_, IndexedNode::Ready(ReadyNode { idle: Some(_), .. }))))
    }

    /// Lists the expected ends of a pool's attempts in a period, each with its node, the earliest first.
    pub(crate) fn list_ends(
        &self,
        pool: PoolId,
        period: Range<Millis>,
    ) -> impl DoubleEndedIterator<Item = (Millis, NodeId)> + '_ {
        static NO_ENDS: ExpectedEnds = BTreeMap::new();
        let ends = self.ends.get(&pool).map_or(&NO_ENDS, Arc::as_ref);
        ends.range((period.start, Fence(0))..(period.end, Fence(0))).map(|((end, _), node)| (*end, *node))
    }

    /// Updates the expected end of the attempt `fence` from `state`. `before` is its previous expected end.
    pub(super) fn refresh_end(&mut self, pool: PoolId, fence: Fence, before: Millis, state: &State) {
        self.take_kept_starts(pool);
        if before != Millis::NEVER
            && let Some(ends) = self.ends.get_mut(&pool)
        {
            Arc::make_mut(ends).remove(&(before, fence));
            if ends.is_empty() {
                self.ends.remove(&pool);
            }
        }
        if let Some(attempt) = state.attempt(fence) {
            self.add_end(pool, fence, attempt);
        }
    }

    fn add_end(&mut self, pool: PoolId, fence: Fence, attempt: &Attempt) {
        if attempt.until != Millis::NEVER {
            Arc::make_mut(self.ends.entry(pool).or_default()).insert((attempt.until, fence), attempt.node);
        }
    }

    /// Rebuilds the expected ends from all attempts in `state`.
    pub(super) fn load_ends(&mut self, state: &State) {
        self.ends.clear();
        for (fence, attempt) in state.attempts() {
            if let Some(node) = state.node(attempt.node) {
                self.add_end(node.pool, fence, attempt);
            }
        }
    }

    pub(crate) fn pool_mut(&mut self, pool: PoolId) -> Option<&mut PoolNodes> {
        self.pools.get_mut(&pool).map(Arc::make_mut)
    }

    /// Updates the entry of the node `id` from `state`. Returns the node's pool, or its previous pool if the node is
    /// gone.
    pub(super) fn refresh(&mut self, id: NodeId, state: &State) -> Option<PoolId> {
        let node = state.node(id);
        if let Some(pool) = node.map(|node| node.pool)
            && !self.pools.contains_key(&pool)
        {
            self.pools.insert(pool, Arc::new(PoolNodes::new(rule(pool, state))));
        }
        let before = self.entries.get(&id).map(|(pool, _)| *pool);
        self.set(id, node.map(|node| (node.pool, IndexedNode::of(node, state.find_blocked_gpus(id)))));
        if let Some(pool) = before.filter(|pool| self.pool(*pool).is_some_and(PoolNodes::is_empty)) {
            self.pools.remove(&pool);
        }
        node.map(|node| node.pool).or(before)
    }

    /// Updates the packing rule of `pool` for its current mix of typical tasks.
    pub(super) fn repack(&mut self, pool: PoolId, state: &State) {
        if let Some(nodes) = self.pool_mut(pool) {
            nodes.capacities.set_rule(rule(pool, state));
        }
    }

    /// Removes the starts that earlier passes have found in `pool`, and returns them.
    pub(crate) fn take_kept_starts(&mut self, pool: PoolId) -> KeptStarts {
        match self.pools.get_mut(&pool) {
            Some(nodes) if !nodes.kept_starts.is_empty() => {
                std::mem::take(&mut Arc::make_mut(nodes).kept_starts)
            }
            _ => KeptStarts::default(),
        }
    }

    /// Keeps `starts` until `pool` or one of its nodes changes, or the expected end of an attempt there.
    pub(crate) fn keep_starts(&mut self, pool: PoolId, starts: KeptStarts) {
        if let Some(nodes) = self.pool_mut(pool) {
            nodes.kept_starts = starts;
        }
    }

    fn set(&mut self, id: NodeId, entry: Option<(PoolId, IndexedNode)>) {
        let before = match entry {
            Some(entry) => self.entries.insert(id, entry),
            None => self.entries.remove(&id),
        };

        // A start also depends on what the entry does not show, such as the models of the node's GPUs.
        if let Some((pool, _)) = entry.or(before) {
            self.take_kept_starts(pool);
        }
        if before == entry {
            return;
        }
        // Fast path for the most frequent change: a run starts or ends on a node that stays ready.
        if let (Some((pool, IndexedNode::Ready(old))), Some((new_pool, IndexedNode::Ready(new)))) =
            (before, entry)
            && pool == new_pool
        {
            if let Some(nodes) = self.pool_mut(pool) {
                nodes.change(id, old, new);
            }
            return;
        }
        match entry {
            Some((_, IndexedNode::Draining { .. } | IndexedNode::Unusable | IndexedNode::Leaving)) => {
                self.leaving_nodes.insert(id)
            }
            Some((_, IndexedNode::Coming(_) | IndexedNode::Ready(_) | IndexedNode::Cordoned { .. }))
            | None => self.leaving_nodes.remove(&id),
        };
        if let Some((pool, entry)) = before
            && let Some(nodes) = self.pool_mut(pool)
        {
            nodes.take(id, entry);
        }
        if let Some((pool, entry)) = entry
            && let Some(nodes) = self.pool_mut(pool)
        {
            nodes.put(id, entry);
        }
    }

    /// Takes `need` from the free capacity of the node `id` for the rest of a planning pass. Returns a record with
    /// which `undo` gives the capacity back, or `None` if the node is not ready or `need` does not fit.
    pub(crate) fn take_capacity(
        &mut self,
        id: NodeId,
        need: &Resources,
        devices: Devices,
        until: Millis,
    ) -> Option<TakenCapacity> {
        let (pool, entry) = *self.entries.get(&id)?;
        let IndexedNode::Ready(ready) = entry else { return None };
        let free_capacity = ready.free.minus(&packing::task_shape(need)?, devices)?;
        let clears = ready.clears.max(until);
        self.set(
            id,
            Some((pool, IndexedNode::Ready(ReadyNode { free: free_capacity, idle: None, clears, ..ready }))),
        );
        Some(TakenCapacity { id, before: (pool, entry) })
    }

    /// Gives back the capacity in `taken`, in the reverse order of taking.
    pub(crate) fn undo(&mut self, taken: Vec<TakenCapacity>) {
        for undo in taken.into_iter().rev() {
            self.set(undo.id, Some(undo.before));
        }
    }
}

fn rule(pool: PoolId, state: &State) -> FragmentationAware {
    let pool = state.pool(pool);
    let rule = FragmentationAware::new(pool.map_or_else(|| TaskMix::of([]), |pool| pool.typical.mix()));
    if pool.is_some_and(Pool::is_unequal) { rule.on_unequal_nodes() } else { rule }
}

/// An undo record for `Nodes::take_capacity`: the node's entry before capacity was taken from it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TakenCapacity {
    pub(crate) id: NodeId,
    before: (PoolId, IndexedNode),
}
