//! The settings of a run that only the core keeps.

use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tidegate_types::job::JobSettings;
use utoipa::ToSchema;

/// How long a run is kept, the labels that it requires, and further settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RunSettings {
    /// The run, its logs and its outputs are kept at least until this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_until: Option<Timestamp>,
    /// When the run, its logs and its outputs will be removed. Only after the run has ended. The end of the year
    /// 9999 means never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed_after: Option<Timestamp>,
    /// When the outputs will be removed, if that is earlier than `removed_after`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outputs_removed_after: Option<Timestamp>,
    /// Labels that a machine must have to execute the run.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub require: BTreeMap<String, String>,
    /// The only machines that the run may use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<String>,
    /// The machines that the run must not use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude_machines: Vec<String>,
    /// `true` if each instance needs a machine of its own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub distinct_machines: bool,
    /// The memory that each of the run's GPUs must have, in MiB. A serverless run has this in its job instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpu_memory_mib: Option<u64>,
    /// `true` if all GPUs of the run must be of one model, and its pool could give it several.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub same_gpu_model: bool,
    /// The class of the pool whose defaults, limits and quota apply to the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<String>,
    /// The partition of the pool that the run is in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<String>,
    /// The partitions that the job names, in order of preference.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<String>,
    /// The earliest start time, from the job's `tidegate.begin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub begin: Option<Timestamp>,
    /// The job's `tidegate.cross_bookings`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cross_bookings: Option<bool>,
    /// The time limit in seconds that replaces the job's, set by the pool or by a later change. 0 means no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u64>,
    /// The job's `tidegate.keep_files` in bytes, or the value of a later change. Without it, the limit is 10 GiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_files: Option<u64>,
    /// The paths that a later change has named as scratch, in addition to the job's `tidegate.scratch`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scratch: Vec<String>,
    /// The address in the job's `tidegate.code_times`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code_times: Option<String>,
    /// The most that one instance may cost in US dollars an hour, by the job's `tidegate.max_price` or by its team's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_price: Option<f64>,
    /// The seconds for which the run waits for a spot VM before it may take a dedicated one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dedicated_after_seconds: Option<u64>,
}

impl From<&JobSettings> for RunSettings {
    fn from(settings: &JobSettings) -> RunSettings {
        // The machines of a partition are not the job's own choice.
        let in_partition = settings.partitions.as_ref().filter(|choice| choice.current.is_some());
        let machines = in_partition.map_or(&settings.machines.only, |choice| &choice.own_machines);
        RunSettings {
            keep_until: settings.keep_until.and_then(Timestamp::of),
            removed_after: None,
            outputs_removed_after: None,
            require: settings.require.clone(),
            machines: machines.iter().cloned().collect(),
            exclude_machines: settings.machines.except.iter().cloned().collect(),
            distinct_machines: settings.machines.is_distinct,
            gpu_memory_mib: Some(settings.gpus.min_memory_mib).filter(|mib| *mib > 0),
            same_gpu_model: settings.gpus.is_uniform,
            class: settings.class.clone(),
            partition: settings.find_partition().map(str::to_owned),
            partitions: settings.list_named_partitions().to_vec(),
            begin: settings.begin.and_then(Timestamp::of),
            cross_bookings: settings.crosses_bookings,
            timeout: settings.attempts.time_limit.map(|limit| limit.0 / 1000),
            keep_files: settings.attempts.keep_bytes,
            scratch: settings.scratch.clone(),
            code_times: None,
            max_price: settings
                .price_bound
                .max
                .filter(|_| !settings.offers.is_empty())
                .map(|max| max as f64 / 1e6),
            dedicated_after_seconds: settings.dedicated_after_time.map(|time| time.0 / 1000),
        }
    }
}
