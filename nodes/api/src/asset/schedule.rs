//! The definition of a schedule, and what it has done.

use crate::run::RunState;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

/// A job that is submitted at given times. It has the keys of Azure ML's schedule files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScheduleDefinition {
    /// A name for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub display_name: Option<String>,
    /// What it is for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Tags of the schedule, not of its runs.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    #[schema(value_type = Object)]
    pub tags: Map<String, Value>,
    /// Properties of the schedule, not of its runs.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    #[schema(value_type = Object)]
    pub properties: Map<String, Value>,
    /// When it is due: a `cron` or a `recurrence`.
    #[schema(value_type = Object)]
    pub trigger: Value,
    /// A job as it is submitted; or `job: azureml:RUN` with keys that override those of that run's job.
    #[schema(value_type = Object)]
    pub create_job: Value,
    /// Settings that Azure ML does not have.
    #[serde(default)]
    pub tidegate: ScheduleSettings,
    /// The user whose runs they are. The server sets it to the user who applies the schedule.
    #[serde(default)]
    pub owner: String,
    /// When that user was created, in microseconds since 1970: a later user of the same name is another one.
    #[serde(default)]
    pub owner_created: u64,
}

/// The settings of a schedule that Azure ML does not have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScheduleSettings {
    /// Submit a run although the last one has not ended.
    #[serde(default)]
    pub overlap: bool,
}

/// The coming and the last times of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScheduleStatus {
    /// The schedule's name.
    pub name: String,
    /// The workspace of its runs.
    pub workspace: String,
    /// The user whose runs they are.
    pub owner: String,
    /// Whether it was paused.
    pub paused: bool,
    /// Why its owner cannot submit runs now.
    pub unusable: Option<String>,
    /// The next five times in RFC 3339, with the offset of its time zone. Empty while it is paused, and after its end.
    pub next_times: Vec<String>,
    /// The last ten times, the newest first, and the last one with a run.
    pub last_times: Vec<ScheduledTime>,
    /// Why the server has not been able to act on it for a minute or more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// What a schedule has done at one of its times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScheduledTime {
    /// The time in RFC 3339, with the offset of the schedule's time zone.
    pub due: String,
    /// The run that was submitted.
    pub run: Option<String>,
    /// Its state, unless it was deleted.
    pub state: Option<RunState>,
    /// The run is a pipeline whose steps were all taken from earlier runs.
    pub reused: bool,
    /// Why there is no run; it begins with `skipped` or `refused`.
    pub reason: Option<String>,
    /// The times before this one that passed while no controller led or no run could be submitted.
    pub missed: u64,
}

impl ScheduledTime {
    /// The word with which the `reason` of a refused run begins, in the API and as it is stored.
    pub const REFUSED: &str = "refused";

    /// Returns `true` if the run for this time was refused, rather than submitted or skipped.
    pub fn was_refused(&self) -> bool {
        self.reason.as_ref().is_some_and(|reason| reason.starts_with(Self::REFUSED))
    }
}

/// The answer to a request that submits the job of a schedule at once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScheduleTriggered {
    /// The name of the run.
    pub run: String,
    /// What the run lacks, such as the shell variables of the schedule's owner.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
