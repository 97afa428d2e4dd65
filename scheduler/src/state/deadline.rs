//! Decides whether a run that may be interrupted keeps pace with its deadline, by the rule Uniform Progress (Wu and
//! others, "Can't Be Late: Optimizing Spot Instance Savings under Deadlines", NSDI 2024).
//!
//! The work is spread evenly over the time until the deadline. A run that falls behind works on dedicated VMs until it
//! is ahead by the time of two changes of VMs. A run without time to spare stays there.

use crate::time::Millis;

/// The amount of work of a run with a deadline, and the time available for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadline {
    /// The time that all work takes without interruption.
    pub work: Millis,
    /// Time from submission until the deadline.
    pub span: Millis,
    /// Time that is lost when the run moves to another VM.
    pub change: Millis,
}

impl Deadline {
    /// Returns `true` if an idle run is behind schedule and must start again, given the work `done` and the time
    /// `passed` since submission.
    pub fn is_behind(&self, done: Millis, passed: Millis) -> bool {
        passed > self.behind_after(done)
    }

    /// Returns `true` if less time is left until the deadline than the remaining work and two changes of VMs take.
    pub fn is_last(&self, done: Millis, passed: Millis) -> bool {
        let left = self.work.0.saturating_sub(done.0);
        passed.0.saturating_add(left).saturating_add(self.change.0.saturating_mul(2)) > self.span.0
    }

    /// Returns the time after submission until which a run that has `done` that much work may be idle.
    pub fn behind_after(&self, done: Millis) -> Millis {
        let even = u128::from(done.0) * u128::from(self.span.0) / u128::from(self.work.0.max(1));
        let last = self.work.0.saturating_sub(done.0).saturating_add(self.change.0.saturating_mul(2));
        let last = self.span.0.saturating_sub(last);
        Millis(u64::try_from(even).unwrap_or(u64::MAX).min(last))
    }

    /// Returns the time for which a working run must continue until it is far enough ahead to pause. Returns `None` if
    /// the run may not pause any more, or completes before then.
    pub fn ahead_in(&self, done: Millis, passed: Millis) -> Option<Millis> {
        let left = self.work.0.saturating_sub(done.0);
        let spare = self.span.0.checked_sub(self.work.0).filter(|spare| *spare > 0)?;

        // A run that pauses must have time to get a VM before it is behind again.
        if self.is_last(done, passed.after(self.change)) {
            return None;
        }
        let due = (u128::from(passed.0) + 2 * u128::from(self.change.0)) * u128::from(self.work.0);
        let shortfall = due.saturating_sub(u128::from(done.0) * u128::from(self.span.0));
        let more = u64::try_from(shortfall.div_ceil(u128::from(spare))).ok()?;
        (more < left).then_some(Millis(more))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hours(hours: f64) -> Millis {
        Millis((hours * 3_600_000.0) as u64)
    }

    /// Ten hours of work within twenty hours; a change of VMs takes a quarter of an hour.
    #[test]
    fn a_deadline_expects_uniform_progress() {
        let deadline = Deadline { work: hours(10.0), span: hours(20.0), change: hours(0.25) };
        assert_eq!(deadline.behind_after(hours(2.75)), hours(5.5));
        assert!(!deadline.is_behind(hours(2.75), hours(5.5)) && deadline.is_behind(hours(2.75), hours(5.6)));
        assert_eq!(deadline.ahead_in(hours(2.75), hours(5.75)), Some(hours(0.75)));
        assert_eq!(deadline.ahead_in(hours(3.5), hours(6.5)), Some(Millis(0)));

        // Too little time is left before the deadline to pause the run again.
        assert_eq!(deadline.behind_after(hours(9.9)), hours(19.4));
        assert_eq!(deadline.ahead_in(hours(0.0), hours(9.6)), None);
    }

    #[test]
    fn a_run_that_is_ahead_is_not_behind_for_one_change_of_vms() {
        let mut count = 0;
        for (work, span, change) in [(60, 180, 2), (60, 180, 20), (60, 70, 1), (100, 400, 60)] {
            let [work, span, change] = [work, span, change].map(Millis::seconds);
            let deadline = Deadline { work, span, change };
            for passed in (0..span.0).step_by(1000).map(Millis) {
                for done in (0..work.0).step_by(1000).map(Millis) {
                    if deadline.ahead_in(done, passed) == Some(Millis(0)) {
                        assert!(
                            !deadline.is_behind(done, passed.after(change)),
                            "{deadline:?} {done} {passed}"
                        );
                        count += 1;
                    }
                }
            }
        }
        assert!(count > 1000, "only {count} runs are ahead");
    }

    #[test]
    fn extreme_durations_do_not_overflow() {
        let never = Deadline { work: Millis(0), span: Millis(0), change: Millis(0) };
        assert!(never.is_behind(Millis(0), Millis(1)) && never.ahead_in(Millis(0), Millis(0)).is_none());
        let max = Deadline { work: Millis(u64::MAX / 4), span: Millis(u64::MAX / 2), change: Millis(60_000) };
        assert!(!max.is_behind(Millis(u64::MAX / 8), Millis(1)));
        assert!(max.ahead_in(Millis(1), Millis(2)).is_some());
    }
}
