//! The record that an agent reports for each GPU of its node, and the GPU settings of jobs and pools.

use crate::gpus::Devices;
use serde::{Deserialize, Serialize};

/// The first protocol version whose controllers can read [`GpuRecord::is_foreign_use_small`].
#[doc(hidden)]
pub const SMALL_FOREIGN_USE_PROTOCOL: u32 = 11;

/// One GPU of a node. Its position in the node's report is its device number.
///
/// Every change enters the log, so a record holds nothing that fluctuates, such as load or memory in use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct GpuRecord {
    /// The GPU driver's identifier for the GPU, or an empty string if it provides none. It need not be unique across
    /// nodes.
    pub uuid: String,
    /// The model as the driver names it, or an empty string if that is unknown.
    pub model: String,
    /// The GPU's total memory, or 0 if that is unknown.
    pub memory_mib: u64,
    /// The other GPUs of the node to which this GPU has a direct link, such as NVLink.
    pub links: Devices,
    pub health: GpuHealth,
    /// A description of the process outside Tidegate that holds the GPU's memory, if there is one.
    pub foreign_use: Option<String>,
    /// Whether the GPU admits only one process, so that it holds one run even if that needs only a share of it.
    #[serde(default)]
    pub is_exclusive: bool,
    /// Whether the foreign use takes at most a quarter of the memory. The GPU is then chosen last, and otherwise never.
    #[serde(default)]
    pub is_foreign_use_small: bool,
}

/// The result of the checks of one GPU.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum GpuHealth {
    /// No check gave a result. Runs are still placed on the GPU.
    #[default]
    Unknown,
    Healthy,
    /// A check failed for this reason. The GPU gets no new run.
    Unhealthy(String),
}

/// The reason why no new run is placed on a GPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GpuOutage<'a> {
    /// A check failed for this reason.
    Unhealthy(&'a str),
    /// An operator has drained the GPU for this reason, which may be empty.
    Drained(&'a str),
    /// The named process outside Tidegate holds too much of the GPU's memory.
    Foreign(&'a str),
}

/// A job's requirements on its GPUs, in addition to the model in
/// [`JobSettings::require`](crate::job::JobSettings::require).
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
    /// Returns `true` if there is no requirement, so that any GPUs are acceptable.
    #[inline]
    pub fn is_empty(&self) -> bool {
        *self == GpuRequirement::default()
    }
}

/// A pool's settings for assigning its GPUs to runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GpuPolicy {
    /// Whether GPUs with [foreign use](GpuRecord::foreign_use) get no runs, so that an agent may hand back an attempt on one.
    /// From machine version 8 on, that holds in every pool, and the core sets it in each assignment with GPUs.
    #[serde(default)]
    pub excludes_foreign: bool,
    /// Whether agents deny each run the device files of the GPUs that it was not given.
    #[serde(default)]
    pub is_isolated: bool,
    /// The only environment variable in which agents list a run's GPUs, or `None` to set all variables that suit the
    /// vendor.
    #[serde(default)]
    pub variable: Option<String>,
}

impl GpuPolicy {
    /// Returns whether every setting has its default.
    #[inline]
    pub fn is_empty(&self) -> bool {
        *self == GpuPolicy::default()
    }
}
