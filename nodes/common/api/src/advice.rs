//! Advice about waiting runs: the reasons, the estimated start, and changes that would start the run sooner.

use crate::run::tree::StepPreview;
use crate::run::{Reason, RunState};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An explanation of why a run waits, when it is expected to start, and which changes would start it sooner.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Explanation {
    /// The run's name.
    pub name: String,
    /// The run's current state.
    pub state: RunState,
    /// The run's state, as a sentence.
    pub summary: String,
    /// The name of the descendant run that delays this run. If present, the reasons, position, estimate and suggestions
    /// describe that descendant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_up_by: Option<String>,
    /// Messages that say whether a step was reused, or why not. For a pipeline, they say why its steps were not reused.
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
    /// `true` if the same run was already submitted, so that submitting it again would add nothing.
    pub known: bool,
    /// Names of the runs that would be stopped at once to make room for this run. They are queued again.
    #[serde(default)]
    pub stops: Vec<String>,
    /// The expected cost of the run. For a pipeline, this is the total of all steps.
    pub price: PriceView,
    /// What would happen to each step of a pipeline.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<StepPreview>,
    /// The time until a pipeline would end, in milliseconds. If a step that would run has no `takes_ms`, this is the
    /// earliest possible end. Absent if no end can be predicted, in which case `reasons` says why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends_in_ms: Option<u64>,
    /// Warnings for the submitter, such as that content must be uploaded first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Reasons, queue position, estimate and suggestions.
    #[serde(flatten)]
    pub advice: AdviceView,
}

/// The reasons why a run waits, with its queue position, its estimated start, and suggested changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AdviceView {
    /// Every reason why elements of the run wait. Empty if none waits.
    pub reasons: Vec<Reason>,
    /// The run's position in the queue. Absent if the run is not in a queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<PositionView>,
    /// The run's estimated start. Absent if no element is waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimate: Option<EstimateView>,
    /// Changes that would start the run, each of which was simulated on a copy of the cluster. Empty if the run starts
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
    /// The reason why an estimate is missing, as an object whose key `why` is `far`, `ends`, `provider` or `never`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub unsure: Option<serde_json::Value>,
}

/// A set of changes that together would start a waiting run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SuggestionView {
    /// The changes as a sentence.
    pub text: String,
    /// The commands that make the changes. Empty if the run only has to wait, or if the caller may not run them, in
    /// which case `text` says who may.
    pub commands: Vec<String>,
    /// Milliseconds until the run starts after the changes.
    pub starts_in_ms: u64,
    /// The names of the runs that the changes would stop and queue again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stops: Vec<String>,
    /// The names of the waiting runs that the changes would delay.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delays: Vec<String>,
    /// The changes as objects. The key `change` names the kind of each.
    #[schema(value_type = Vec<Object>)]
    pub changes: Vec<serde_json::Value>,
    /// What each of the `commands` does, as objects whose key `kind` names it. Only for a run that is submitted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<Object>)]
    pub actions: Vec<serde_json::Value>,
}

/// The price of a run's nodes, in US dollars.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PriceView {
    /// The VM size.
    pub size: String,
    /// The tier of the nodes: `dedicated` or `low_priority`.
    pub tier: String,
    /// The largest number of nodes that the run fills at once.
    pub nodes: u32,
    /// The price of all of the run's nodes for one hour. Absent if the catalogue has no price for the VM size. See
    /// `is_dedicated_price` for low-priority nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hourly: Option<f64>,
    /// Price of the whole run. Absent if the run has no expected duration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total: Option<f64>,
    /// `true` if the nodes are low-priority ones, and the catalogue knows only the higher price of dedicated ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_dedicated_price: bool,
    /// The date of the built-in price list, such as `2026-06-18`. Absent if the price does not come from that list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub price_date: Option<String>,
}
