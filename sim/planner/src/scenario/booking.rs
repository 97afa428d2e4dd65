//! Bookings and maintenance in a pool of machines.

use serde::{Deserialize, Serialize};
use tidegate_scheduler::booking::BookingHolder;
use tidegate_scheduler::time::Millis;

/// Resources that are kept for a team, for some users or for maintenance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScenarioBooking {
    /// The booking's name, which must be unique. Required.
    pub name: String,
    /// The name of a pool that lists its machines. Required.
    pub pool: String,
    pub holder: BookingHolder,
    pub resources: ScenarioResources,
    /// The start of the booking, relative to the beginning of the workload.
    pub from: Millis,
    pub lasts: Millis,
    /// The time from one start of the booking to the next. If `None`, the booking does not recur.
    #[serde(default)]
    pub every: Option<Millis>,
    /// If set, the maintenance is not booked. Instead, its machines are drained at this time, with `from` as the
    /// deadline, and are resumed when the maintenance ends.
    #[serde(default)]
    pub drain_at: Option<Millis>,
}

/// The resources of a pool that a booking holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScenarioResources {
    WholePool,
    /// The machines with these names.
    Machines(Vec<String>),
    /// This many GPUs, of any model unless one is given.
    Gpus {
        count: u32,
        model: Option<String>,
    },
}
