//! What a node and its attempts use: CPU, memory and GPUs.
//!
//! Each controller asks once on each link, with `BulkRequest::Samples`, so one of an earlier release gets nothing. The node then
//! sends a [`NodeSample`] on that stream whenever it has a new one. Samples are never written to the log.

use std::{collections::BTreeMap, time::SystemTime};

use serde::{Deserialize, Serialize};
use tidegate_scheduler::time::WallMicros;

/// The most attempts that a node measures, because a sample must fit into one frame.
pub const MAX_ATTEMPTS: usize = 2048;

/// The most GPUs of a node, or of an attempt.
pub const MAX_GPUS: usize = 64;

/// The latest readings of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSample {
    /// Absent until the first reading.
    pub machine: Option<MachineReading>,
    /// The GPUs that the node offers.
    pub gpus: Vec<GpuReading>,
    /// Why GPUs cannot be read, as text for people.
    pub gpu_problem: Option<String>,
    /// The attempts whose command has run for a second, by fencing number.
    pub attempts: BTreeMap<u64, AttemptUsage>,
    /// Absent from agents of earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vitals: Option<NodeVitals>,
}

/// What can keep a node from working. Times are seconds since 1970.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeVitals {
    /// The node's clock when it sent the sample. The controller replaces it by how far that is ahead of its own.
    pub clock: i64,
    /// The free and all bytes of the disk of its folder.
    pub disk: Option<(u64, u64)>,
    pub certificate_expires: Option<i64>,
    /// Why the memory of runs is not limited, as text for people.
    pub unlimited: Option<String>,
}

/// A time as [`NodeVitals`] has it.
pub fn unix_seconds(time: SystemTime) -> i64 {
    time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs() as i64)
}

/// What all processes of a machine use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineReading {
    /// In thousandths of a CPU.
    pub cpu_milli: u64,
    pub cpus: u32,
    pub memory_mib: u64,
    pub total_memory_mib: u64,
}

/// What all processes use of one GPU. Some GPUs do not report all values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GpuReading {
    /// As `nvidia-smi` counts.
    pub index: u32,
    pub load_percent: Option<u64>,
    pub memory_mib: Option<u64>,
    pub total_memory_mib: Option<u64>,
    /// The GPU's number within its node, which is the position of its record. Earlier releases cannot decode it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<u8>,
}

impl NodeSample {
    /// Returns the reading of the GPU with this number within the node.
    pub fn find_gpu(&self, device: usize) -> Option<&GpuReading> {
        // Agents of 0.3.0 send no numbers, so the order of their readings must do.
        let by_position = self.gpus.get(device).filter(|gpu| gpu.device.is_none());
        by_position.or_else(|| self.gpus.iter().find(|gpu| gpu.device.map(usize::from) == Some(device)))
    }
}

/// What an attempt has used so far. The last one is stored with its report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptUsage {
    /// In thousandths of a CPU.
    pub cpu_milli: Gauge,
    pub memory_mib: Gauge,
    pub gpus: Vec<GpuUsage>,
    /// Left out of samples for controllers of earlier releases, which cannot decode it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saves: Option<SaveTimes>,
}

/// How often and how long an attempt has saved checkpoints, judged by the timestamps of their files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SaveTimes {
    /// When the checkpoint from which the attempt resumed was written; 0 if there was none.
    pub resumed_from: WallMicros,
    pub count: u64,
    /// How long the program has taken to write all its checkpoints.
    pub millis: u64,
}

/// What an attempt has used of one GPU.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GpuUsage {
    /// As `nvidia-smi` counts.
    pub index: u32,
    /// Whether the GPU, or a part of it, is reserved for the attempt.
    pub is_held: bool,
    /// Whether other runs may use it too. They then add to its load, but not to its memory.
    pub is_shared: bool,
    pub load_percent: Gauge,
    pub memory_mib: Gauge,
    pub total_memory_mib: Option<u64>,
}

/// The readings of one value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gauge {
    /// Absent if the last reading has failed.
    pub latest: Option<u64>,
    pub peak: u64,
    /// Of each reading, the value times its milliseconds.
    sum: u64,
    /// The time that all readings stand for.
    pub millis: u64,
}

impl Gauge {
    /// Adds a reading that stands for `millis`.
    pub fn add(&mut self, value: Option<u64>, millis: u64) {
        self.latest = value;
        let Some(value) = value else { return };
        self.peak = self.peak.max(value);
        self.sum = self.sum.saturating_add(value.saturating_mul(millis));
        self.millis = self.millis.saturating_add(millis);
    }

    /// The mean over time; `None` without readings.
    pub fn mean(&self) -> Option<f64> {
        (self.millis > 0).then(|| self.sum as f64 / self.millis as f64)
    }
}
