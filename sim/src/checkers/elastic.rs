//! Promises about elastic runs: which sizes they have, when they change them, and what comes of it.

pub(super) mod growth_has_effect;
pub(super) mod resizes_are_bounded;
pub(super) mod sizes_are_in_range;

use super::AppliedEntry;
use super::planned_stops::{VictimStop, list_stops};
use tidegate_scheduler::message::StopCause;

/// Lists the resizes of an entry, without those that `apply` has refused.
fn list_resizes<'a>(at: &AppliedEntry<'a>) -> Vec<VictimStop<'a>> {
    let mut stops = list_stops(at);
    stops.retain(|stop| {
        matches!(stop.cause, StopCause::Growing | StopCause::Shrinking)
            && at.after.attempt(stop.fence).is_some_and(|attempt| attempt.stopping == Some(stop.cause))
    });
    stops
}
