//! Types of the routes that change runs that have not ended, and drain nodes and pools.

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
}

/// A request to drain a pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DrainReason {
    /// The reason for the drain, which lists and explanations show. May be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}
