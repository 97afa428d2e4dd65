//! Time in the core: integers from a driver or from a log entry.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The longest time between two entries while use or cost is counted, and the most that a new leader adds to the cluster's time.
pub(crate) const LONGEST_QUIET: Millis = Millis::seconds(60);

/// Milliseconds, as a duration or as a point in time. A point counts from the creation of the group (`State::now`),
/// or from the start of the driver.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Millis(pub u64);

impl Millis {
    /// A point in time that never comes.
    pub const NEVER: Millis = Millis(u64::MAX);

    /// A duration of whole seconds.
    pub const fn seconds(seconds: u64) -> Millis {
        Millis(seconds.saturating_mul(1000))
    }

    /// Adds a duration to this point in time, saturating at [`Millis::NEVER`].
    pub fn after(self, span: Millis) -> Millis {
        Millis(self.0.saturating_add(span.0))
    }

    /// The time since `earlier`; 0 if that is in the future.
    pub fn since(self, earlier: Millis) -> Millis {
        Millis(self.0.saturating_sub(earlier.0))
    }
}

impl fmt::Debug for Millis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ms", self.0)
    }
}

impl fmt::Display for Millis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            ms if ms < 1000 => write!(f, "{ms} ms"),
            ms if ms < 120_000 => write!(f, "{}.{} s", ms / 1000, ms % 1000 / 100),
            ms => write!(f, "{} min", ms / 60_000),
        }
    }
}

/// Microseconds of wall time since 1970, for records, budget periods and `keep_until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WallMicros(pub u64);

impl WallMicros {
    pub(crate) fn after(self, span: Millis) -> WallMicros {
        WallMicros(self.0.saturating_add(span.0.saturating_mul(1000)))
    }

    pub(crate) fn before(self, span: Millis) -> WallMicros {
        WallMicros(self.0.saturating_sub(span.0.saturating_mul(1000)))
    }
}

/// The driver's clocks when an input arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Moment {
    /// Monotonic time since the driver started.
    pub elapsed: Millis,
    pub wall: WallMicros,
}
