//! What an agent reports about each GPU of its node, and what jobs and pools can ask of GPUs.

use crate::gpus::Devices;
use serde::{Deserialize, Serialize};

/// One GPU of a node. Its position in the node's report is its device number.
///
/// Every change enters the log, so a record holds nothing that fluctuates, such as load or memory in use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GpuRecord {
    /// The driver's identifier, or an empty string if it gives none. It need not be unique across nodes.
    pub uuid: String,
    /// The model as the driver names it, or an empty string if that is unknown.
    pub model: String,
    /// The GPU's total memory, or 0 if that is unknown.
    pub memory_mib: u64,
    /// The other GPUs of the node to which it has a direct link, such as NVLink.
    pub links: Devices,
    pub health: GpuHealth,
    /// Describes the process outside Tidegate that holds the GPU's memory, if there is one.
    pub foreign_use: Option<String>,
}

/// The result of the checks of one GPU.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum GpuHealth {
    /// No check gave a result. The GPU gets runs.
    #[default]
    Unknown,
    Healthy,
    /// A check failed for this reason. The GPU gets no new run.
    Unhealthy(String),
}

/// Why a GPU gets no new run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GpuOutage<'a> {
    /// A check failed for this reason.
    Unhealthy(&'a str),
    /// An operator has drained the GPU for this reason, which may be empty.
    Drained(&'a str),
    /// This process outside Tidegate uses the GPU, and the pool [excludes](GpuPolicy::excludes_foreign) such GPUs.
    Foreign(&'a str),
}

/// What a job requires of its GPUs, beside the model in [`JobSettings::require`](crate::job::JobSettings::require).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GpuRequirement {
    /// The memory that each GPU must have, or 0 if any will do.
    #[serde(default)]
    pub min_memory_mib: u64,
    /// Whether all GPUs of an element, and of a gang, must be of one model. Otherwise that is only preferred.
    #[serde(default)]
    pub is_uniform: bool,
}

impl GpuRequirement {
    /// Returns whether any GPUs will do.
    pub fn is_empty(&self) -> bool {
        *self == GpuRequirement::default()
    }
}

/// How a pool hands out its GPUs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GpuPolicy {
    /// Whether a GPU with [foreign use](GpuRecord::foreign_use) gets no run. Otherwise it is taken last.
    #[serde(default)]
    pub excludes_foreign: bool,
    /// Whether agents deny each run the device files of the GPUs that it was not given.
    #[serde(default)]
    pub is_isolated: bool,
    /// The only environment variable with which agents name a run's GPUs, or `None` for all that suit the vendor.
    #[serde(default)]
    pub variable: Option<String>,
}

impl GpuPolicy {
    /// Returns whether every setting has its default.
    pub fn is_empty(&self) -> bool {
        *self == GpuPolicy::default()
    }
}
