//! Types for studying many runs at once: experiments, the keys that their runs have logged, and curves.

use crate::{MetricValue, Timestamp};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A named group of jobs and tracked runs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ExperimentView {
    pub name: String,
    /// Its `experiment_id` in MLflow's API. An experiment of jobs has none until one of them logs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The number of its runs.
    pub runs: u64,
    /// When its newest run began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_run_at: Option<Timestamp>,
}

/// The keys by which the matching runs can be filtered and sorted. Each list is sorted, and has at most 5,000 keys.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TrackedRunKeys {
    /// The number of runs that match.
    pub total: u64,
    /// The number of runs whose keys are listed: the newest 1,000 at most.
    pub inspected: u64,
    pub metrics: Vec<LoggedKey>,
    pub params: Vec<LoggedKey>,
    pub tags: Vec<LoggedKey>,
}

/// The name of a metric, parameter or tag.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LoggedKey {
    pub key: String,
    /// The number of inspected runs that have it.
    pub runs: u64,
    /// Whether those runs have different values.
    pub differs: bool,
}

/// One metric of one run, reduced for a chart.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MetricCurve {
    /// The run, as the request names it.
    pub run: String,
    /// In the order of x, with the nearest point on each side of the range. Empty if the run lacks the metric.
    pub buckets: Vec<CurveBucket>,
    /// Where each attempt after the first began.
    pub attempts: Vec<AttemptMark>,
    /// The number of values in the buckets that are NaN or infinite.
    pub non_finite: u64,
    /// `true` if x numbers the points from 0, because they were logged without steps.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub numbered: bool,
}

/// One point of a curve, or several neighbouring ones.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CurveBucket {
    /// Midway between its first and last point, rounded towards zero.
    pub x: i64,
    /// The mean of its finite values; `NaN` if it has none.
    pub mean: MetricValue,
    /// The lowest finite value. Absent if all are equal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min: Option<f64>,
    /// The highest finite value. Absent if all are equal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<f64>,
}

/// The first point of an attempt.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AttemptMark {
    /// The number of the attempt.
    pub attempt: u32,
    pub x: i64,
}
