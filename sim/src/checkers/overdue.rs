//! Detects planner decisions that were due at some wall-clock time and are overdue.

use super::AppliedEntry;
use std::collections::BTreeMap;
use tidegate_scheduler::time::Millis;

/// How late a decision may be while the wall clock keeps pace with the cluster's time.
const TOLERANCE: Millis = Millis::seconds(2);
/// How late a decision may be after the wall clock has jumped or drifted. A leader notices such a step only in its next
/// regular pass.
const TOLERANCE_AFTER_STEP: Millis = Millis::seconds(12);
/// The number of passes that may miss a decision before it counts as overdue. Time alone is not enough, because a
/// leader that was held up plans late through no fault of its own.
const MISSED_PASSES: u32 = 3;

/// Returns whether the wall clock has jumped or drifted against the cluster's time since the entry before.
pub(super) fn is_clock_step(at: &AppliedEntry<'_>) -> bool {
    let elapsed = at.after.now().since(at.before.now()).0;
    (at.after.wall().0 / 1000).abs_diff(at.before.wall().0 / 1000 + elapsed) > 200 + elapsed / 16
}

#[derive(Default)]
pub(super) struct OverdueDecisions {
    /// For each due decision, the time since which it has been due and the number of passes that have missed it.
    owed: BTreeMap<String, (Millis, u32)>,
    last_step: Millis,
}

impl OverdueDecisions {
    /// Records `owed`, the descriptions of the decisions that were due in the pass of entry `at` but were not made.
    /// Returns a description of one that is overdue, if any.
    pub(super) fn find(&mut self, at: &AppliedEntry<'_>, owed: Vec<String>) -> Option<String> {
        let (now, earlier) = (at.after.now(), std::mem::take(&mut self.owed));
        if at.silent.is_none() || is_clock_step(at) {
            self.last_step = now;
        }
        for what in owed.into_iter().filter(|_| at.silent.is_some()) {
            let (since, passes) = earlier.get(&what).copied().unwrap_or((now, 0));
            self.owed.insert(what, (since, passes + 1));
        }
        let is_overdue = |(since, passes): (Millis, u32)| {
            let is_steady = since.since(self.last_step) > TOLERANCE_AFTER_STEP;
            passes > MISSED_PASSES
                && now.since(since) > if is_steady { TOLERANCE } else { TOLERANCE_AFTER_STEP }
        };
        let (what, (since, _)) = self.owed.iter().find(|(_, wait)| is_overdue(**wait))?;
        Some(format!("entry {}: since {since}, {what}", at.index))
    }
}
