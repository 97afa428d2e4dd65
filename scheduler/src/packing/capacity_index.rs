//! Finds the best node for a task without rating every node.
//!
//! Nodes with the same free capacity are rated once, and a lookup rates only the capacities that are new since the last
//! lookup of the same shape. A rare shape is rated from scratch each time, but only where it fits.

use super::node_groups::{GroupId, Groups, NewGroup};
use super::rating_cache::{Ratings, SHAPES};
use super::{Devices, FreeCapacity, PlacementRule, RatedPlacement, Rating, TaskShape};
use crate::ids::NodeId;
use crate::page_map::PageMap;
use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ops::ControlFlow;

/// The minimum number of new groups between two prunings of a ranking. It is small in tests, so that they cover pruning.
const MIN_PRUNE_INTERVAL: u64 = if cfg!(test) { 2 } else { 512 };

/// The number of lookups after which a shape gets a cached ranking. Without this threshold, one-off shapes would keep
/// evicting useful rankings.
const FREQUENT: u8 = if cfg!(test) { 2 } else { 8 };
/// The maximum number of shapes without a ranking whose lookups are counted.
const RARE_SHAPES: usize = 1024;

/// An index of the free capacity of nodes, which finds the best node for a task according to the `PlacementRule` `R`.
#[derive(Clone, Debug)]
pub struct CapacityIndex<R> {
    rule: R,
    /// The free capacity of each node, and the slot of its group.
    nodes: PageMap<NodeId, (FreeCapacity, u32)>,
    groups: Groups,
    /// Maps a shape to its index in `rankings`. Beyond [`SHAPES`] entries, the least recently used one is evicted.
    shapes: BTreeMap<TaskShape, usize>,
    rankings: Vec<Ranking>,
    /// The number of recent lookups of each shape that has no ranking.
    rare: BTreeMap<TaskShape, u8>,
    ratings: Ratings,
    lookups: u64,
}

/// The rating of a group, and its lowest node id. Of equally rated groups, the one with the lowest node id is chosen.
type GroupRank = (Rating, Reverse<NodeId>);

/// A heap of the groups in which one shape fits, ordered by rating. It may contain groups that no longer exist.
#[derive(Clone, Debug, Default)]
struct Ranking {
    groups: BinaryHeap<(GroupRank, GroupId)>,
    /// The first birth number whose group has not been rated yet.
    rated: u64,
    /// The birth count at which dead groups are pruned next. The interval grows with the ranking, which amortises the cost.
    prune_at: u64,
    requests: u64,
}

/// The best node for a task, with the devices to use and the placement's rating.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeChoice {
    pub node: NodeId,
    pub devices: Devices,
    pub rating: Rating,
}

/// Compares the rule and the capacities, and ignores the caches.
impl<R: PartialEq> PartialEq for CapacityIndex<R> {
    fn eq(&self, other: &CapacityIndex<R>) -> bool {
        let capacities = |capacities: &CapacityIndex<R>| {
            capacities.nodes.iter().map(|(node, (free, _))| (node, *free)).collect::<Vec<_>>()
        };
        self.rule == other.rule && capacities(self) == capacities(other)
    }
}

impl<R: PlacementRule> CapacityIndex<R> {
    /// Creates an empty index that rates nodes with `rule`.
    pub fn new(rule: R) -> CapacityIndex<R> {
        CapacityIndex {
            rule,
            nodes: PageMap::default(),
            groups: Groups::default(),
            shapes: BTreeMap::new(),
            rankings: Vec::new(),
            rare: BTreeMap::new(),
            ratings: Ratings::default(),
            lookups: 0,
        }
    }

    /// Returns the rule that rates nodes.
    pub fn rule(&self) -> &R {
        &self.rule
    }

    /// Replaces the rule, for example because other tasks are typical now, and discards all cached ratings.
    pub fn set_rule(&mut self, rule: R) {
        self.groups.recount(&rule);
        self.rule = rule;
        self.shapes.clear();
        self.rankings.clear();
        self.ratings.forget_all();
    }

    /// Sets the free capacity of a node, and adds the node if it is new.
    pub fn put(&mut self, node: NodeId, free: FreeCapacity) {
        let (slot, is_new) = self.groups.add(node, &free, &self.rule);
        if is_new {
            self.ratings.clear_slot(slot);
        }
        if let Some((_, before)) = self.nodes.insert(node, (free, slot))
            && before != slot
        {
            self.groups.remove(node, before);
        }
    }

    /// Removes a node, and returns its free capacity.
    pub fn remove(&mut self, node: NodeId) -> Option<FreeCapacity> {
        let (free, slot) = self.nodes.remove(&node)?;
        self.groups.remove(node, slot);
        Some(free)
    }

    /// Returns the free capacity of `node`, or `None` if the node is not in the index.
    pub fn room(&self, node: NodeId) -> Option<&FreeCapacity> {
        Some(&self.nodes.get(&node)?.0)
    }

    /// Rates the placement of a task of `shape` on `node`. Returns `None` if the task does not fit there.
    pub fn rate(&self, node: NodeId, shape: &TaskShape) -> Option<RatedPlacement> {
        let free = self.room(node)?;
        self.rule.rate(free, self.rule.count(free), shape)
    }

