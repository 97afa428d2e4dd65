//! The demand of a run, and the other inputs of a pass over a pool.

use std::collections::BTreeSet;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::policy::Topology;
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::{Millis, WallMicros};

/// The duration that is assumed for a run without an expected time, to decide whether it crosses a booking.
pub(crate) const ASSUMED_TIME: Millis = Millis::seconds(24 * 3600);

/// The resources and time that a run requests. A team's runs with equal demands start in their queue order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NaiveDemand {
    pub(crate) need: Need,
    /// The number of elements that start together: all members of a gang, and otherwise 1.
    pub(crate) members: u32,
    pub(crate) topology: Topology,
    /// The expected time, or the predicted one if that is shorter.
    pub(crate) time: Millis,
    /// The minimum time by which the run must start before a booking for others.
    pub(crate) lead: Millis,
    pub(crate) may_cross: bool,
    /// The hash of the run's requirements for a node, and its level of service. They serve only to distinguish demands.
    pub(crate) kind: (u64, u8),
}

/// Rounds `span` up to a number that has at most four significant bits.
fn round_up(span: Millis) -> Millis {
    let mut unit = 1u64;
    while span.0 / unit >= 16 {
        unit *= 2;
    }
    Millis(span.0.div_ceil(unit).saturating_mul(unit))
}

impl NaiveDemand {
    pub(crate) fn of(run: &Run) -> NaiveDemand {
        let settings = run.terms.as_ref();
        let gang = settings.and_then(|settings| settings.gang);
        let expected = settings.and_then(|settings| settings.expected_time);
        let predicted = settings.and_then(|settings| settings.predicted_time);
        let lead = expected.filter(|time| *time != Millis::NEVER).map_or(ASSUMED_TIME, round_up);
        let may_cross = run.may_cross_bookings();
        NaiveDemand {
            need: run.need,
            members: if gang.is_some() { run.elements.count() } else { 1 },
            topology: gang.map_or(Topology::Any, |gang| gang.topology),
            time: round_up(
                run.backfill_time().or(expected.into_iter().chain(predicted).min()).unwrap_or(Millis::NEVER),
            ),
            lead: if may_cross { lead.min(round_up(run.grace.after(Millis::seconds(1)))) } else { lead },
            may_cross,
            kind: settings.map_or((0, 0), |settings| (settings.require, settings.service.level)),
        }
    }
}

/// The inputs of a pass besides the state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PassContext<'a> {
    pub(crate) silent: &'a BTreeSet<NodeId>,
    pub(crate) now: Millis,
    pub(crate) wall: WallMicros,
    /// The waiting time after which nodes are reserved for a run even if it is not known when they will be free.
    pub(crate) reserve_after: Millis,
}
