//! Commands that the leader issues for a parent run, to manage the parent's steps or to lend its resources to its
//! children.

use crate::ids::{ContentId, Fence, RunId};
use crate::job::{Ending, Submit};
use serde::{Deserialize, Serialize};

/// A [`TreeAction`](crate::tree::TreeAction) to which the driver has added jobs and results. The command is refused
/// once the parent is cancelled or has ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TreeCommand {
    /// Adds a step, unless the parent already has a step at that position.
    Step {
        parent: RunId,
        #[serde(with = "tidegate_types::stored::submission")]
        job: Box<Submit>,
        record: StepRecord,
        /// The step's result if it ends immediately, because it is reused or cannot be submitted.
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

/// An offer by an attempt that is waiting for its children to [lend](crate::state::loans) its resources to one of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoanOffer {
    pub lender: Fence,
    pub child: RunId,
    /// All attempts on the lender's node that wait for their children, including the lender.
    pub waiting: Vec<Fence>,
    /// Whether memory and GPUs are lent as well as CPUs. A waiting process does not use its CPUs, but may still have
    /// data in its memory and GPUs.
    pub is_last_resort: bool,
}

/// The data that is stored about a step in addition to its run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepRecord {
    /// The step's index among the steps of its parent.
    pub position: u32,
    /// The cache keys by which later steps find this step for reuse. The driver defines them.
    pub marks: Vec<ContentId>,
    /// The name of the run that computed the step's result, if the result was reused.
    pub reused_from: Option<String>,
    /// The reason why the step was executed instead of reused.
    pub why_run: Option<String>,
    /// The trial data if the step is a trial of a sweep, otherwise `None`.
    #[serde(default)]
    pub trial: Option<TrialRecord>,
    /// Whether the step reads the partial result of a step that has failed. A retry drops it, so that it is submitted
    /// again with that step's new result.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_provisional: bool,
}

/// The data that is stored about a sweep's trial in addition to its run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialRecord {
    /// The trial's point in the search space, in the driver's encoding.
    pub values: String,
    pub verdict: Option<TrialVerdict>,
}

/// A sweep's decision about a trial. The strings are human-readable explanations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrialVerdict {
    /// The early termination policy stopped the trial. A retry of the sweep does not resume it.
    Poor(String),
    /// The trial was stopped because the sweep reached a limit.
    OverLimit(String),
    /// The sweep was retried. The trial resumes once the concurrency limit allows it.
    Again,
}

/// The result of a run that is never placed on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunResult {
    pub ending: Ending,
    /// A human-readable reason for the ending.
    pub why: String,
    /// The run's artifacts, encoded as in a [`Report`](crate::message::Report).
    #[serde(with = "serde_bytes")]
    pub artifacts: Vec<u8>,
    /// The reused run, whose metrics are copied.
    pub reused: Option<RunId>,
}

impl RunResult {
    /// Creates a result that has no outputs and reuses no run.
    pub fn new(ending: Ending, why: impl Into<String>) -> RunResult {
        RunResult { ending, why: why.into(), artifacts: Vec::new(), reused: None }
    }
}
