//! Checks that an elastic run is resized only a few times an hour.

use super::list_resizes;
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use std::collections::BTreeMap;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::time::Millis;

const HOUR: Millis = Millis::seconds(3600);

#[derive(Default)]
pub(crate) struct ResizesAreBounded {
    /// The times of each run's resizes within the last hour.
    recent: BTreeMap<RunId, Vec<Millis>>,
}

impl Checker for ResizesAreBounded {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        for id in list_resizes(at).iter().map(|stop| stop.attempt.slot.run) {
            let (recent, now) = (self.recent.entry(id).or_default(), at.after.now());
            recent.retain(|earlier| now.since(*earlier) < HOUR);
            recent.push(now);
            if recent.len() >= agreed::RESIZES_PER_HOUR - 1 {
                coverage.mark(Mark::ResizesUsedUp);
            }
            if recent.len() > agreed::RESIZES_PER_HOUR {
                problems
                    .push(format!("resizes are bounded: entry {}: {id} is resized at {recent:?}", at.index));
            }
        }
    }
}
