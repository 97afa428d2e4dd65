//! The core's time types, which are integers supplied by a driver or read from a log entry.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The maximum time between two log entries while usage or cost is being counted. Also the maximum by which a new
/// leader advances cluster time.
#[doc(hidden)]
pub const LONGEST_QUIET: Millis = Millis::seconds(60);

/// A duration or a point in time, in milliseconds. A point in time counts either from the creation of the Raft group
/// (`State::now`) or from the start of the driver.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Millis(pub u64);

impl Millis {
    /// A point in time that never comes.
    pub const NEVER: Millis = Millis(u64::MAX);

    /// Creates a duration from whole seconds, saturating on overflow.
    #[inline]
    pub const fn seconds(seconds: u64) -> Millis {
        Millis(seconds.saturating_mul(1000))
    }

    /// Adds a duration to this point in time, saturating at [`Millis::NEVER`].
    #[inline]
    pub fn after(self, span: Millis) -> Millis {
        Millis(self.0.saturating_add(span.0))
    }

    /// Returns the time elapsed from `earlier` to `self`, or 0 if `earlier` is later than `self`.
    #[inline]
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

/// A wall-clock time in microseconds since the Unix epoch, used for records, budget periods and `keep_until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WallMicros(pub u64);

impl WallMicros {
    #[doc(hidden)]
    #[inline]
    pub fn after(self, span: Millis) -> WallMicros {
        WallMicros(self.0.saturating_add(span.0.saturating_mul(1000)))
    }

    #[doc(hidden)]
    #[inline]
    pub fn before(self, span: Millis) -> WallMicros {
        WallMicros(self.0.saturating_sub(span.0.saturating_mul(1000)))
    }
}

/// The readings of the driver's clocks at the time an input arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Moment {
    /// Monotonic time since the driver started.
    pub elapsed: Millis,
    pub wall: WallMicros,
}
