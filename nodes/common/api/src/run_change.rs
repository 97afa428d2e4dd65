//! Types of the routes that change runs that have not ended, change pools, and drain nodes and pools.

use crate::run::DependsOnName;
use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A request to change the settings of a run that has not ended. Absent fields are left unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RunChange {
    /// Priority from 0 to 100; a higher number starts earlier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// The team that the run belongs to, or an empty string for none. Cannot be changed while elements are running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// The expected duration of an element, in seconds; 0 if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_time: Option<u64>,
    /// The maximum number of elements that may run at once; 0 for no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_concurrent: Option<u32>,
    /// The time limit of an attempt in seconds, which replaces `limits.timeout`; 0 for no limit. It also applies to
    /// running attempts, and can be set for a run that has failed or was cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u64>,
    /// The size in bytes that replaces `tidegate.keep_files`. A running attempt that is over its limit gets it too, and
    /// it can be set for a run that has failed or was cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_files: Option<u64>,
    /// Paths of the working directory that are not stored, in addition to the job's `tidegate.scratch`. They replace
    /// those of an earlier change, and apply like `keep_files`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scratch: Option<Vec<String>>,
    /// The pool of a queued run. The run is checked like a new submission, and gets the defaults of that pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// The class of a queued run, or an empty string for the default of its pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<String>,
    /// The partitions of a queued run, or an empty list for the default of its pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<Vec<String>>,
    /// The number of nodes, at least 2, of a Slurm script that has several and has never started. Each node keeps its
    /// tasks and resources, so the script must not give totals such as `--ntasks`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance_count: Option<u32>,
    /// The earliest start of a queued run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub begin: Option<Timestamp>,
    /// Replaces all dependencies of a run that is queued, has failed or was cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<Vec<RunDependency>>,
}

/// A run that must end before another one starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RunDependency {
    /// The name of the run.
    pub run: String,
    /// How the run must end.
    pub on: DependsOnName,
}

/// A request to drain a pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DrainReason {
    /// The reason for the drain, which lists and explanations show. May be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// A request to change some settings of a pool. All others stay as they are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PoolChange {
    /// Changes as for `tidegate pool apply --set`, such as `max_instances=8`. The value `null` removes a key.
    pub changes: Vec<String>,
}
