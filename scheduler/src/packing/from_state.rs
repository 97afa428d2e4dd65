//! Converts needs and free resources from the state to the types of packing.

use super::{FreeCapacity, GpuModels, TaskMix, TaskShape};
use crate::gpus::Gpus;
use crate::resources::Resources;
use crate::state::typical::Typical;

impl Typical {
    /// The mix of tasks for which packing avoids fragments.
    pub fn mix(&self) -> TaskMix {
        let typical = self.needs().iter();
        TaskMix::typical(typical.filter_map(|(need, count)| Some((task_shape(need)?, *count))))
    }
}

/// What a task takes, in the terms of packing; `None` if no node can have these GPUs.
pub fn task_shape(need: &Resources) -> Option<TaskShape> {
    Some(TaskShape {
        cpu: need.vcpu.into(),
        memory_mib: need.memory_mib,
        gpu: need.gpus()?,
        models: GpuModels::ANY,
    })
}

/// The free capacity of a node, in the terms of packing.
pub fn free_capacity(free: &Resources, gpus: Gpus) -> FreeCapacity {
    FreeCapacity { cpu: free.vcpu.into(), memory_mib: free.memory_mib, gpus, model: None }
}
