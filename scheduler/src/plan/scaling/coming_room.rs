//! Counts the room that is left on the nodes which are not ready yet, as runs are assigned to them.

use super::node_count::{free_after, times};
use crate::resources::Resources;
use std::collections::BTreeMap;

/// The coming nodes of one pool, as the number of nodes with each amount of unassigned capacity.
#[derive(Clone, Debug, Default)]
pub(crate) struct ComingRoom(BTreeMap<Resources, u64>);

impl ComingRoom {
    pub(crate) fn add(&mut self, free: Resources, nodes: u64) {
        if nodes > 0 {
            *self.0.entry(free).or_default() += nodes;
        }
    }

    /// Returns the free capacity of the fullest node on which `part` fits.
    pub(crate) fn find_fullest(&self, part: &Resources) -> Option<Resources> {
        self.0.range(*part..).map(|(free, _)| *free).find(|free| times(free, part) > 0)
    }

    /// Returns how often `part` fits on all nodes together.
    pub(crate) fn count_places(&self, part: &Resources) -> u64 {
        self.0
            .iter()
            .map(|(free, nodes)| times(free, part).saturating_mul(*nodes))
            .fold(0, u64::saturating_add)
    }

    /// Assigns up to `elements` elements of `part` to up to `max_nodes` of the fullest nodes, which are equally full.
    /// Returns the number of elements that were assigned.
    pub(crate) fn take_fullest(&mut self, part: &Resources, elements: u64, max_nodes: u64) -> u64 {
        let Some(free) = self.find_fullest(part).filter(|_| elements > 0) else { return 0 };
        let count = self.0.remove(&free).unwrap_or(0);

        let each = times(&free, part).min(elements);
        let nodes = (elements / each).min(count).min(max_nodes);
        self.add(free, count - nodes);
        self.add(free_after(&free, part, each), nodes);
        each * nodes
    }

    /// Assigns up to `elements` elements of `part`, and returns how many did not fit.
    pub(crate) fn take(&mut self, part: &Resources, mut elements: u64) -> u64 {
        while let taken @ 1.. = self.take_fullest(part, elements, u64::MAX) {
            elements -= taken;
        }
        elements
    }
}
