//! Checks that the work done by a run with a deadline is the time that its first element worked until its newest
//! checkpoint. This amount decides when the run moves to dedicated VMs and back.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::event::{Ending, What};
use tidegate_scheduler::ids::{ContentId, RunId};
use tidegate_scheduler::time::Millis;

#[derive(Default)]
pub(crate) struct WorkIsCounted {
    runs: BTreeMap<RunId, CheckpointedWork>,
}

#[derive(Debug, Default)]
struct CheckpointedWork {
    done: Millis,
    /// The time at which the element last started.
    started: Millis,
    /// The time since which the element's work has not been saved.
    since: Millis,
    newest: Option<ContentId>,
}

impl CheckpointedWork {
    fn starts(&mut self, now: Millis) {
        self.started = now;
        self.since = now;
    }

    fn keeps(&mut self, content: ContentId, now: Millis) {
        // An agent first reports the checkpoint that its command resumes from, which represents no new work.
        let is_new = self.newest.replace(content) != Some(content);
        if is_new {
            self.done = self.done.after(now.since(self.since));
        }
        if is_new || self.since == self.started {
            self.since = now;
        }
    }
}

impl Checker for WorkIsCounted {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        let now = at.after.now();
        let mut saved = BTreeSet::new();
        for event in &at.changes.events {
            match &event.what {
                What::Started { slot, .. } if slot.element == 0 => {
                    self.runs.entry(slot.run).or_default().starts(now);
                }
                What::Checkpointed { slot, content, .. } if slot.element == 0 => {
                    self.runs.entry(slot.run).or_default().keeps(*content, now);
                    saved.insert(slot.run);
                }
                What::Ended { slot, ending: Ending::Completed, .. } if slot.element == 0 => {
                    self.runs.entry(slot.run).or_default().newest = None;
                }
                What::Forgotten { runs } => self.runs.retain(|run, _| !runs.contains(run)),
                _ => {}
            }
        }
        for run in saved {
            let settings = at.after.run(run).and_then(|run| run.terms.as_ref());
            let counted =
                settings.filter(|settings| settings.deadline.is_some()).map(|settings| settings.worked);
            let done = self.runs.get(&run).map(|work| work.done);
            if counted.is_some() && counted != done {
                let index = at.index;
                problems.push(format!(
                    "work is counted: entry {index}: the state counts {counted:?} of work for {run}, and its checkpoints make {done:?}"
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_without_a_checkpoint_does_not_count() {
        let mut work = CheckpointedWork::default();
        let content = |number| ContentId([number; 32]);
        work.starts(Millis(10));
        work.keeps(content(1), Millis(30));
        work.keeps(content(1), Millis(40));
        work.starts(Millis(100));
        work.keeps(content(1), Millis(105));
        assert_eq!(work.done, Millis(20), "it continues from the saved checkpoint");
        work.keeps(content(2), Millis(108));
        assert_eq!(work.done, Millis(23));
    }
}
