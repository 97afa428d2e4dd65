//! Models how the end of runs affects the runs that depend on them: those may start or are cancelled, which in turn
//! affects their own dependents.

use crate::naive::runs::compute_ending;
use std::collections::BTreeSet;
use tidegate_scheduler::State;
use tidegate_scheduler::command::DependsOn;
use tidegate_scheduler::event::Ending;
use tidegate_scheduler::ids::{RunId, Slot};
use tidegate_scheduler::state::elements::ElementState;
use tidegate_scheduler::state::runs::Run;

/// Returns the runs that depend on one of the `ended` runs, directly or indirectly.
pub(super) fn behind(state: &State, ended: impl Iterator<Item = RunId>) -> BTreeSet<RunId> {
    let mut ended: BTreeSet<RunId> = ended.collect();
    let mut behind = BTreeSet::new();
    // A run is submitted after its dependencies, so a single pass in ID order finds all transitive dependents.
    for (id, run) in state.runs().iter().filter(|(_, run)| run.pending > 0) {
        if conditions(run).any(|(first, _)| ended.contains(&first)) {
            ended.insert(id);
            behind.insert(id);
        }
    }
    behind
}

fn conditions(run: &Run) -> impl Iterator<Item = (RunId, DependsOn)> + '_ {
    run.terms.iter().flat_map(|settings| settings.after.iter().copied())
}

/// Returns `true` if a run that `run` depends on did not end as required.
pub(super) fn has_unmet_dependency(state: &State, run: &Run) -> bool {
    is_unmet(state, conditions(run))
}

/// Returns `true` if one of the runs in `conditions` has ended other than as its condition requires.
pub(super) fn is_unmet(state: &State, mut conditions: impl Iterator<Item = (RunId, DependsOn)>) -> bool {
    conditions.any(|(id, on)| {
        let ending = state.run(id).and_then(compute_ending);
        ending.is_some_and(|ending| match on {
            DependsOn::Ended => false,
            DependsOn::Completed => ending != Ending::Completed,
            DependsOn::Failed => ending == Ending::Completed || state.run(id).is_some_and(Run::is_not_needed),
        })
    })
}

/// Checks the change of run `id`, which depends on another run. It may only have become ready to start, or have been
/// cancelled.
pub(super) fn follows(id: RunId, before: &State, after: &State) -> Result<(), String> {
    let (Some(was), Some(is)) = (before.run(id), after.run(id)) else {
        return Err(format!("{id} depended on another run, and is gone"));
    };
    let canceled = |element| {
        let slot = Slot { run: id, element };
        let waited = matches!(before.element(slot), Some(ElementState::Waiting(_)));
        waited && after.element(slot) == Some(ElementState::Ended(Ending::Canceled))
    };
    let same = |element| {
        let slot = Slot { run: id, element };
        before.element(slot) == after.element(slot)
    };
    let all = 0..was.elements.count();
    let right = match is.ended {
        Some(_) => {
            has_unmet_dependency(after, is) && all.clone().all(|element| canceled(element) || same(element))
        }
        None => is.pending <= was.pending && all.clone().all(same) && !has_unmet_dependency(after, is),
    };
    if right {
        Ok(())
    } else {
        Err(format!("{id} depended on another run, and changed wrongly from {was:?} to {is:?}"))
    }
}
