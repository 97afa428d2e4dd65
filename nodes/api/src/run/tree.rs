//! Types for the children of runs, and the steps of pipelines.

use crate::provider::CostView;
use crate::run::RunState;
use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A run below another one, or a step that has not begun.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ChildView {
    /// The run's name. Absent for a step that has not begun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Its name in its pipeline. Absent for a run that was submitted with `parent_job_name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    /// `true` for a trial of a sweep. Its `step` is its number.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_trial: bool,
    /// The name of its parent.
    pub parent: String,
    /// 1 for a child, 2 for a child's child, and so on.
    pub depth: u32,
    /// The steps whose outputs it reads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<String>,
    /// The run's state. Absent for a step that has not begun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<RunState>,
    /// `true` while the run is held.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// `true` for a trial that its sweep has stopped, by its policy or at a limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped_early: bool,
    /// The pool that the run is queued or placed in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// When its last attempt started. For a run with several elements or with steps, as `run_started_at`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
    /// When that attempt or run ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Timestamp>,
    /// When its first command started: `started_at` in the list of runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_started_at: Option<Timestamp>,
    /// When the run ended: `ended_at` in the list of runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_ended_at: Option<Timestamp>,
    /// How the run ended, as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// The number of the attempt at which the run has completed, unless that was its first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_at_attempt: Option<u32>,
    /// What it and the runs below it have cost so far. Only if one was on a rented VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost: Option<CostView>,
    /// The run that computed the result of a reused step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reused_from: Option<String>,
    /// Why the step was not reused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_reused: Option<String>,
}

/// What would happen to a step of a pipeline.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StepPreview {
    /// Its name in the pipeline.
    pub step: String,
    /// The run whose result would stand for it. Absent if it would run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reused_from: Option<String>,
    /// Why it would run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_reused: Option<String>,
    /// The pool that it would be queued in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// Milliseconds from now until it would start, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub starts_in_ms: Option<u64>,
    /// Its expected time; else that of its last run, or its time limit. Absent if none is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takes_ms: Option<u64>,
}
