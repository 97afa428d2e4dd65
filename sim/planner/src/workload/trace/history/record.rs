//! The parts of a run or job that a plan needs.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct HistoryRecord {
    pub(super) name: Option<String>,
    /// The job ID, which only Philly jobs have.
    pub(super) jobid: Option<String>,
    #[serde(rename = "submitted_at", alias = "submitted_time")]
    pub(super) submitted: Option<String>,
    #[serde(rename = "started_at")]
    pub(super) started: Option<String>,
    #[serde(rename = "ended_at")]
    pub(super) ended: Option<String>,
    pub(super) state: Option<String>,
    pub(super) held: bool,
    pub(super) count: Option<u32>,
    pub(super) gang: Option<String>,
    pub(super) instance_range: Option<RecordedRange>,
    pub(super) need: Option<RecordedNeed>,
    pub(super) attempts: Vec<RecordedAttempt>,
    pub(super) expected_seconds: Option<f64>,
    #[serde(alias = "owner")]
    pub(super) user: Option<String>,
    #[serde(alias = "vc")]
    pub(super) team: Option<String>,
    pub(super) pool: Option<String>,
    pub(super) class: Option<String>,
    pub(super) priority: Option<u8>,
    pub(super) protected: bool,
    pub(super) save_count: Option<u32>,
    pub(super) gpu_memory_mib: Option<u64>,
    pub(super) require: BTreeMap<String, String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct RecordedNeed {
    pub(super) whole_node: bool,
    pub(super) vcpu: u32,
    pub(super) memory_mib: u64,
    pub(super) gpus: f64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct RecordedAttempt {
    #[serde(alias = "started_at", alias = "start_time")]
    pub(super) started: Option<String>,
    #[serde(alias = "ended_at", alias = "end_time")]
    pub(super) ended: Option<String>,
    /// Only the attempts of an elastic run have their own size.
    pub(super) instances: Option<u32>,
    pub(super) detail: Vec<RecordedHost>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) struct RecordedRange {
    pub(super) min: u32,
    pub(super) max: u32,
    pub(super) step: u32,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct RecordedHost {
    /// The GPUs used on the host. Only their number matters.
    pub(super) gpus: Vec<IgnoredAny>,
}
