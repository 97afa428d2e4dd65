//! An ordered map from nodes to values, for the tables that every pass builds and drops.
//!
//! The reservation of a wide gang fills such a table with hundreds of nodes. Their ids are mostly consecutive, so pages of
//! neighbouring ids replace most of the searches and allocations of a `BTreeMap`.

use crate::ids::NodeId;
use std::collections::BTreeMap;

const PAGE_SIZE: usize = 32;

pub(super) struct NodeMap<T> {
    pages: BTreeMap<u64, Box<[Option<T>; PAGE_SIZE]>>,
}

impl<T> Default for NodeMap<T> {
    fn default() -> Self {
        NodeMap { pages: BTreeMap::new() }
    }
}

/// Returns the number of the page of `node`, and its position there.
fn locate(node: NodeId) -> (u64, usize) {
    (node.0 / PAGE_SIZE as u64, (node.0 % PAGE_SIZE as u64) as usize)
}

impl<T> NodeMap<T> {
    pub(super) fn get(&self, node: NodeId) -> Option<&T> {
        let (page, position) = locate(node);
        self.pages.get(&page)?[position].as_ref()
    }

    /// Returns the place for the value of `node`, which is `None` if it has no value yet.
    pub(super) fn entry(&mut self, node: NodeId) -> &mut Option<T> {
        let (page, position) = locate(node);
        &mut self.pages.entry(page).or_insert_with(|| Box::new([const { None }; PAGE_SIZE]))[position]
    }

    pub(super) fn remove(&mut self, node: NodeId) {
        let (page, position) = locate(node);
        if let Some(page) = self.pages.get_mut(&page) {
            page[position] = None;
        }
    }

    /// Returns the entries in order of their nodes' ids.
    pub(super) fn iter(&self) -> impl Iterator<Item = (NodeId, &T)> {
        self.pages.iter().flat_map(|(page, values)| {
            let first = page * PAGE_SIZE as u64;
            let values = values.iter().enumerate();
            values
                .filter_map(move |(position, value)| Some((NodeId(first + position as u64), value.as_ref()?)))
        })
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = NodeId> {
        self.iter().map(|(node, _)| node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_map_agrees_with_a_btree_map_across_pages() {
        let mut map = NodeMap::default();
        let mut oracle = BTreeMap::new();
        for (step, id) in [33, 0, 31, u64::MAX, 32, 33, 1 << 40, 64].into_iter().enumerate() {
            assert_eq!(map.entry(NodeId(id)).replace(step), oracle.insert(NodeId(id), step));
        }
        for node in [31, 5, 1000].map(NodeId) {
            map.remove(node);
            oracle.remove(&node);
        }
        assert!(map.iter().eq(oracle.iter().map(|(node, step)| (*node, step))));
        assert!((0..100).map(NodeId).all(|node| map.get(node) == oracle.get(&node)));
    }
}
