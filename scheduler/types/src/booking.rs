//! The holder and the windows of a booking.

use crate::time::WallMicros;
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
