//! The resources and GPU models that a task needs from a node.

use crate::gpus::GpuNeed;

/// The model of a node's GPUs, as a number that the caller assigns to each model name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GpuModel(u8);

impl GpuModel {
    /// The maximum number of distinct models.
    pub const COUNT: usize = 64;

    /// Creates the model with the given `number`. Returns `None` if `number` is [`GpuModel::COUNT`] or more.
    pub fn new(number: usize) -> Option<GpuModel> {
        (number < GpuModel::COUNT).then_some(GpuModel(number as u8))
    }
}

/// The GPU models on which a task can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GpuModels(u64);

impl GpuModels {
    /// The set that accepts any model, including an unknown one.
    pub const ANY: GpuModels = GpuModels(u64::MAX);

    /// Creates a set that accepts only `models`. If `models` is empty, the task can run nowhere.
    pub fn only(models: impl IntoIterator<Item = GpuModel>) -> GpuModels {
        GpuModels(models.into_iter().fold(0, |all, model| all | 1 << model.0))
    }

    /// Returns `true` if a task with this set can run on a node whose GPU model is `model`.
    pub fn accept(self, model: Option<GpuModel>) -> bool {
        self == GpuModels::ANY || model.is_some_and(|model| self.0 >> model.0 & 1 == 1)
    }
}

/// The resources that a task needs from a node. Tasks of the same shape are placed alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TaskShape {
    /// The CPU that the task needs, in the unit of [`super::FreeCapacity::cpu`].
    pub cpu: u64,
    pub memory_mib: u64,
    pub gpu: GpuNeed,
    pub models: GpuModels,
}
