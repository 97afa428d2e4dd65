//! Ranks the GPU models of a pool by how few it has, so that runs which name no model leave the scarce ones to those
//! that need them.

use super::timeline::PoolInPass;
use crate::command::Place;
use crate::ids::NodeId;
use std::collections::BTreeMap;

/// For each GPU of a scarce model, how many more GPUs the pool has of its most plentiful model.
#[derive(Default)]
pub(crate) struct ModelScarcity(BTreeMap<NodeId, Vec<usize>>);

impl ModelScarcity {
    /// Returns `None` if no model is scarcer than another.
    pub(super) fn measure(view: PoolInPass<'_>) -> Option<ModelScarcity> {
        let state = view.input.state;
        if !state.machines().has_pool(view.id) {
            return None;
        }
        let list_nodes = || {
            let nodes = state.nodes().filter(|(_, node)| node.pool == view.id && node.is_up());
            nodes.map(|(id, node)| (id, state.find_gpu_names(id), 0..node.gpus.free().len()))
        };

        // Count the pool's GPUs of each model.
        let mut counts = BTreeMap::new();
        for (_, names, devices) in list_nodes() {
            for device in devices {
                *counts.entry(names.find_model(device)).or_insert(0) += 1;
            }
        }
        let max = counts.values().max()?;
        if counts.values().all(|count| count == max) {
            return None;
        }
        let rated = list_nodes().map(|(id, names, devices)| {
            (id, devices.map(|device| max - counts[&names.find_model(device)]).collect())
        });
        Some(ModelScarcity(rated.collect()))
    }

    /// Returns the scarcity of the scarcest GPU of `place`, which is 0 for the most plentiful model.
    pub(crate) fn rate(&self, place: Place) -> usize {
        let rates = self.list_rates(place.node);
        place.devices.iter().filter_map(|device| rates.get(device)).copied().max().unwrap_or(0)
    }

    /// Returns the scarcity of each GPU of `node`.
    pub(super) fn list_rates(&self, node: NodeId) -> &[usize] {
        self.0.get(&node).map_or(&[], Vec::as_slice)
    }

    /// Lists the nodes that have GPUs, but none with a scarcity below `min`.
    pub(super) fn list_nodes_from(&self, min: usize) -> impl Iterator<Item = NodeId> {
        self.0.iter().filter(move |(_, rates)| rates.iter().min() >= Some(&min)).map(|(node, _)| *node)
    }
}
