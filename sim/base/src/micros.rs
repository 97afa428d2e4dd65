//! Moments and durations of virtual time.

use std::fmt;

/// Microseconds of virtual time: a moment since the start of the simulation, or a duration.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Micros(pub u64);

impl Micros {
    #[inline]
    pub const fn millis(millis: u64) -> Micros {
        Micros(millis * 1000)
    }

    #[inline]
    pub const fn seconds(seconds: u64) -> Micros {
        Micros(seconds * 1_000_000)
    }

    /// Returns the moment `span` after `self`, saturating on overflow.
    #[inline]
    pub fn after(self, span: Micros) -> Micros {
        Micros(self.0.saturating_add(span.0))
    }

    /// Returns the time elapsed from `earlier` to `self`, or 0 if `earlier` is later than `self`.
    #[inline]
    pub fn since(self, earlier: Micros) -> Micros {
        Micros(self.0.saturating_sub(earlier.0))
    }
}

impl fmt::Debug for Micros {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}s", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

impl fmt::Display for Micros {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>4}.{:06}", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}
