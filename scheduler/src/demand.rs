//! Defines `Demand`, the requirements that a run places on its pool.
//!
//! Runs with equal demands are planned together, so the queue is organised by demand and not by run.

use crate::limits::agreed;
use crate::policy::Topology;
use crate::resources::Need;
use crate::time::Millis;
use std::fmt;

/// The requirements that a run places on its pool. Runs with equal demands are planned together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Demand {
    pub need: Need,
    /// The number of elements that must start together. It is 1 unless the run is a gang.
    pub members: u32,
    pub topology: Topology,
    /// The expected or predicted duration of one element, rounded up, or `Millis::NEVER` if it is unknown.
    pub time: Millis,
    /// A key for the node labels that the run requires. It is equal for runs that require the same labels, and 0 for
    /// runs that require none.
    pub require: u64,
    /// The time by which the run must start ahead of a booking for others in order to use the booked resources. It is
    /// never based on a prediction.
    pub lead: Millis,
    /// Whether the run may be stopped for a booking, and so may borrow booked resources that the holder leaves idle.
    pub may_cross: bool,
    /// The [level](crate::state::runs::RunService::level) of the execution time that the run has received so far.
    pub service_level: u8,
}

impl Demand {
    /// Creates the demand of a run that is not a gang and has no `expected_time`.
    pub fn plain(need: Need) -> Demand {
        Demand {
            need,
            members: 1,
            topology: Topology::Any,
            time: Millis::NEVER,
            require: 0,
            lead: agreed::ASSUMED_RUN_TIME,
            may_cross: false,
            service_level: 0,
        }
    }
}

impl fmt::Display for Demand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.members, self.topology) {
            (1, _) => write!(f, "{}", self.need),
            (n, Topology::Any) => write!(f, "{} on each of {n} nodes at once", self.need),
            (n, Topology::Preferred) => write!(f, "{} on each of {n} nodes near to each other", self.need),
            (n, Topology::Required) => write!(f, "{} on each of {n} nodes of one domain", self.need),
        }
    }
}

/// Rounds a duration up to four significant bits, which adds an eighth at most. Similar estimates become equal, so
/// the number of demands stays small.
pub fn rounded(span: Millis) -> Millis {
    let extra = (u64::BITS - span.0.leading_zeros()).saturating_sub(4);
    let unit = 1u64 << extra;
    Millis(span.0.div_ceil(unit).saturating_mul(unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_rounded_up_by_an_eighth_at_most() {
        for span in [0, 1, 15, 16, 17, 1000, 3_600_000, 3_600_001, u64::MAX >> 8] {
            let up = rounded(Millis(span)).0;
            assert!(up >= span && up - span <= span / 8, "{span} was rounded up to {up}");
        }
        assert_eq!(rounded(Millis(15)), Millis(15));
        assert_eq!(rounded(Millis::NEVER), Millis::NEVER);
    }
}
