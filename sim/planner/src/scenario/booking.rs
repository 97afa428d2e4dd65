//! Bookings and maintenance in a pool of machines.

use serde::{Deserialize, Serialize};
use tidegate_scheduler::booking::BookingHolder;
use tidegate_scheduler::time::Millis;

/// Resources that are kept for a team, for some users or for maintenance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScenarioBooking {
    /// Required, and unlike the names of other bookings.
    pub name: String,
    /// The name of a pool that lists its machines. Required.
    pub pool: String,
    pub holder: BookingHolder,
    pub resources: ScenarioResources,
    /// When it begins, counted from the beginning of the workload.
    pub from: Millis,
    pub lasts: Millis,
    /// The time from one beginning to the next; when absent, it does not recur.
    #[serde(default)]
    pub every: Option<Millis>,
    /// If this is given, the maintenance is not booked. Its machines are drained at this moment instead, with its beginning as
    /// the deadline, and are resumed at its end.
    #[serde(default)]
    pub drain_at: Option<Millis>,
}

/// What a booking holds of its pool.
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
