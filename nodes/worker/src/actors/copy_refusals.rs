//! How often a machine dials that a controller takes for a copy of another one.

use std::time::{Duration, Instant};

/// A machine that was started anew is refused until its earlier link has timed out, and must be back soon after that.
const REBOOT: Duration = Duration::from_secs(10);
/// The pause during that time.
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
    pub(super) fn refused(&mut self, now: Instant) -> Duration {
        let first = *self.first.get_or_insert(now);
        if now.duration_since(first) < REBOOT { REBOOT_PAUSE } else { PAUSE }
    }

    /// Notes a link that a controller accepted.
    pub(super) fn accepted(&mut self) {
        self.first = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_dials_rarely_and_a_machine_after_a_reboot_does_not() {
        let mut refusals = CopyRefusals::default();
        let begun = Instant::now();
        let at = |seconds| begun + Duration::from_secs(seconds);
        assert_eq!([0, 4, 9].map(|second| refusals.refused(at(second))), [REBOOT_PAUSE; 3]);
        assert_eq!([10, 70].map(|second| refusals.refused(at(second))), [PAUSE; 2]);
        refusals.accepted();
        assert_eq!(refusals.refused(at(500)), REBOOT_PAUSE);
    }
}
