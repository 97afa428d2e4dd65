//! Converts needs and free resources from the state to the types of packing.

use super::{FreeCapacity, GpuModels, TaskMix, TaskShape};
use crate::gpus::Gpus;
use crate::resources::Resources;
use crate::state::typical::Typical;

impl Typical {
    /// Returns the typical needs as a `TaskMix`, the mix of tasks for which packing avoids fragments.
    pub fn mix(&self) -> TaskMix {
        let typical = self.needs().iter();
        TaskMix::typical(typical.filter_map(|(need, count)| Some((task_shape(need)?, *count))))
    }
}

impl FreeCapacity {
    /// Returns the free amounts, in which the shares of all GPUs add up.
    pub(crate) fn to_resources(self) -> Resources {
        Resources { vcpu: self.cpu as u32, memory_mib: self.memory_mib, gpu_milli: self.gpus.milli() }
    }
}

/// Converts `need` to a `TaskShape`. Returns `None` if no node can provide the GPUs that it requests.
pub fn task_shape(need: &Resources) -> Option<TaskShape> {
    Some(TaskShape {
        cpu: need.vcpu.into(),
        memory_mib: need.memory_mib,
        gpu: need.gpus()?,
        models: GpuModels::ANY,
    })
}

/// Converts a node's free resources and GPUs to a `FreeCapacity`.
pub fn free_capacity(free: &Resources, gpus: Gpus) -> FreeCapacity {
    FreeCapacity { cpu: free.vcpu.into(), memory_mib: free.memory_mib, gpus, model: None }
}
