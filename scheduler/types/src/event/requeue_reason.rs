//! Converts between a `StopCause` and the sentence that explains why an element was queued again.
//!
//! History stores only the sentence, so one table is used both to write it and to parse it.

use crate::message::{End, StopCause};

/// The reason recorded for attempts whose node was evicted without notice.
#[doc(hidden)]
pub const EVICTED_AT_ONCE: &str = "its VM was evicted";

#[doc(hidden)]
pub const CAPPED: &str = "stopped: `max_monthly_cost` is reached";

const CAUSES: [(StopCause, &str); 14] = [
    (StopCause::Evicted, "stopped: its node was taken away"),
    (StopCause::Preempted, "stopped: a more entitled run needed its resources"),
    (StopCause::GangBroken, "stopped: its gang starts again"),
    (StopCause::Postponed, "stopped: it is ahead of its deadline and returns to cheaper VMs"),
    (StopCause::NodeLeaving, "stopped: the cluster was stopped"),
    (StopCause::Drained, "stopped: the deadline for draining its node has passed"),
    (StopCause::Capped, CAPPED),
    // Histories of releases up to 0.6.0 have this sentence.
    (StopCause::Capped, "stopped and held: `max_monthly_cost` is reached"),
    (StopCause::Booked, "stopped: its resources are booked for others or for maintenance"),
    (StopCause::Yielded, "stopped: it yielded at a checkpoint to a run that has had less time"),
    (StopCause::Relocated, "stopped: it moves to another node, which makes room for a waiting run"),
    (StopCause::Growing, "stopped: it restarts with more instances"),
    (StopCause::Shrinking, "stopped: it gives borrowed instances back to a waiting run"),
    (StopCause::Economizing, "stopped: it moves to a VM on which it costs less"),
];

/// Returns the sentence that explains why an element is queued again after its attempt reported `end`.
#[doc(hidden)]
pub fn write(end: &End, stopping: Option<StopCause>) -> String {
    match CAUSES.iter().find(|(cause, _)| stopping == Some(*cause)) {
        Some((_, sentence)) if *end == End::Stopped => (*sentence).to_owned(),
        _ => end.to_string(),
    }
}

/// Parses a requeue `reason` back into the cause for which the attempt was stopped. Returns `None` if the attempt ended
/// in another way.
pub fn cause(reason: &str) -> Option<StopCause> {
    if reason == EVICTED_AT_ONCE {
        return Some(StopCause::Evicted);
    }
    CAUSES.iter().find(|(_, sentence)| *sentence == reason).map(|(cause, _)| *cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evictions_are_parsed_from_requeue_reasons_without_false_matches() {
        let evicted = Some(StopCause::Evicted);
        assert_eq!(cause(&write(&End::Stopped, evicted)), evicted);
        assert_eq!(cause(EVICTED_AT_ONCE), evicted);
        assert_eq!(cause(&write(&End::System { reason: "cannot read evicted.csv".into() }, None)), None);
    }
}
