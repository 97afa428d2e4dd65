//! What the leader does for a parent whose children are steps.

use crate::ids::{ContentId, RunId};
use crate::job::{Ending, Job};
use serde::{Deserialize, Serialize};

/// One [`TreeAction`](crate::tree::TreeAction), with all that the core cannot know. It is refused once the parent is
/// cancelled or has ended.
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
    /// Cancels steps. Does nothing if the parent has another revision by now.
    Cancel { parent: RunId, revision: u64, positions: Vec<u32> },
    /// Ends the parent. Does nothing if it has another revision by now.
    End { parent: RunId, revision: u64, result: RunResult },
    /// Cancels those of these trials that are open, and notes why.
    Stop { parent: RunId, trials: Vec<(u32, TrialVerdict)> },
    /// Retries those of these trials that are [asked for again](TrialVerdict::Again).
    Resume { parent: RunId, positions: Vec<u32> },
}

/// What is known of a step beyond its run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepRecord {
    /// Its number among the steps of its parent.
    pub position: u32,
    /// Digests by which later steps find this one. The driver chooses what they mean.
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
    /// Its point of the search space, in the driver's words.
    pub values: String,
    pub verdict: Option<TrialVerdict>,
}

/// What a sweep has decided about a trial. The texts are for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrialVerdict {
    /// It was stopped, and a retry of the sweep leaves it so.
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
    /// How it came to this end, for people.
    pub why: String,
    /// As in a [`Report`](crate::message::Report).
    #[serde(with = "serde_bytes")]
    pub artifacts: Vec<u8>,
    /// The run whose metrics it gets.
    pub reused: Option<RunId>,
}

impl RunResult {
    /// An end without outputs.
    pub fn new(ending: Ending, why: impl Into<String>) -> RunResult {
        RunResult { ending, why: why.into(), artifacts: Vec::new(), reused: None }
    }
}
