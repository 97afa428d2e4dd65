//! The holder and the windows of a booking, and the limits on personal bookings.

use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A period of wall time, which includes `from` and excludes `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BookingWindow {
    pub from: WallMicros,
    pub until: WallMicros,
}

/// The holder of a booking, which determines whose runs may use it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum BookingHolder {
    /// The booking is for maintenance, and nothing is lent.
    Nobody,
    /// The runs that are charged to this team.
    Team(String),
    /// The runs of these users.
    Users(BTreeSet<String>),
}

/// The limits within which people can book GPUs of a pool for themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PersonalBookingLimits {
    /// The maximum number of GPUs that a person has booked at one time.
    pub gpus: u32,
    /// The maximum total length of a person's bookings that have not ended.
    pub duration: Millis,
    /// The maximum time from now until a booking starts.
    pub ahead: Millis,
    /// The maximum number of a person's bookings that have not ended, or `None` if any number is allowed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
}

impl PersonalBookingLimits {
    /// Creates the limits.
    pub fn new(gpus: u32, duration: Millis, ahead: Millis) -> PersonalBookingLimits {
        PersonalBookingLimits { gpus, duration, ahead, count: None }
    }
}
