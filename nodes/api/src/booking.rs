//! Types of the booking routes.

use crate::asset::PutEffect;
use crate::times::{Timestamp, format_wall};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Not;
use tidegate_scheduler::booking::BookingWindow;
use tidegate_spec::BookingTimeKeys;
use utoipa::ToSchema;

/// A booking, with the keys of its file. It needs one of `gpus`, `machines` and `whole_pool`, one of `team`, `users` and
/// `maintenance`, and one of `end` and `duration`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BookingPut {
    /// The pool. If absent, it is that of the first machine, or else the default pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// The number of GPUs, which the scheduler chooses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpus: Option<u32>,
    /// The model that those GPUs must have, such as `A100`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpu_model: Option<String>,
    /// The names of machines, or of nodes such as `n7`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<String>,
    /// Whether every machine of the pool is booked.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub whole_pool: bool,
    /// The team whose runs may use the booking.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// The users whose runs may use the booking.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<String>,
    /// Whether no run may use the booking.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub maintenance: bool,
    /// When it starts, such as `2027-03-31 18:00`, `friday 09:00` or `now`.
    pub start: String,
    /// When it ends. A weekday or a time of day means the first one after the start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
    /// How long it lasts, such as `4h`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration: Option<String>,
    /// The zone of these times, such as `Europe/Berlin`. If absent, a new booking gets that of the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// Whether it repeats every week at the same local time.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub weekly: bool,
    /// The last date on which a weekly booking may start, such as `2027-06-30`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeat_until: Option<String>,
    /// What the booking is for.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

impl BookingPut {
    /// Returns the keys that define when the booking applies.
    pub fn select_time_keys(&self) -> BookingTimeKeys<'_> {
        BookingTimeKeys {
            start: &self.start,
            end: self.end.as_deref(),
            duration: self.duration.as_deref(),
            is_weekly: self.weekly,
            repeat_until: self.repeat_until.as_deref(),
        }
    }
}

/// Machines or GPUs that are kept for a team, for some users or for maintenance.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct BookingView {
    /// The name, which is unique in the workspace.
    pub name: String,
    /// The workspace that owns the pool.
    pub workspace: String,
    /// The pool that has the booked machines or GPUs.
    pub pool: String,
    /// Whether it holds now.
    pub state: BookingState,
    /// Who holds it, as text, such as `team nlp` or `maintenance`.
    pub holder: String,
    /// What it holds, as text, such as `16 GPUs`.
    pub resources: String,
    /// The keys with which it was applied.
    pub definition: BookingPut,
    /// The zone in which its times are read.
    pub time_zone: String,
    /// The windows that have not ended, up to a year ahead, or the last one if all have ended.
    pub windows: Vec<BookingWindowView>,
    /// What it holds of each node in its next window. Absent in the response to a change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<BookedNodeView>,
    /// The runs that its next window stops, unless they end earlier than expected. Absent in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stops: Vec<DisplacedRunView>,
    /// Reasons why it may not do what its operator expects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Whether a booking holds now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BookingState {
    /// Its next window has not started.
    Upcoming,
    /// It holds now.
    Active,
    /// All its windows have passed.
    Ended,
}

impl fmt::Display for BookingState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            BookingState::Upcoming => "upcoming",
            BookingState::Active => "active",
            BookingState::Ended => "ended",
        })
    }
}

/// A period in which a booking holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BookingWindowView {
    /// When it starts.
    pub from: Timestamp,
    /// When it ends.
    pub until: Timestamp,
}

impl From<&BookingWindow> for BookingWindowView {
    fn from(window: &BookingWindow) -> BookingWindowView {
        BookingWindowView {
            from: Timestamp(format_wall(window.from)),
            until: Timestamp(format_wall(window.until)),
        }
    }
}

/// What a booking holds of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BookedNodeView {
    /// The name of the node.
    pub node: String,
    /// The name of its machine, if that joined by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<String>,
    /// The number of booked GPUs.
    pub gpus: u32,
    /// Whether all of the node is booked.
    pub whole: bool,
}

/// A run that a booking stops and queues again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DisplacedRunView {
    /// The name of the run.
    pub name: String,
    /// The user who submitted it.
    pub owner: String,
    /// How many of its elements are stopped.
    pub elements: u32,
}

/// What applying a booking has done, or would do.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct BookingApplied {
    /// Whether the booking is new, changed or unchanged.
    pub effect: PutEffect,
    /// The booking after the change.
    #[serde(flatten)]
    pub booking: BookingView,
}

/// The current or next maintenance of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MaintenanceView {
    /// The name of its booking.
    pub booking: String,
    /// When it starts and ends.
    #[serde(flatten)]
    pub window: BookingWindowView,
}

/// What a booking has held in one month, and what its holder has used of that.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct BookingUsageView {
    /// The month in UTC, such as `2027-03`.
    pub month: String,
    /// The workspace of the booking.
    pub workspace: String,
    /// The name of the booking.
    pub booking: String,
    /// Who held it, as text, such as `team nlp`.
    pub holder: String,
    /// The GPU-hours that it has held.
    pub booked_gpu_hours: f64,
    /// The part of those that the holder's runs have used.
    pub used_gpu_hours: f64,
    /// The vCPU-hours that it has held.
    pub booked_vcpu_hours: f64,
    /// The part of those that the holder's runs have used.
    pub used_vcpu_hours: f64,
}
