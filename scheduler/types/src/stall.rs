//! Stalls, in which runs hold their nodes without working: the reports from agents, and the rules that act on them.

use crate::ids::Fence;
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};

/// The way in which an attempt is stalled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StallKind {
    /// The attempt used to make progress, and no longer does.
    NoProgress,
    /// The attempt is a member of a gang, and has never shown progress. That is normal, since often only rank 0 prints.
    Silent,
    /// All the attempt's GPUs are idle.
    IdleGpus,
}

/// An agent's report that an attempt is stalled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StallReport {
    pub fence: Fence,
    pub kind: StallKind,
    /// The duration of the stall so far, excluding the time for which the attempt was frozen.
    pub quiet: Millis,
}

/// The action taken on a run that has been stalled for too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StallAction {
    /// The stall is only reported, and the run keeps running.
    Report,
    /// The run is queued again, and resumes from its checkpoint.
    Restart,
    Fail,
}

/// A rule for when and how the cluster acts on a stalled run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StallRule {
    /// The time after which the rule acts, counted from the last progress, or from the last use of a GPU.
    pub after: Millis,
    pub action: StallAction,
    /// The maximum number of restarts. An element that was restarted this often fails at its next stall.
    pub max_restarts: u16,
}

/// The stall rules of a job or of a pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StallRules {
    pub no_progress: Option<StallRule>,
    pub idle_gpus: Option<StallRule>,
}

impl StallRules {
    /// Returns `true` if no rule is set.
    pub fn is_empty(&self) -> bool {
        *self == StallRules::default()
    }
}

/// The last checkpoint and the stalls of an attempt, from which its goodput is computed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpentTime {
    /// The time at which the attempt's last checkpoint was stored, or `None` if it has none.
    pub saved: Option<WallMicros>,
    /// The total duration of the attempt's stalls.
    pub stalled: Millis,
    /// The part of `stalled` that came after the last checkpoint, or all of it if there is no checkpoint.
    pub stalled_since_save: Millis,
}
