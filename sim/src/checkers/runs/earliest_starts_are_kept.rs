//! Checks that no run starts before a leader's wall clock has reached its earliest start, and that the run is in the
//! queue from then on.

use crate::checkers::overdue::OverdueDecisions;
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use std::collections::BTreeMap;
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::time::WallMicros;

#[derive(Default)]
pub(crate) struct EarliestStartsAreKept {
    /// The runs with an earliest start that have not started, each with that time and whether it has been reached. The
    /// flag is needed because a clock may go back.
    deferred: BTreeMap<RunId, (WallMicros, bool)>,
    overdue: OverdueDecisions,
}

impl Checker for EarliestStartsAreKept {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let (state, wall) = (at.after, at.after.wall());
        self.deferred.values_mut().for_each(|(begin, has_come)| *has_come |= *begin <= wall);
        for event in &at.changes.events {
            if let What::Submitted { run, .. } = event.what {
                let begin =
                    state.settings(run).and_then(|settings| settings.begin).filter(|begin| *begin > wall);
                self.deferred.extend(begin.map(|begin| (run, (begin, false))));
            } else if let What::Started { slot, .. } = event.what
                && let Some((begin, has_come)) = self.deferred.remove(&slot.run)
            {
                coverage.mark(Mark::StartedAfterEarliestStart);
                problems.extend((!has_come).then(|| {
                    format!(
                        "earliest starts are kept: entry {}: {slot:?} starts at {wall:?}, before {begin:?}",
                        at.index
                    )
                }));
            }
        }
        let is_kept_out =
            |run: RunId| state.run(run).is_some_and(|run| run.ended.is_none() && run.begin().is_some());
        let late = self.deferred.iter().filter(|(run, (begin, _))| *begin <= wall && is_kept_out(**run));
        let owed = late.map(|(run, _)| format!("{run} should have been in the queue")).collect();
        problems.extend(self.overdue.find(at, owed).map(|what| format!("earliest starts are kept: {what}")));
    }
}
