//! Runs that hold their nodes without working: what agents report, and the rules that act on it.

use crate::ids::Fence;
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};

/// In what way an attempt stands still.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StallKind {
    /// It used to advance, and no longer does.
    NoProgress,
    /// A member of a gang that has never shown progress. That is normal, since often only rank 0 prints.
    Silent,
    /// All its GPUs are idle.
    IdleGpus,
}

/// An agent's report that an attempt stands still.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StallReport {
    pub fence: Fence,
    pub kind: StallKind,
    /// How long this has lasted, without the time for which the attempt was frozen.
    pub quiet: Millis,
}

/// What happens to a run that stands still for too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StallAction {
    /// It keeps running.
    Report,
    /// It is queued again, and resumes from its checkpoint.
    Restart,
    Fail,
}

/// When and how the cluster acts on a run that stands still.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StallRule {
    /// Counted from the last progress, or from the last use of a GPU.
    pub after: Millis,
    pub action: StallAction,
    /// An element that was restarted this often fails the next time.
    pub max_restarts: u16,
}

/// The rules of a job or of a pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StallRules {
    pub no_progress: Option<StallRule>,
    pub idle_gpus: Option<StallRule>,
}

impl StallRules {
    /// Whether there is no rule.
    pub fn is_empty(&self) -> bool {
        *self == StallRules::default()
    }
}

/// The last checkpoint and the stalls of an attempt, from which its goodput is computed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpentTime {
    /// When its last checkpoint was stored.
    pub saved: Option<WallMicros>,
    /// The length of all its stalls.
    pub stalled: Millis,
    /// The part of `stalled` that came after the last checkpoint; all of it if there is none.
    pub stalled_since_save: Millis,
}
