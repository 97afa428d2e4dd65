//! The parts of a run or job that a plan needs.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use tidegate_scheduler::time::Millis;

use crate::scenario::{PlannedDeadline, RentalWish};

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
    pub(super) due_at: Option<String>,
    dedicated_after: Option<u16>,
    dedicated_after_seconds: Option<u64>,
    max_price: Option<f64>,
    resumes: bool,
    job: Value,
}

impl HistoryRecord {
    /// Returns what the run has said about rented VMs, given the time from its submission to its `deadline`. Returns `None`
    /// for a list of runs, which does not have their jobs.
    pub(super) fn read_rental(&self, deadline: Option<Millis>) -> Option<RentalWish> {
        let job = self.job.as_object().map(|_| &self.job)?;
        let listed = job["tidegate"]["vm_sizes"].as_array().into_iter().flatten();
        let sizes = listed.chain([&job["resources"]["instance_type"]]).filter_map(Value::as_str);
        let pool = job["compute"].as_str().and_then(|compute| compute.rsplit([':', '/']).next());
        Some(RentalWish {
            is_low_priority: job["queue_settings"]["job_tier"] == "spot",
            sizes: sizes.map(str::to_owned).collect(),
            names_pool: pool.is_some_and(|pool| !pool.eq_ignore_ascii_case("serverless")),
            max_price: self.max_price.map(|dollars| (dollars * 1e6).round() as u64),
            deadline: deadline.map(PlannedDeadline::Time),
            dedicated_after: self.dedicated_after,
            dedicated_after_time: self
                .dedicated_after_seconds
                .map(|seconds| Millis(seconds.saturating_mul(1000))),
            resumes: self.resumes,
        })
    }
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
