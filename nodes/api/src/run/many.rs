//! Types for many runs or elements at once: counts, summaries, and changes of all of them.

use super::RunState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// How many runs fit a filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RunCounts {
    /// The number of runs that the list with the same filter has.
    pub total: u64,
    /// The number of runs by state, whatever `state` says. States without runs are absent.
    pub states: BTreeMap<String, u64>,
}

/// The runs to change: by name, or all that fit the filter in the query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChosenRuns {
    /// Their names; at most 10,000. Not together with a filter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub names: Option<Vec<String>>,
    /// How many runs the filter should find. If it finds another number, nothing is changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<u64>,
}

/// The elements to change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChosenElements {
    /// Their indices, from 0; at most 10,000.
    pub elements: Vec<u32>,
}

/// Result of a change of many runs or elements. Each is changed or refused by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TouchedRuns {
    /// Number of runs that took the change.
    pub runs: u64,
    /// Number of elements that were changed.
    pub elements: u64,
    pub refused: Vec<RefusedRun>,
}

/// A run or element that was not changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RefusedRun {
    /// `NAME`, or `NAME[ELEMENT]`.
    pub name: String,
    /// Why it was refused.
    pub detail: String,
}

/// All elements of a run in few words.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ElementSummary {
    /// Neighbours in the same state: `Queued`, `Running`, `Completed`, `Failed` or `Canceled`. At most 2,000 ranges.
    pub ranges: Vec<ElementRange>,
    /// If above 1, each this many elements count as one, in the worst state that any of them has.
    pub step: u32,
    /// Failed elements with the same result, the most frequent first; at most 100 groups.
    pub failures: Vec<FailureGroup>,
    /// Number of failed elements.
    pub failed: u32,
    /// How many of them are in `failures`: at most the first 10,000.
    pub examined: u32,
}

/// The elements from `from` up to, and without, `to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ElementRange {
    pub from: u32,
    pub to: u32,
    pub state: RunState,
}

/// Elements that failed in the same way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailureGroup {
    /// How they ended, as text.
    pub result: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    pub count: u32,
    /// The ten nodes on which most of them failed.
    pub nodes: Vec<FailuresOnNode>,
    /// The indices of these elements.
    pub elements: Vec<u32>,
}

/// How many elements of a group failed on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailuresOnNode {
    pub node: String,
    pub count: u32,
}
