//! Tracks blobs that were refused for lack of disk space. The cluster's status shows the reason, and leadership may
//! have to move to a controller with more space.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The time for which a refusal is reported. Nodes retry within seconds, so a lasting shortage is recorded again before
/// it expires.
const REPORTED_FOR: Duration = Duration::from_secs(15);
/// The time for which a leader tries to give up leadership. If it is still the leader afterwards, no other controller
/// has more space, and it accepts new runs again.
const YIELD_FOR: Duration = Duration::from_secs(20);
/// The delay before a leader tries again to give up leadership. A controller that gave up leadership does not lead
/// within this time if another controller can.
const YIELD_AGAIN_AFTER: Duration = Duration::from_secs(600);

/// A record of the latest refusals to store a blob. Clones share the record.
#[derive(Clone, Default)]
pub(crate) struct Shortage(Arc<Mutex<Option<ShortageRecord>>>);

#[derive(Clone)]
struct ShortageRecord {
    /// The reason of the first refusal. Later reasons differ only in the number of free bytes.
    reason: String,
    /// The size of the largest blob that did not fit on this controller's disk, in bytes.
    needed: u64,
    /// The time of the latest refusal. Refusals less than [`YIELD_AGAIN_AFTER`] apart belong to the same shortage.
    last: Instant,
    yields: Option<YieldPeriod>,
}

/// A period during which this controller is the leader although its disk is out of space.
#[derive(Clone, Copy)]
struct YieldPeriod {
    started: Instant,
    last: Instant,
}

impl Shortage {
    /// Records a refusal. `needed` is the size of the blob in bytes, or 0 if the full disks are those of other
    /// controllers.
    pub(crate) fn add(&self, reason: &str, needed: u64, now: Instant) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let before = known.take().filter(|before| now.duration_since(before.last) < YIELD_AGAIN_AFTER);
        *known = Some(match before {
            Some(before) if now.duration_since(before.last) < REPORTED_FOR => {
                ShortageRecord { needed: before.needed.max(needed), last: now, ..before }
            }
            before => {
                tracing::warn!(%reason, "results or uploads cannot be stored");
                let yields = before.and_then(|before| before.yields);
                ShortageRecord { reason: reason.to_owned(), needed, last: now, yields }
            }
        });
    }

    /// Returns the reason for the current shortage, or `None` if there was no recent refusal.
    pub(crate) fn reason(&self, now: Instant) -> Option<String> {
        self.known().filter(|known| now.duration_since(known.last) < REPORTED_FOR).map(|known| known.reason)
    }

    /// Returns the free disk space, in bytes, that another controller needs in order to lead instead of this one, or
    /// `None` if leadership should not move. Must be called every few seconds.
    pub(crate) fn space_needed_elsewhere(&self, leads: bool, now: Instant) -> Option<u64> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = known.as_mut().filter(|known| known.needed > 0)?;
        let since = now.duration_since(known.last);
        if !leads {
            return (since < YIELD_AGAIN_AFTER).then_some(known.needed);
        }
        // A brief loss of leadership does not start a new yield period, or controllers without space would pass
        // leadership around forever.
        let current = known.yields.filter(|yields| now.duration_since(yields.last) < YIELD_FOR);
        if since >= REPORTED_FOR {
            known.yields = current.map(|yields| YieldPeriod { last: now, ..yields });
            return None;
        }
        let started = current.map_or(now, |yields| yields.started);
        known.yields = Some(YieldPeriod { started, last: now });
        let lasts = now.duration_since(started).as_secs();
        (lasts % YIELD_AGAIN_AFTER.as_secs() < YIELD_FOR.as_secs()).then_some(known.needed)
    }

    fn known(&self) -> Option<ShortageRecord> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_persistent_disk_shortage_is_reported_with_its_first_reason() {
        let shortage = Shortage::default();
        let started = Instant::now();
        let at = |seconds| started + Duration::from_secs(seconds);
        assert_eq!(shortage.reason(started), None);
        shortage.add("9 bytes are free", 100, started);
        shortage.add("8 bytes are free", 50, at(10));
        assert_eq!(shortage.reason(at(20)).as_deref(), Some("9 bytes are free"));
        assert_eq!(shortage.reason(at(25)), None);
        shortage.add("7 bytes are free", 50, at(30));
        assert_eq!(shortage.reason(at(30)).as_deref(), Some("7 bytes are free"));
    }

    #[test]
    fn a_leader_without_disk_space_offers_to_step_down_for_a_limited_time() {
        let shortage = Shortage::default();
        let started = Instant::now();
        let at = |seconds| started + Duration::from_secs(seconds);
        shortage.add("the disks of others are full", 0, started);
        assert_eq!(shortage.space_needed_elsewhere(true, started), None);
        // The controller has been refusing the leader's blobs for a while before it becomes the leader itself.
        shortage.add("no space left", 100, started);
        let started = at(100);
        let at = |seconds| started + Duration::from_secs(seconds);
        let refuse = |seconds: std::ops::Range<u64>| {
            for second in seconds {
                shortage.add("no space left", 100, at(second));
                shortage.space_needed_elsewhere(true, at(second));
            }
        };
        refuse(0..19);
        assert_eq!(shortage.space_needed_elsewhere(true, at(19)), Some(100));
        refuse(20..30);
        assert_eq!(
            shortage.space_needed_elsewhere(true, at(29)),
            None,
            "no other controller has more space: this one accepts runs again"
        );
        assert_eq!(shortage.space_needed_elsewhere(false, at(29)), Some(100));
        assert_eq!(shortage.space_needed_elsewhere(false, at(700)), None);
        refuse(30..610);
        assert_eq!(shortage.space_needed_elsewhere(true, at(609)), Some(100), "others may have space by now");
    }
}
