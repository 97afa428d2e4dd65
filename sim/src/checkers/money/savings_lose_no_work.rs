//! Checks that a run is stopped in order to save money only if it is known to resume, only just after a save, and only for a
//! place that is of a cheaper tier or that leaves a VM of the same.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use tidegate_scheduler::command::{Command, PlanCommand, Relocation, RelocationPurpose};
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::time::Millis;

pub(crate) struct SavingsLoseNoWork;

/// Returns why `relocation` is wrong, if it is.
fn find_fault(at: &AppliedEntry<'_>, relocation: &Relocation) -> Option<&'static str> {
    let (state, id) = (at.before, relocation.run);
    let (run, first) = (state.run(id)?, state.attempt(*relocation.fences.first()?)?);
    let tiers =
        (state.pool(state.node(first.node)?.pool)?.settings.tier, state.pool(relocation.pool)?.settings.tier);

    // A move may lose a sixtieth of the attempt's work.
    let fresh = Millis(first.saved.since(first.placed).0 / 60).max(Millis::seconds(2));
    let has_resumed = run.terms.as_ref().is_some_and(|terms| terms.has_resumed);
    let is_cheaper = match relocation.purpose {
        RelocationPurpose::Return => tiers == (Tier::Dedicated, Tier::LowPriority),
        RelocationPurpose::Merge { .. } => {
            tiers.0 == tiers.1 && relocation.places.iter().all(|place| place.node != first.node)
        }
    };
    if !state.settings(id).and_then(|settings| settings.resumes).unwrap_or(has_resumed) {
        Some("it is not known to resume")
    } else if first.saved <= first.placed || at.after.now().since(first.saved) > fresh {
        Some("it has not just saved")
    } else if run.is_protected() {
        Some("it is protected")
    } else {
        (!is_cheaper).then_some("that saves nothing")
    }
}

impl Checker for SavingsLoseNoWork {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        for command in at.commands {
            let Command::Plan(PlanCommand::Relocate(relocation)) = command else { continue };
            let is_return = relocation.purpose == RelocationPurpose::Return;
            coverage.mark(if is_return { Mark::ReturnedToSpot } else { Mark::Merged });

            if let Some(fault) = find_fault(at, relocation) {
                problems.push(format!(
                    "savings lose no work: entry {}: {relocation:?}, although {fault}",
                    at.index
                ));
            }
        }
    }
}
