//! Models the progress of an attempt. An attempt loads its checkpoint, then works, and saves a checkpoint after each
//! interval except the last.

use tidegate_scheduler::time::Millis;

use crate::scenario::Checkpoints;

/// One attempt at the remaining work of a job. All times are in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct AttemptWork {
    /// The time spent loading the checkpoint before the work begins.
    loads: u64,
    left: u64,
    /// The amount of work between two checkpoints. At least 1.
    interval: u64,
    cost: u64,
}

/// The work that an attempt did, in milliseconds. The rest of the attempt's time went into checkpoints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct WorkDone {
    /// The work that was saved and need not be repeated.
    pub(super) kept: u64,
    /// Work that must be done again.
    pub(super) lost: u64,
}

impl AttemptWork {
    /// Creates an attempt at `left` milliseconds of work. If `is_first`, there is no checkpoint to load.
    pub(super) fn new(left: u64, is_first: bool, checkpoints: Option<&Checkpoints>) -> AttemptWork {
        let Some(checkpoints) = checkpoints else {
            return AttemptWork { loads: 0, left, interval: u64::MAX, cost: 0 };
        };
        let interval = checkpoints.interval.map_or(u64::MAX, |interval| interval.0.max(1));
        let loads = if is_first { 0 } else { checkpoints.restore.0 };
        AttemptWork { loads, left, interval, cost: checkpoints.cost.0 }
    }

    /// Returns how long the attempt takes if nothing stops it.
    pub(super) fn takes(&self) -> Millis {
        let checkpoints = self.left.div_ceil(self.interval).saturating_sub(1);
        Millis(self.loads + self.left + checkpoints * self.cost)
    }

    /// Returns how much longer the attempt takes to complete its next checkpoint, after it has run for `span`. Returns
    /// `None` if the attempt saves no further checkpoint.
    pub(super) fn find_next_save(&self, span: Millis) -> Option<Millis> {
        let round = self.interval.saturating_add(self.cost);
        let next = span.0.saturating_sub(self.loads) / round + 1;
        (next < self.left.div_ceil(self.interval)).then(|| Millis(self.loads + next * round - span.0))
    }

    /// Returns how much of `span` the attempt has spent on loading its checkpoint.
    pub(super) fn measure_loading(&self, span: Millis) -> Millis {
        Millis(self.loads.min(span.0))
    }

    /// Returns the work that is kept and lost if the attempt stops working after `span`. `saves` is `true` if the
    /// attempt then saves a final checkpoint.
    pub(super) fn after(&self, span: Millis, saves: bool) -> WorkDone {
        let worked = span.0.saturating_sub(self.loads);
        let rounds = worked / self.interval.saturating_add(self.cost);
        let saved = (rounds * self.interval).min(self.left);
        let in_round = worked - rounds * self.interval.saturating_add(self.cost);
        let unsaved = in_round.min(self.interval).min(self.left - saved);
        if saves {
            WorkDone { kept: saved + unsaved, lost: 0 }
        } else {
            WorkDone { kept: saved, lost: unsaved }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_attempt_keeps_its_checkpointed_work() {
        let checkpoints = Checkpoints {
            interval: Some(Millis(100)),
            cost: Millis(10),
            on_notice: false,
            restore: Millis(5),
        };
        let work = AttemptWork::new(250, false, Some(&checkpoints));
        assert_eq!(work.takes(), Millis(5 + 250 + 2 * 10));
        let saves = [0, 115, 225].map(|span| work.find_next_save(Millis(span)));
        assert_eq!(saves, [Some(Millis(115)), Some(Millis(110)), None]);
        let after = |span| work.after(Millis(span), false);
        assert_eq!(after(3), WorkDone { kept: 0, lost: 0 });
        assert_eq!(after(105), WorkDone { kept: 0, lost: 100 });
        assert_eq!(after(114), WorkDone { kept: 0, lost: 100 }, "within the checkpoint");
        assert_eq!(after(115), WorkDone { kept: 100, lost: 0 });
        assert_eq!(after(274), WorkDone { kept: 200, lost: 49 });
        assert_eq!(work.after(Millis(274), true), WorkDone { kept: 249, lost: 0 });
        assert_eq!(work.after(Millis(275), true), WorkDone { kept: 250, lost: 0 });
    }

    #[test]
    fn a_job_without_checkpoints_restarts_from_scratch() {
        let work = AttemptWork::new(250, false, None);
        assert_eq!(work.takes(), Millis(250));
        assert_eq!(work.after(Millis(249), false), WorkDone { kept: 0, lost: 249 });
    }
}
