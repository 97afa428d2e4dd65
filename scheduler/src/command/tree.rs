//! What the leader does for a parent: it steers its steps, or lends its place to its children.

use crate::ids::{ContentId, Fence, RunId};
use crate::job::{Ending, Job};
use serde::{Deserialize, Serialize};

/// A [`TreeAction`](crate::tree::TreeAction), completed by the driver with jobs and results. It is refused once the parent
/// is cancelled or has ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TreeCommand {
    /// Adds a step, unless its position has one.
    Step {
        parent: RunId,
        job: Box<Job>,
        record: StepRecord,
        /// The step ends at once: it is reused, or cannot be submitted.
        result: Option<RunResult>,
    },
    /// Cancels steps. It is ignored if the parent's revision has changed since the decision.
    Cancel { parent: RunId, revision: u64, positions: Vec<u32> },
    /// Ends the parent. It is ignored if the parent's revision has changed since the decision.
    End { parent: RunId, revision: u64, result: RunResult },
    /// Cancels these trials unless they have ended, and records why.
    Stop { parent: RunId, trials: Vec<(u32, TrialVerdict)> },
    /// Retries these trials if their verdict is [`TrialVerdict::Again`].
    Resume { parent: RunId, positions: Vec<u32> },
}

/// What an attempt that waits for its children [lends](crate::state::loans) to one of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoanOffer {
    pub lender: Fence,
    pub child: RunId,
    /// All attempts on the lender's node that wait for their children, including the lender.
    pub waiting: Vec<Fence>,
    /// Memory and GPUs are lent too. Unlike its CPUs, a process that waits may still have data in these.
    pub is_last_resort: bool,
}

/// What is known of a step beyond its run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepRecord {
    /// Its number among the steps of its parent.
    pub position: u32,
    /// Cache keys by which later steps find this one for reuse. The driver defines them.
    pub marks: Vec<ContentId>,
    /// The name of the run that computed its result, if it was reused.
    pub reused_from: Option<String>,
    /// Why it was not reused.
    pub why_run: Option<String>,
    /// Only for the trial of a sweep.
    #[serde(default)]
    pub trial: Option<TrialRecord>,
}

/// What is known of a trial beyond its run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialRecord {
    /// The trial's point in the search space, in the driver's encoding.
    pub values: String,
    pub verdict: Option<TrialVerdict>,
}

/// What a sweep has decided about a trial. The texts are for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrialVerdict {
    /// The early termination policy stopped it. A retry of the sweep does not resume it.
    Poor(String),
    /// It was stopped because the sweep reached a limit.
    OverLimit(String),
    /// The sweep was retried. The trial goes on once the limit on concurrency has room for it.
    Again,
}

/// The end of a run that is never placed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunResult {
    pub ending: Ending,
    /// A human-readable reason for the ending.
    pub why: String,
    /// As in a [`Report`](crate::message::Report).
    #[serde(with = "serde_bytes")]
    pub artifacts: Vec<u8>,
    /// The reused run, whose metrics are copied.
    pub reused: Option<RunId>,
}

impl RunResult {
    /// An end without outputs.
    pub fn new(ending: Ending, why: impl Into<String>) -> RunResult {
        RunResult { ending, why: why.into(), artifacts: Vec::new(), reused: None }
    }
}
