//! Types for what runs and nodes use: CPU, memory and GPUs.

use crate::run::NeedView;
use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A measured value of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct GaugeView {
    /// The latest reading. Only while the command runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub now: Option<f64>,
    /// The mean over time.
    pub mean: f64,
    /// The highest reading.
    pub peak: f64,
}

/// What all processes of an attempt use, or have used.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AttemptUseView {
    /// For how long the attempt was measured.
    pub measured_seconds: f64,
    /// Number of busy vCPU.
    pub vcpu: GaugeView,
    /// Resident memory in MiB, without the page cache.
    pub memory_mib: GaugeView,
    /// The GPUs that it holds, and others on which its processes were seen.
    pub gpus: Vec<GpuUseView>,
}

/// What an attempt uses of one GPU. A value that the GPU does not report is absent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct GpuUseView {
    /// The GPU's index in `nvidia-smi`.
    pub index: u32,
    /// `true` if other runs may use the GPU too. The load is then that of all of them.
    pub shared: bool,
    /// Share of the time in which the GPU was busy, from 0 to 100.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_percent: Option<GaugeView>,
    /// GPU memory of the attempt in MiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_mib: Option<GaugeView>,
    /// All memory of the GPU in MiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_memory_mib: Option<u64>,
}

/// What is in use on a node's machine now, by runs and by any other process. Nodes on one machine have the same CPU and memory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeUseView {
    /// Number of busy vCPU.
    pub vcpu: f64,
    /// Number of vCPU of the machine.
    pub total_vcpu: u32,
    /// Memory in MiB that is not available to new programs.
    pub memory_mib: u64,
    /// Memory of the machine in MiB.
    pub total_memory_mib: u64,
    /// The GPUs that the node offers.
    pub gpus: Vec<NodeGpuView>,
    /// Why GPUs are not measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpu_problem: Option<String>,
}

/// What is in use of one GPU now. A value that the GPU does not report is absent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeGpuView {
    /// The GPU's index in `nvidia-smi`.
    pub index: u32,
    /// Share of the time in which the GPU was busy, from 0 to 100.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_percent: Option<u64>,
    /// GPU memory in use, in MiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_mib: Option<u64>,
    /// All memory of the GPU in MiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_memory_mib: Option<u64>,
}

/// An element of a run that is on a node, with what it uses.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TopItem {
    /// The run's name.
    pub run: String,
    /// Index in the array, or number of the instance. Absent for a run with one element.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub element: Option<u32>,
    /// The workspace that owns the run.
    pub workspace: String,
    /// The user who submitted the run.
    pub owner: String,
    /// The pool of its node.
    pub pool: String,
    /// The node that it is on.
    pub node: String,
    /// When its command started. Only while that runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
    /// When it last advanced. Only while it is stalled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stalled_since: Option<Timestamp>,
    /// What is reserved for it, in amounts also if that is a whole node.
    pub reserved: NeedView,
    /// Absent in the first seconds of its command, and while its node is not connected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<AttemptUseView>,
}
