//! Types of the routes that change runs that have not ended, and drain nodes and pools.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// New settings of a run that has not ended. Absent ones stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RunChange {
    /// Priority from 0 to 100; a higher number starts earlier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// The team that the run belongs to; an empty text for none. Cannot change while elements run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// Seconds that an element should run; 0 if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_time: Option<u64>,
    /// The most elements that may run at once; 0 for no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_concurrent: Option<u32>,
    /// Seconds that an attempt may take, in place of `limits.timeout`; 0 for no limit. It also holds for attempts that run,
    /// and can be set for a run that has failed or was cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u64>,
}

/// Why a pool is drained.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DrainReason {
    /// Lists and explanations show it. May be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}
