//! Divides the time of attempts into the parts of goodput. This module does no I/O.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use tidegate_api::GoodputView;
use tidegate_scheduler::stall::SpentTime;
use tidegate_scheduler::time::WallMicros;
use tidegate_wire::usage::SaveTimes;

/// The timestamps of an attempt, in order. Those that the attempt has not reached yet are set to the current time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AttemptMoments {
    pub(crate) number: u32,
    pub(crate) queued: WallMicros,
    pub(crate) placed: WallMicros,
    pub(crate) started: WallMicros,
    pub(crate) exited: WallMicros,
    pub(crate) ended: WallMicros,
    pub(crate) fate: AttemptFate,
    pub(crate) spent: SpentTime,
    pub(crate) saves: Option<SaveTimes>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum AttemptFate {
    /// The attempt runs, has succeeded, or was cancelled and not retried.
    #[default]
    Kept,
    Failed,
    /// The attempt was evicted, preempted, lost, or restarted by a rule.
    Interrupted,
}

/// The parts of goodput, each in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TimeParts {
    pub(crate) kept: u64,
    queue: u64,
    start: u64,
    pub(crate) lost: u64,
    stalled: u64,
    storing: u64,
}

impl AddAssign for TimeParts {
    fn add_assign(&mut self, other: Self) {
        self.kept += other.kept;
        self.queue += other.queue;
        self.start += other.start;
        self.lost += other.lost;
        self.stalled += other.stalled;
        self.storing += other.storing;
    }
}

impl TimeParts {
    /// Returns the mean time of so many instances.
    pub(crate) fn divide(self, instances: u32) -> Self {
        let all = [self.kept, self.queue, self.start, self.lost, self.stalled, self.storing];
        let [kept, queue, start, lost, stalled, storing] = all.map(|micros| micros / u64::from(instances));
        Self { kept, queue, start, lost, stalled, storing }
    }

    /// Converts the parts to a view with the mean time per instance. Returns `None` if no time was spent.
    pub(crate) fn view(self, instances: u32) -> Option<GoodputView> {
        let total = self.kept + self.queue + self.start + self.lost + self.stalled + self.storing;
        let seconds = |micros: u64| (micros / u64::from(instances)) as f64 / 1e6;
        (total > 0).then(|| GoodputView {
            goodput: self.kept as f64 / total as f64,
            total_seconds: seconds(total),
            kept_seconds: seconds(self.kept),
            queue_seconds: seconds(self.queue),
            start_seconds: seconds(self.start),
            lost_seconds: seconds(self.lost),
            stalled_seconds: seconds(self.stalled),
            storing_seconds: seconds(self.storing),
        })
    }
}

pub(crate) type VisitAttempt<'a> = dyn FnMut(&AttemptMoments, TimeParts) + 'a;

/// Divides the time of `attempts` into the parts of goodput, and calls `visit` for each attempt. The attempts must
/// share their checkpoints: they are those of one element, or of all instances of a distributed run.
pub(crate) fn divide(attempts: &[AttemptMoments], visit: &mut VisitAttempt<'_>) {
    let mut by_number: BTreeMap<u32, Vec<&AttemptMoments>> = BTreeMap::new();
    for attempt in attempts {
        by_number.entry(attempt.number).or_default().push(attempt);
    }
    // A stored checkpoint may be incomplete, or differ from the previous one only in a log file. So work counts as kept only
    // up to the checkpoint from which later attempts resumed.
    let mut resumed_from = WallMicros(u64::MAX);
    for instances in by_number.values().rev() {
        let saved = match instances.iter().filter_map(|instance| instance.spent.saved).max() {
            Some(stored) => stored.min(resumed_from),
            // Only the attempt that is told to resume from it knows of a save outside the checkpoint directory.
            None if resumed_from.0 < u64::MAX => resumed_from,
            None => WallMicros(0),
        };
        // All instances of a distributed run share the outcome of the instance that ended the attempt.
        let fates = [AttemptFate::Interrupted, AttemptFate::Failed];
        let fate = fates.into_iter().find(|fate| instances.iter().any(|instance| instance.fate == *fate));
        // An attempt that resumes repeats the start-up of the attempt whose work it continues.
        let repeated = instances.iter().filter_map(|instance| {
            instance.saves.filter(|saves| instance.number > 1 && saves.resumed_from.0 > 0)?.startup_millis
        });
        let startup = repeated.max().unwrap_or(0).saturating_mul(1000);
        for instance in instances {
            let attempt = AttemptMoments { fate: fate.unwrap_or_default(), ..**instance };
            visit(&attempt, parts(&attempt, saved, startup));
        }
        let resumed = instances.iter().filter_map(|instance| Some(instance.saves?.resumed_from)).max();
        resumed_from = resumed_from.min(resumed.unwrap_or(resumed_from));
    }
}

