//! What a run demands of its pool. Equal demands are planned as one, so the queue is kept by demand and not by run.

use crate::limits::agreed;
use crate::policy::Topology;
use crate::resources::Need;
use crate::time::Millis;
use std::fmt;

/// What a run demands of its pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Demand {
    pub need: Need,
    /// Elements that start at once; 1 unless the run is a gang.
    pub members: u32,
    pub topology: Topology,
    /// The expected or predicted time of an element, rounded up; `NEVER` if unknown.
    pub time: Millis,
    /// Equal for runs that require the same labels; 0 for those that require none.
    pub require: u64,
    /// How long before a booking for others the run must start to use its resources. This never rests on a prediction.
    pub lead: Millis,
    /// Whether the run may be stopped for a booking, and so may borrow what a holder leaves idle.
    pub may_cross: bool,
    /// The [level](crate::state::runs::RunService::level) of the time that the run has had.
    pub service_level: u8,
}

impl Demand {
    /// The demand of a run without a gang and without an `expected_time`.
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
