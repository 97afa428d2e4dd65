//! Types for tracked runs: the parameters, tags and metrics of jobs, and of runs that were logged from elsewhere.

pub(crate) mod experiment;

use crate::{RunState, Timestamp};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The value of a metric: a number, or one of the texts `NaN`, `Infinity` and `-Infinity`.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd, ToSchema)]
#[schema(value_type = Value)]
pub struct MetricValue(pub f64);

impl Serialize for MetricValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            f64::INFINITY => serializer.serialize_str("Infinity"),
            f64::NEG_INFINITY => serializer.serialize_str("-Infinity"),
            value if value.is_nan() => serializer.serialize_str("NaN"),
            value => serializer.serialize_f64(value),
        }
    }
}

impl<'de> Deserialize<'de> for MetricValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<MetricValue, D::Error> {
        // Parse the raw text, because serde_json's float parser can be off in the last bit.
        let text = Box::<RawValue>::deserialize(deserializer)?;
        text.get().trim_matches('"').parse().map(MetricValue).map_err(D::Error::custom)
    }
}

/// A tracked run, with the parameters, tags and metrics that were logged to it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TrackedRun {
    /// The run's `run_id` in MLflow's API.
    pub id: String,
    pub name: String,
    /// The name of the run's experiment.
    pub experiment: String,
    /// The name of the job that the run belongs to. Absent if the run was logged from outside a job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// `true` if the run represents the job or element itself, rather than being one that its program started.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_job: bool,
    /// The number of the job's element, from 0. Present only if the job is an array.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub element: Option<u32>,
    /// The element's `TIDEGATE_ARRAY_INDEX`, by which commands name it. Present only with `element`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub array_index: Option<u32>,
    /// The ID of the run in which this run is nested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// The name of the sweep, if this is the run of one of its trials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sweep: Option<String>,
    /// The user who submitted the job, or whose token created the run.
    pub user: String,
    /// The run's status in MLflow's API: `SCHEDULED`, `RUNNING`, `FINISHED`, `FAILED` or `KILLED`.
    pub status: String,
    /// The job's state, which is more detailed than `status`. Present only if `is_job` is set and `element` is absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<RunState>,
    /// `true` while the run's job is held.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// `true` for a trial that its sweep stopped early, because of its policy or a limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped_early: bool,
    /// The time at which the run started. See also `never_started`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started: Option<Timestamp>,
    /// `true` for a job that is waiting for its first start, or that ended without starting. `started` is then the time
    /// of its submission.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_started: bool,
    /// The time at which the run ended. Absent until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<Timestamp>,
    /// The logged parameters, and the literal inputs of the run's job, which include the values of a trial. A logged
    /// parameter overrides an input with the same name.
    pub params: BTreeMap<String, String>,
    /// The names of those `params` that are inputs of the job, and were not logged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub input_params: Vec<String>,
    pub tags: BTreeMap<String, String>,
    /// The tags of a job to which nothing was logged. Once something is logged, they are among `tags`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub job_tags: BTreeMap<String, String>,
    /// A summary of each metric, by name.
    pub metrics: BTreeMap<String, MetricSummary>,
}

/// A summary of one metric of a run, without its points.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MetricSummary {
    /// The value at the highest step.
    pub last: MetricValue,
    pub min: MetricValue,
    pub max: MetricValue,
    /// The highest step.
    pub step: i64,
    /// The number of points.
    pub count: u64,
}

/// One value of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MetricPoint {
    pub step: i64,
    /// The time of the point in milliseconds since the Unix epoch, by the clock of the program that logged it.
    pub time_ms: i64,
    pub value: MetricValue,
    /// The number of the job's attempt that logged the point, from 1. It is 0 if a user logged the point.
    pub attempt: u32,
}

/// The points of a run's metrics.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MetricHistories {
    /// The points of each metric, ordered by step.
    pub metrics: BTreeMap<String, Vec<MetricPoint>>,
}

/// A request to move a tracked run to another experiment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveTrackedRun {
    /// The name of the target experiment, which is created if it does not exist.
    pub experiment: String,
}
