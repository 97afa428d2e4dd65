//! Packing: chooses the node and the GPUs for a task when several tasks share a node.
//!
//! Free GPUs that no task can use are wasted: half a GPU where tasks need whole ones, or eight GPUs with only one free
//! CPU. [`TaskMix`] counts these fragments, and [`FragmentationAware`] places a task where it adds the fewest (Weng et
//! al., "Beware of Fragmentation", USENIX ATC'23). [`CapacityIndex`] finds that node without rating all nodes. All
//! arithmetic is on integers.

mod capacity_index;
mod free_capacity;
mod from_state;
pub(crate) mod kd_tree;
mod node_groups;
mod placement_rule;
mod rating_cache;
mod task_mix;
mod task_shape;

pub use crate::gpus::{Devices, GpuNeed, Gpus};
pub use capacity_index::{CapacityIndex, NodeChoice};
pub use free_capacity::FreeCapacity;
pub use from_state::{free_capacity, task_shape};
pub use placement_rule::{FragmentationAware, PlacementRule, RatedPlacement, Rating};
pub use task_mix::TaskMix;
pub use task_shape::{GpuModel, GpuModels, TaskShape};

#[cfg(test)]
mod tests;
