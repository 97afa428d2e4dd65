//! An elastic run only has sizes of its range, and waits with its minimum. All its live attempts were told the same size, and
//! as many of them start together.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::runs::count_elements;
use std::collections::BTreeMap;
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::{Fence, RunId};
use tidegate_scheduler::message::{StopCause, ToWorker};
use tidegate_scheduler::state::runs::Run;

#[derive(Default)]
pub(crate) struct SizesAreInRange {
    runs: BTreeMap<RunId, RunSizes>,
}

#[derive(Default)]
struct RunSizes {
    /// The sizes that the client has asked for, the smallest first.
    allowed: Vec<u32>,
    /// The size that each live attempt was told.
    told: BTreeMap<Fence, u32>,
    last_start: u32,
    /// Whether a member has lost its node since that start.
    has_lost_node: bool,
}

impl RunSizes {
    /// Describes what is wrong with a run after an entry that has started this many of its members.
    fn find_fault(&self, run: &Run, started: u32) -> Option<String> {
        let (size, (waiting, _)) = (run.elements.count(), count_elements(run));
        if !self.allowed.contains(&size) {
            Some(format!("has {size} members, and may have {:?}", self.allowed))
        } else if started > 0 && started != size {
            Some(format!("starts {started} of {size} members"))
        } else if self.told.values().any(|told| *told != size) {
            Some(format!("has {size} members, but its attempts were told {:?}", self.told))
        } else {
            (waiting == size && size > self.allowed[0])
                .then(|| format!("waits for {size} members, which is above its minimum"))
        }
    }

    fn record_start(&mut self, size: u32, coverage: &mut Coverage) {
        if size > self.allowed[0] {
            coverage.mark(Mark::BorrowedAtStart);
        }
        if std::mem::take(&mut self.has_lost_node) && size < self.last_start {
            coverage.mark(Mark::ContinuedAfterLoss);
        }
        self.last_start = size;
    }
}

impl SizesAreInRange {
    fn follow(&mut self, what: &What, at: &AppliedEntry<'_>) -> Option<()> {
        match what {
            What::Submitted { run, submit, .. } => {
                let range = at.after.settings(*run)?.elasticity?;
                let allowed = (submit.count..=range.max).step_by(range.step as usize).collect();
                self.runs.insert(*run, RunSizes { allowed, ..RunSizes::default() });
            }
            What::Requeued { slot, fence, report, .. } => {
                let is_evicted = at.before.attempt(*fence)?.stopping == Some(StopCause::Evicted);
                self.runs.get_mut(&slot.run)?.has_lost_node |= is_evicted || report.is_none();
            }
            What::Forgotten { runs } => self.runs.retain(|run, _| !runs.contains(run)),
            _ => {}
        }
        Some(())
    }
}

impl Checker for SizesAreInRange {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        for event in &at.changes.events {
            self.follow(&event.what, at);
        }
        for (id, sizes) in &mut self.runs {
            let Some(run) = at.after.run(*id) else { continue };
            sizes.told.retain(|fence, _| at.after.attempt(*fence).is_some());
            let mut started = 0;
            for (_, message) in &at.changes.sends {
                if let ToWorker::Start(start) = message
                    && start.slot.run == *id
                    && sizes.told.insert(start.fence, start.count).is_none()
                {
                    started += 1;
                }
            }
            let fault = sizes.find_fault(run, started);
            problems
                .extend(fault.map(|fault| format!("sizes are in range: entry {}: {id} {fault}", at.index)));
            if started > 0 {
                sizes.record_start(started, coverage);
            }
        }
    }
}
