//! How far an attempt comes: it loads its checkpoint, then works, with a checkpoint after each interval but the last.

use tidegate_scheduler::time::Millis;

use crate::scenario::Checkpoints;

/// One attempt at what is left of a job.
#[derive(Clone, Copy, Debug)]
pub(super) struct AttemptWork {
    /// Before the work begins.
    loads: u64,
    left: u64,
    /// At least 1.
    interval: u64,
    cost: u64,
}

/// What became of the time of an attempt; the rest went into checkpoints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct WorkDone {
    /// Work that is done for good.
    pub(super) kept: u64,
    /// Work that must be done again.
    pub(super) lost: u64,
}

impl AttemptWork {
    /// `is_first` tells that there is no checkpoint to load.
    pub(super) fn new(left: u64, is_first: bool, checkpoints: Option<&Checkpoints>) -> AttemptWork {
        let Some(checkpoints) = checkpoints else {
            return AttemptWork { loads: 0, left, interval: u64::MAX, cost: 0 };
        };
        let interval = checkpoints.interval.map_or(u64::MAX, |interval| interval.0.max(1));
        let loads = if is_first { 0 } else { checkpoints.restore.0 };
        AttemptWork { loads, left, interval, cost: checkpoints.cost.0 }
    }

    /// How long the attempt takes if nothing stops it.
    pub(super) fn takes(&self) -> Millis {
        let checkpoints = self.left.div_ceil(self.interval).saturating_sub(1);
        Millis(self.loads + self.left + checkpoints * self.cost)
    }

    /// Returns how much longer the attempt takes to complete its next checkpoint, after it has run for `span`. Returns `None`
    /// if it saves no more.
    pub(super) fn find_next_save(&self, span: Millis) -> Option<Millis> {
        let round = self.interval.saturating_add(self.cost);
        let next = span.0.saturating_sub(self.loads) / round + 1;
        (next < self.left.div_ceil(self.interval)).then(|| Millis(self.loads + next * round - span.0))
    }

    /// Returns how much of `span` the attempt has spent on loading its checkpoint.
    pub(super) fn measure_loading(&self, span: Millis) -> Millis {
        Millis(self.loads.min(span.0))
    }

    /// What was done if the attempt stopped working after this time; `saves` tells that it then made a checkpoint.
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
    fn an_attempt_keeps_what_it_has_saved() {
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
    fn a_job_without_checkpoints_begins_anew() {
        let work = AttemptWork::new(250, false, None);
        assert_eq!(work.takes(), Millis(250));
        assert_eq!(work.after(Millis(249), false), WorkDone { kept: 0, lost: 249 });
    }
}
