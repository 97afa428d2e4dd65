//! Types for the cluster's history: changes, events, samples and interruptions.

use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// What has changed since the previous event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangeDigest {
    /// Names of runs that have changed, and of their parents; at most 200.
    pub runs: Vec<String>,
    /// `true` if other runs may have changed too.
    pub many: bool,
    /// Number of new runs, without children.
    pub submitted: u64,
    /// Whether a node has changed.
    pub nodes: bool,
    /// Whether a pool, a quota, a user or an asset may have changed.
    pub settings: bool,
    /// Whether a run has logged metrics, parameters or tags.
    pub metrics: bool,
}

/// Something that happened to a run or a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EventView {
    pub at: Option<Timestamp>,
    /// Such as `preempted` or `evicted`. Later releases add kinds.
    pub kind: String,
    /// What happened, for people.
    pub text: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
}

/// A part of the time from a run's submission to its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TimelineSpan {
    pub kind: SpanKind,
    pub from: Timestamp,
    /// Absent while it lasts. The next span begins at this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Timestamp>,
    /// Number of the attempt, from 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Why a `lost` attempt gave no result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// What an element did: it waited (`queued`, `held`, or for the `boot` of the node that it got), was on a node (`preparing`,
/// `running`, `storing`; `lost` for an attempt that gave no result), or had `ended` and was retried later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SpanKind {
    Queued,
    Held,
    Boot,
    Preparing,
    Running,
    Lost,
    Storing,
    Ended,
}

/// Readings over time, as columns of equal length.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SeriesView {
    /// Seconds since 1970.
    pub times: Vec<u64>,
    /// The readings by name; `null` where there is none.
    pub values: BTreeMap<String, Vec<Option<f64>>>,
}

/// How nodes or their room are taken away.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum InterruptionKind {
    /// The provider took a node.
    Evicted,
    /// An attempt was stopped for another run.
    Preempted,
    /// The owner of a node's quota needed it back.
    Reclaimed,
    /// A node fell silent, or broke under its runs.
    Lost,
    /// A node was kept idle for a distributed run that did not get its other nodes.
    Incomplete,
}

/// What was taken away in a span of time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct InterruptionReport {
    /// The beginning of the span. Later than asked for if there are more than 50,000 interruptions.
    pub since: Option<Timestamp>,
    /// Sums by kind; `name` is empty.
    pub kinds: Vec<InterruptionSum>,
    /// Sums by pool and kind.
    pub pools: Vec<InterruptionSum>,
    /// Sums by hour and kind; `name` is the start of the hour.
    pub hours: Vec<InterruptionSum>,
    /// The latest 200.
    pub items: Vec<InterruptionView>,
    /// Number of earlier ones.
    pub omitted: u64,
}

/// Interruptions of one kind.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct InterruptionSum {
    pub name: String,
    pub kind: InterruptionKind,
    pub count: u64,
    /// Number of attempts that they ended.
    pub attempts: u64,
    /// The sum of their `lost_seconds`.
    pub lost_seconds: f64,
}

/// One time that something was taken away.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct InterruptionView {
    pub at: Timestamp,
    pub kind: InterruptionKind,
    /// Absent if its node is gone, had no run, and its pool's name does not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workspace: Option<String>,
    pub pool: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The run or the pool that got the room.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// Up to ten of the runs that were hit.
    pub runs: Vec<String>,
    /// Number of attempts that it ended.
    pub attempts: u64,
    /// The most work that was lost: the time of each attempt, or the time since its checkpoint if that is still the latest.
    /// For `incomplete`, the idle time of the node.
    pub lost_seconds: f64,
}
