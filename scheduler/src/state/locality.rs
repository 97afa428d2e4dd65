//! Tracks which nodes have recently had which data and environments. This is a hint of bounded size: nothing depends on
//! it being right.

use crate::ids::NodeId;
use crate::page_map::PageMap;
use serde::{Deserialize, Serialize};

/// The size of the hash table. A colliding key overwrites the earlier one, so nothing needs to be cleaned up.
const ROWS: u64 = 4096;
/// The maximum number of nodes that are remembered for a key.
const NODES: usize = 64;

/// Maps each key of [`JobSettings::locality`](crate::job::JobSettings::locality) to the nodes that most recently ran it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Locality(PageMap<u64, (u64, Vec<NodeId>)>);

impl Locality {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn nodes(&self, key: u64) -> &[NodeId] {
        self.0.get(&(key % ROWS)).filter(|(known, _)| *known == key).map_or(&[], |(_, nodes)| nodes)
    }

    pub(crate) fn add(&mut self, key: u64, node: NodeId) {
        let known = self.nodes(key);
        if !known.contains(&node) {
            let nodes = [node].into_iter().chain(known.iter().copied()).take(NODES).collect();
            self.0.insert(key % ROWS, (key, nodes));
        }
    }
}
