//! The scheduling rules as an executable specification, for clusters that are small enough to search by brute force.
//!
//! Nothing below this module uses the scheduler. The rules come from the manual, and they accept every outcome that it
//! allows, so they never choose a placement or walk a queue. Read the modules in the order `cluster`, `amounts`, `fit`, `order`,
//! `rights`, and then the properties in `starts`, `stops`, `rest` and `partitions`.

pub(crate) mod amounts;
pub(crate) mod cluster;
pub(crate) mod finding;
mod fit;
pub(crate) mod gpu_set;
mod order;
pub(crate) mod partitions;
pub(crate) mod rest;
mod rights;
pub(crate) mod starts;
pub(crate) mod stops;

use std::ops::RangeInclusive;

/// A time or a duration, in seconds.
pub(crate) type Seconds = u64;

/// The two ways to read a rule that leaves the scheduler some freedom.
///
/// A decision is wrong if `May` forbids it, and the lack of a decision is wrong if `Must` calls for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RuleReading {
    May,
    Must,
}

impl RuleReading {
    /// Returns the duration with which the scheduler plans. It may round a duration up by an eighth.
    fn round(self, duration: Seconds) -> Seconds {
        match self {
            RuleReading::May => duration,
            RuleReading::Must => duration + duration.div_ceil(8),
        }
    }
}

pub(crate) const HOUR: Seconds = 3600;
const DAY: Seconds = 24 * HOUR;

/// The time for which a pool preempts nothing after a preemption.
pub(crate) const COOLDOWN: Seconds = 10;
/// A run whose start is unknown gets a reservation after this wait.
const RESERVATION_WAIT: Seconds = HOUR;
/// A run that has moved to another pool may stay there for this long.
const SETTLING_TIME: Seconds = 30;
/// The scheduler expects a new VM after this time, until it has seen one boot.
pub(crate) const EXPECTED_BOOT_TIME: Seconds = 60;
/// An elastic run is resized "just after a checkpoint" within this time of one.
const FRESH_FOR_RESIZE: Seconds = 120;
/// An elastic run on VMs may grow without a checkpoint for this long after its start, while further VMs arrive.
const GATHERING_TIME: Seconds = 600;
/// The scheduler bounds the wait for an elastic run's next checkpoint by a time within this range.
const SHRINK_WAIT: RangeInclusive<Seconds> = 60..=2 * HOUR;
/// A run with a long grace period gets its notice before a booking even if the holder has not asked for its GPUs. The
/// scheduler draws the line within this range.
const LONG_GRACE: RangeInclusive<Seconds> = 120..=600;
