//! Types for the trials of a sweep.

use crate::provider::CostView;
use crate::run::RunState;
use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::fmt;
use utoipa::{IntoParams, ToSchema};

/// Which trials of a sweep are listed.
#[derive(Clone, Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct TrialsQuery {
    /// `best` if absent.
    #[param(inline)]
    pub order: Option<TrialOrder>,
    /// Only trials in this state.
    #[param(inline)]
    pub state: Option<TrialState>,
    /// Largest number of trials per page: 1 to 1000, 100 if absent.
    pub limit: Option<usize>,
    /// `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// The order of trials.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TrialOrder {
    /// By value, the best first. Then come failed trials, and last those without a value.
    #[default]
    Best,
    /// From the first trial on.
    Number,
    /// From the last trial on.
    Newest,
}

/// State of a trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum TrialState {
    /// Waits for a node, or for room within the sweep's limit on concurrency.
    Queued,
    /// Is on a node.
    Running,
    /// Its command has succeeded.
    Completed,
    /// The sweep has stopped it, by its policy or at a limit. Its run is Canceled.
    Stopped,
    /// Its command has failed.
    Failed,
    /// A user has cancelled it or its sweep.
    Canceled,
}

impl fmt::Display for TrialState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}"))
    }
}

/// A sweep, with one page of its trials.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SweepView {
    /// The name of the sweep's run.
    pub name: String,
    /// The state of that run.
    pub state: RunState,
    /// The metric by which trials are judged. Absent without an objective.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metric: Option<String>,
    /// `minimize` or `maximize`. Absent without an objective.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub goal: Option<String>,
    /// `grid`, `random`, `sobol` or `bayesian`.
    pub sampling: String,
    /// The names in the search space, in the order of the file.
    pub parameters: Vec<String>,
    /// The most trials that it will have.
    pub planned: u32,
    /// All trials that have begun, by state.
    pub counts: TrialCounts,
    /// The best completed trial; without one, the best that runs or was stopped; else the best cancelled one. Never a failed one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub best: Option<TrialView>,
    /// What a user should know, such as the metrics that were logged in place of the objective's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// What the trials have cost so far. Only if one was on a rented VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost: Option<CostView>,
    /// The trials of this page.
    pub items: Vec<TrialView>,
    /// The `cursor` of the next page. Absent on the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// Numbers of trials by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrialCounts {
    /// Those that wait for a node.
    pub queued: u32,
    /// Those that are on nodes.
    pub running: u32,
    /// Those whose commands have succeeded.
    pub completed: u32,
    /// Stopped by the sweep.
    pub stopped: u32,
    /// Those whose commands have failed.
    pub failed: u32,
    /// Cancelled by a user.
    pub canceled: u32,
    /// Those of the completed and stopped ones that an earlier sweep has run.
    pub reused: u32,
}

/// One trial of a sweep.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TrialView {
    /// Its number in the sweep, from 1.
    pub number: u32,
    /// The name of its run.
    pub name: String,
    /// Where it stands now.
    pub state: TrialState,
    /// The value of each parameter.
    #[schema(value_type = Object)]
    pub values: Map<String, Value>,
    /// Its score: the best finite value that it has logged of the objective's metric, or with `score: last` the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<f64>,
    /// The step of that value; the first, if it has logged its best value several times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<i64>,
    /// The last value that it has logged of that metric. Absent if that is NaN or infinite.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_value: Option<f64>,
    /// The step of its last value. A trial that has this and no `last_value` has diverged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_step: Option<i64>,
    /// How many values it has logged of that metric. Steps that a later attempt has repeated count once.
    pub reports: u64,
    /// Why it was stopped, with the numbers that decided, or how it has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// The trial of an earlier sweep that stands for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reused_from: Option<String>,
    /// When its first command started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
    /// When it ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Timestamp>,
}
