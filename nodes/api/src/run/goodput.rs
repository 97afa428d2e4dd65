//! Types for goodput: the share of time that was spent on work which was kept.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// How time was spent. The six parts add up to `total_seconds`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct GoodputView {
    /// `kept_seconds` as a share of `total_seconds`, from 0 to 1.
    pub goodput: f64,
    /// The sum of the six parts.
    pub total_seconds: f64,
    /// Work that was kept.
    pub kept_seconds: f64,
    /// Waiting for a node, also between attempts.
    pub queue_seconds: f64,
    /// From the placement on a node until the command started.
    pub start_seconds: f64,
    /// Work after the last checkpoint of attempts that failed or were interrupted.
    pub lost_seconds: f64,
    /// Time spent stalled, counted from the last progress before each stall.
    pub stalled_seconds: f64,
    /// From the end of the command until its results were stored.
    pub storing_seconds: f64,
}

/// The goodput of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RunGoodput {
    /// The mean of the instances of a distributed run, or the sum over an array's elements or a pipeline's steps. Absent
    /// until something was placed on a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<GoodputView>,
    /// Present only if interruptions have cost at least 5% of the run's work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<SaveAdvice>,
    /// For an array, the element of the last attempt that has stalled and ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stalled_element: Option<u32>,
    /// The attempts of an elastic run, the oldest first. Their times add up to `time`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attempts: Vec<AttemptGoodput>,
}

/// The goodput of one attempt of an elastic run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AttemptGoodput {
    /// Number of the attempt, from 1.
    pub attempt: u32,
    /// How many instances it had. For an attempt that still waits, the run's minimum.
    pub instances: u32,
    /// The mean of those instances.
    pub time: GoodputView,
}

/// How often a run should save a checkpoint.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SaveAdvice {
    /// The advice as a sentence.
    pub text: String,
    /// The mean time between interruptions of a run of this size in its pool.
    pub interrupted_every_seconds: f64,
    /// How long a save takes the program, at least a second. Absent if no save was measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub save_seconds: Option<f64>,
    /// The interval that wastes the least time. Absent if no save was measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub save_every_seconds: Option<f64>,
}

/// The goodput of pools and teams.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct GoodputReport {
    /// One item for each pool that had runs.
    pub pools: Vec<GroupGoodput>,
    /// One item for each team that had runs.
    pub teams: Vec<GroupGoodput>,
}

/// The goodput of the runs of a pool or a team.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct GroupGoodput {
    /// The workspace of the runs.
    pub workspace: String,
    /// The pool or team; empty for runs without a team, and for those of deleted pools.
    pub name: String,
    /// The sum over all elements and instances.
    pub time: GoodputView,
}