    /// Returns an iterator over all nodes, each with its free capacity.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &FreeCapacity)> {
        self.nodes.iter().map(|(node, (free, _))| (node, free))
    }

    /// Subtracts a task of `shape`, using `devices`, from the free capacity of `node`. Returns `None`, and changes
    /// nothing, if the task does not fit.
    pub fn take(&mut self, node: NodeId, shape: &TaskShape, devices: Devices) -> Option<()> {
        let left = self.room(node)?.minus(shape, devices)?;
        self.put(node, left);
        Some(())
    }

    /// Adds the resources of a task of `shape`, which used `devices`, back to the free capacity of `node`. Returns
    /// `None`, and changes nothing, if the task cannot have held them.
    pub fn give_back(&mut self, node: NodeId, shape: &TaskShape, devices: Devices) -> Option<()> {
        let free = self.room(node)?.plus(shape, devices)?;
        self.put(node, free);
        Some(())
    }

    /// Returns the best node for a task of `shape`, ignoring the nodes in `without`, or `None` if the task fits
    /// nowhere. Ties go to the node with the lowest id.
    pub fn best(&mut self, shape: &TaskShape, without: &BTreeSet<NodeId>) -> Option<NodeChoice> {
        let (rating, Reverse(node)) = match self.ensure_ranking(shape) {
            Some(number) => self.find_best_ranked(shape, number, without),
            None => self.best_rated(shape, without),
        }?;
        let devices = match self.room(node)?.unshared(shape.gpu) {
            Some(devices) => devices,
            // Rate the node itself, because its group may list the GPUs in a different order.
            None => self.rate(node, shape)?.devices,
        };
        Some(NodeChoice { node, devices, rating })
    }

    /// Calls `visit` with each node on which the shape fits and the number of times it fits there, until `visit` breaks.
    pub(crate) fn hosts<T>(
        &self,
        shape: &TaskShape,
        mut visit: impl FnMut(NodeId, u32) -> ControlFlow<T>,
    ) -> Option<T> {
        self.groups.visit_fitting(shape, |group| {
            let times = group.free.times(shape);
            group.nodes.iter().try_for_each(|node| visit(*node, times))
        })
    }

    fn best_rated(&self, shape: &TaskShape, without: &BTreeSet<NodeId>) -> Option<GroupRank> {
        let mut found = None;
        self.groups.visit_fitting(shape, |group| {
            if let Some(first) = group.nodes.iter().find(|node| !without.contains(node)) {
                let rated = self.rule.rate(&group.free, group.counted, shape);
                found = found.max(rated.map(|rated| (rated.rating, Reverse(*first))));
            }
            ControlFlow::<()>::Continue(())
        });
        found
    }

    fn find_best_ranked(
        &mut self,
        shape: &TaskShape,
        number: usize,
        without: &BTreeSet<NodeId>,
    ) -> Option<GroupRank> {
        self.refresh(shape, number);
        let ranking = &mut self.rankings[number];
        let mut found: Option<GroupRank> = None;
        let mut passed = Vec::new();
        while let Some(mut best) = ranking.groups.peek_mut() {
            let (rank, group) = *best;
            if found.is_some_and(|found| found > rank) {
                break;
            }
            let (rating, Reverse(expected)) = rank;
            match self.groups.first(group) {
                None => drop(PeekMut::pop(best)),
                Some(first) if without.contains(&first) => {
                    let next = self.groups.nodes(group).find(|node| !without.contains(node));
                    found = found.max(next.map(|next| (rating, Reverse(next))));
                    passed.push(PeekMut::pop(best));
                }
                Some(first) if first == expected => {
                    found = Some(rank);
                    break;
                }
                // The group's first node has changed since it was ranked, so update its rank.
                Some(first) => best.0.1 = Reverse(first),
            }
        }
        for rank in passed {
            ranking.groups.push(rank);
        }
        found
    }

    /// Returns the index of the ranking for `shape`, creating the ranking if the shape has become frequent. Returns
    /// `None` while the shape is still rare.
    fn ensure_ranking(&mut self, shape: &TaskShape) -> Option<usize> {
        if let Some(number) = self.shapes.get(shape) {
            return Some(*number);
        }
        if self.rare.len() >= RARE_SHAPES {
            self.rare.clear();
        }
        let requests = self.rare.entry(*shape).or_default();
        *requests += 1;
        if *requests < FREQUENT {
            return None;
        }
        self.rare.remove(shape);
        let oldest = self.shapes.iter().min_by_key(|(_, number)| self.rankings[**number].requests);
        let number = match oldest.map(|(shape, number)| (*shape, *number)) {
            Some((oldest, number)) if self.rankings.len() >= SHAPES => {
                self.shapes.remove(&oldest);
                self.ratings.forget_shape(number);
                self.rankings[number] = Ranking::default();
                number
            }
            _ => {
                self.rankings.push(Ranking::default());
                self.rankings.len() - 1
            }
        };
        self.shapes.insert(*shape, number);
        Some(number)
    }

    /// Adds to the ranking `number` the groups that are new since the last lookup of `shape`.
    fn refresh(&mut self, shape: &TaskShape, number: usize) {
        self.lookups += 1;
        let ranking = &mut self.rankings[number];
        ranking.requests = self.lookups;
        let births = self.groups.births();
        if births >= ranking.prune_at {
            ranking.groups.retain(|(_, group)| self.groups.first(*group).is_some());
            ranking.prune_at = births + MIN_PRUNE_INTERVAL.max(ranking.groups.len() as u64);
        }
        // `extend` rates all groups before it reorders the heap, so that their cache misses overlap.
        ranking.groups.extend(self.groups.since(ranking.rated, shape).filter_map(
            |NewGroup { group, first }| {
                let rating = self.ratings.of(group.slot, number, || {
                    let (free, counted) = self.groups.free_capacity(group);
                    Some(self.rule.rate(free, counted, shape)?.rating)
                });
                Some(((rating?, Reverse(first)), group))
            },
        ));
        ranking.rated = births;
    }
}
