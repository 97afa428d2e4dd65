//! Back-off for a machine that a controller refuses because it looks like a clone of a connected one.

use std::time::{Duration, Instant};

/// After a reboot, a machine is refused until its old link has timed out. So it retries quickly for this long.
const REBOOT: Duration = Duration::from_secs(10);
/// The pause between attempts during [`REBOOT`].
const REBOOT_PAUSE: Duration = Duration::from_secs(1);
/// A copy dials rarely, so that the first machine is connected again before it, whichever controller restarts.
const PAUSE: Duration = Duration::from_secs(60);

/// Refusals since the last link that a controller accepted.
#[derive(Debug, Default)]
pub(super) struct CopyRefusals {
    first: Option<Instant>,
}

impl CopyRefusals {
    /// Notes a refusal. Returns the pause before the next attempt, in addition to the dialer's own.
    pub(super) fn record_refusal(&mut self, now: Instant) -> Duration {
        let first = *self.first.get_or_insert(now);
        if now.duration_since(first) < REBOOT { REBOOT_PAUSE } else { PAUSE }
    }

    /// Notes a link that a controller accepted.
    pub(super) fn record_accepted(&mut self) {
        self.first = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_dials_rarely_and_a_machine_after_a_reboot_does_not() {
        let mut refusals = CopyRefusals::default();
        let started = Instant::now();
        let at = |seconds| started + Duration::from_secs(seconds);
        assert_eq!([0, 4, 9].map(|second| refusals.record_refusal(at(second))), [REBOOT_PAUSE; 3]);
        assert_eq!([10, 70].map(|second| refusals.record_refusal(at(second))), [PAUSE; 2]);
        refusals.record_accepted();
        assert_eq!(refusals.record_refusal(at(500)), REBOOT_PAUSE);
    }
}