fn parts(attempt: &AttemptMoments, saved: WallMicros, repeated_startup: u64) -> TimeParts {
    // The clocks of nodes and leaders may disagree, so clamp each timestamp between its neighbours.
    let placed = attempt.placed.0;
    let ended = attempt.ended.0.max(placed);
    let started = attempt.started.0.clamp(placed, ended);
    let exited = attempt.exited.0.clamp(started, ended);
    let stalled = attempt.spent.stalled.0.saturating_mul(1000).min(exited - started);
    let unsaved = exited - saved.0.clamp(started, exited);
    let lost = match attempt.fate {
        AttemptFate::Kept => 0,
        // A final upload after the exit resets `stalled_since_save`, even if only log files have changed.
        _ if attempt.spent.saved >= Some(attempt.exited) => unsaved.saturating_sub(stalled),
        _ => unsaved.saturating_sub(attempt.spent.stalled_since_save.0.saturating_mul(1000)),
    };
    let lost = lost.saturating_add(repeated_startup);
    let worked = exited - started - stalled;
    TimeParts {
        kept: worked.saturating_sub(lost),
        queue: placed.saturating_sub(attempt.queued.0),
        start: started - placed,
        lost: lost.min(worked),
        stalled,
        storing: ended - exited,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_scheduler::time::Millis;

    const MINUTE: u64 = 60_000_000;

    fn attempt(number: u32, minutes: [u64; 5], fate: AttemptFate, saved: Option<u64>) -> AttemptMoments {
        let [queued, placed, started, exited, ended] = minutes.map(|minute| WallMicros(minute * MINUTE));
        let spent =
            SpentTime { saved: saved.map(|minute| WallMicros(minute * MINUTE)), ..SpentTime::default() };
        AttemptMoments { number, queued, placed, started, exited, ended, fate, spent, saves: None }
    }

    /// The minutes that were kept, queued, starting, lost, stalled and storing.
    fn minutes(attempts: &[AttemptMoments]) -> [u64; 6] {
        let mut sum = TimeParts::default();
        divide(attempts, &mut |_, parts| sum += parts);
        [sum.kept, sum.queue, sum.start, sum.lost, sum.stalled, sum.storing].map(|part| part / MINUTE)
    }

    /// The example of goodput in `docs/guides/stalls.md`.
    #[test]
    fn goodput_with_an_eviction_and_a_stall_matches_the_documented_example() {
        let evicted = attempt(1, [0, 10, 12, 92, 92], AttemptFate::Interrupted, Some(72));
        let mut stalled = attempt(2, [92, 100, 102, 232, 233], AttemptFate::Interrupted, Some(162));
        stalled.spent.stalled = Millis::seconds(3600);
        stalled.spent.stalled_since_save = Millis::seconds(3600);
        let completed = attempt(3, [233, 235, 237, 397, 400], AttemptFate::Kept, Some(357));
        assert_eq!(minutes(&[evicted, stalled, completed]), [280, 20, 6, 30, 60, 4]);
    }

    #[test]
    fn work_counts_as_kept_only_up_to_the_checkpoint_that_was_resumed() {
        for (stored, kept) in [(Some(99), 0), (Some(99), 60), (None, 0), (None, 60)] {
            let failed = attempt(1, [0, 0, 0, 100, 100], AttemptFate::Failed, stored);
            let saves = Some(SaveTimes { resumed_from: WallMicros(kept * MINUTE), ..SaveTimes::default() });
            let next = AttemptMoments { saves, ..attempt(2, [100; 5], AttemptFate::Kept, None) };
            assert_eq!(minutes(&[failed, next]), [kept, 0, 0, 100 - kept, 0, 0]);
        }
    }

    #[test]
    fn only_a_repeated_startup_is_lost() {
        let with_startup = |attempt, resumed: u64| {
            let (resumed_from, startup_millis) = (WallMicros(resumed * MINUTE), Some(300_000));
            AttemptMoments {
                saves: Some(SaveTimes { resumed_from, startup_millis, ..SaveTimes::default() }),
                ..attempt
            }
        };
        let resized = with_startup(attempt(1, [0, 0, 0, 20, 20], AttemptFate::Interrupted, Some(20)), 0);
        let completed = with_startup(attempt(2, [20, 20, 20, 50, 50], AttemptFate::Kept, None), 20);
        assert_eq!(minutes(&[resized, completed]), [45, 0, 0, 5, 0, 0]);
    }

    #[test]
    fn a_checkpoint_of_one_instance_counts_for_all_instances() {
        let instances =
            [Some(70), None].map(|saved| attempt(1, [0, 0, 0, 100, 100], AttemptFate::Failed, saved));
        assert_eq!(minutes(&instances), [140, 0, 0, 60, 0, 0]);
    }

    #[test]
    fn clock_skew_on_a_node_adds_no_time() {
        assert_eq!(
            minutes(&[attempt(1, [0, 10, 5, 500, 20], AttemptFate::Kept, None)]),
            [10, 10, 0, 0, 0, 0]
        );
    }
}
