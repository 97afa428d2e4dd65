//! Advice about waiting runs: the reasons, the estimated start, and changes that would start the run sooner.

use crate::run::tree::StepPreview;
use crate::run::{Reason, RunState};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Why a run waits, when it should start, and what would start it sooner.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Explanation {
    /// The run's name.
    pub name: String,
    /// The run's current state.
    pub state: RunState,
    /// The state as a sentence.
    pub summary: String,
    /// The run below this one that holds it up. Reasons, position, estimate and suggestions are then about that run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_up_by: Option<String>,
    /// Whether a step was reused, or why not; for a pipeline, why its steps were not.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Reasons, queue position, estimate and suggestions.
    #[serde(flatten)]
    pub advice: AdviceView,
}

/// Result of a dry run: what would happen to the run if it were submitted now.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Preview {
    /// The pool that the run would be queued in. Empty for a pipeline.
    pub pool: String,
    /// `true` if the same run was already submitted; submitting it again would add nothing.
    pub known: bool,
    /// Names of the runs that would be stopped at once to make room for this run. They are queued again.
    #[serde(default)]
    pub stops: Vec<String>,
    /// What the run would cost; for a pipeline, all steps together.
    pub price: PriceView,
    /// What would happen to each step of a pipeline.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<StepPreview>,
    /// Milliseconds from now until a pipeline would end. If a step that runs has no `takes_ms`, this is the earliest end. Absent
    /// if no end is in sight; `reasons` then says why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends_in_ms: Option<u64>,
    /// What the submitter should know about the run, such as content that must be uploaded first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Reasons, queue position, estimate and suggestions.
    #[serde(flatten)]
    pub advice: AdviceView,
}

/// What is known about a run's wait.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AdviceView {
    /// Every reason why elements of the run wait. Empty if none waits.
    pub reasons: Vec<Reason>,
    /// The run's position in the queue. Absent if the run is not in a queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<PositionView>,
    /// When the run should start. Absent if nothing waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimate: Option<EstimateView>,
    /// Changes that would start the run. Each was tried on a copy of the cluster. Empty if the run starts
    /// without a change.
    #[serde(default)]
    pub suggestions: Vec<SuggestionView>,
}

/// A position in the queue of a pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PositionView {
    /// The pool's name.
    pub pool: String,
    /// Number of elements that start earlier. A gang counts as one element.
    pub ahead: u64,
    /// Number of elements in the queue.
    pub waiting: u64,
}

/// Estimated start of a run, from simulating the cluster forward. Where durations are uncertain, several
/// futures are simulated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EstimateView {
    /// The estimate as a sentence.
    pub text: String,
    /// Median: milliseconds from now until the run has started in half of the simulated futures. Absent if
    /// it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p50_ms: Option<u64>,
    /// 90th percentile: milliseconds from now until the run has started in nine of ten futures. Absent if
    /// it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p90_ms: Option<u64>,
    /// Earliest start in milliseconds from now: when the run starts if every run of unknown duration ends at
    /// once. Absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earliest_ms: Option<u64>,
    /// Latest start in milliseconds from now: when the run starts if no run of unknown duration ends. Absent if
    /// the run may wait for any length of time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest_ms: Option<u64>,
    /// Names of runs of unknown duration. The run starts sooner if one of them ends.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<String>,
    /// Why an estimate is missing. The key `why` is `far`, `ends`, `provider` or `never`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub unsure: Option<serde_json::Value>,
}

/// Changes that together start a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SuggestionView {
    /// The changes as a sentence.
    pub text: String,
    /// Commands that make the changes. Empty if the run only has to wait, or if you may not run them; `text` then
    /// says who may.
    pub commands: Vec<String>,
    /// Milliseconds until the run starts after the changes.
    pub starts_in_ms: u64,
    /// Names of runs that are stopped for it and queued again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stops: Vec<String>,
    /// Names of waiting runs that start later because of it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delays: Vec<String>,
    /// The changes as objects. The key `change` names the kind of each.
    #[schema(value_type = Vec<Object>)]
    pub changes: Vec<serde_json::Value>,
}

/// What the nodes of a run cost, in US dollars.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PriceView {
    /// The VM size.
    pub size: String,
    /// `dedicated` or `low_priority`.
    pub tier: String,
    /// The largest number of nodes that the run fills at once.
    pub nodes: u32,
    /// Price of all these nodes for one hour. Absent if the catalogue has no price for the VM size. See
    /// `is_dedicated_price` for low-priority nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hourly: Option<f64>,
    /// Price of the whole run. Absent if the run has no expected duration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total: Option<f64>,
    /// `true` if the nodes are low-priority ones, and the catalogue knows only the higher price of dedicated ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_dedicated_price: bool,
}
