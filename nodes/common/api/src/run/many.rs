//! Types for many runs or elements at once: counts, summaries, and changes of all of them.

use super::RunState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The number of runs that match a filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RunCounts {
    /// The number of runs that a list request with the same filter returns.
    pub total: u64,
    /// The number of runs by state, ignoring the `state` filter. States without runs are absent.
    pub states: BTreeMap<String, u64>,
    /// Marks the last run that had been submitted when the runs were counted. A change of the counted runs takes it.
    #[serde(default)]
    pub watermark: u64,
}

/// The runs to change: either those in `names`, or all that match the filter in the query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChosenRuns {
    /// The names of the runs, at most 10,000. Cannot be combined with a filter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub names: Option<Vec<String>>,
    /// The number of runs that the filter is expected to match. Required with a filter. If the actual number differs,
    /// nothing is changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<u64>,
    /// The `watermark` of the count that gave `expected`. With it, runs that were submitted later are left alone, and
    /// fewer runs than expected may match, as in a queue that moves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watermark: Option<u64>,
}

/// The elements to change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChosenElements {
    /// The indices of the elements, from 0; at most 10,000.
    pub elements: Vec<u32>,
}

/// The result of changing many runs or elements. Each one is changed or refused independently.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TouchedRuns {
    /// The number of runs that accepted the change.
    pub runs: u64,
    /// Number of elements that were changed.
    pub elements: u64,
    /// The runs or elements whose change was refused.
    pub refused: Vec<RefusedRun>,
}

/// A run or element that was not changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RefusedRun {
    /// The run or element, as `NAME` or `NAME[ELEMENT]`.
    pub name: String,
    /// The kind of the refusal, as in the `type` of a problem.
    #[serde(default)]
    pub kind: String,
    /// The reason why the change was refused.
    pub detail: String,
}

/// A compact summary of the states and failures of all elements of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ElementSummary {
    /// Up to 2,000 ranges of consecutive elements in the same state: `Queued`, `Running`, `Completed`, `Failed` or
    /// `Canceled`.
    pub ranges: Vec<ElementRange>,
    /// The resolution of `ranges`, in elements. If it is above 1, each group of this many elements counts as one, with
    /// the worst state in the group.
    pub step: u32,
    /// Failed elements with the same result, the most frequent first; at most 100 groups.
    pub failures: Vec<FailureGroup>,
    /// Number of failed elements.
    pub failed: u32,
    /// The number of failed elements that `failures` covers: at most the first 10,000.
    pub examined: u32,
}

/// A range of elements in the same state, from `from` (inclusive) to `to` (exclusive).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ElementRange {
    pub from: u32,
    pub to: u32,
    pub state: RunState,
}

/// Elements that failed in the same way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailureGroup {
    /// How the elements ended, as text.
    pub result: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// The number of elements in the group.
    pub count: u32,
    /// Up to ten nodes on which the most elements of the group failed.
    pub nodes: Vec<FailuresOnNode>,
    /// The indices of the elements in the group.
    pub elements: Vec<u32>,
}

/// The number of a group's elements that failed on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailuresOnNode {
    pub node: String,
    pub count: u32,
}
