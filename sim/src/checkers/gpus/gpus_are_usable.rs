//! Checks that no run starts on a GPU that is unhealthy, drained or excluded, or that does not have the model or the
//! memory that the run requires. A run that requires all its GPUs to be of one model gets such GPUs.

use crate::checkers::placement::steady_pool::list_starts;
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::gpus::{count_gpus, find_model_name, find_outage, is_mixed, is_suitable, is_uniform};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::RunId;

pub(crate) struct GpusAreUsable;

/// Describes the starts on GPUs that the run may not have. Reports and drains come before the plan in an entry, so the state
/// after it is the one that counts.
fn list_wrong_starts(at: &AppliedEntry<'_>, coverage: &mut Coverage) -> Vec<String> {
    let (state, mut wrong) = (at.after, Vec::new());
    for event in &at.changes.events {
        let What::Started { slot, fence, node, .. } = event.what else { continue };
        let Some(devices) =
            state.attempt(fence).map(|attempt| attempt.devices).filter(|devices| !devices.is_empty())
        else {
            continue;
        };
        for device in devices.iter() {
            let unsuitable =
                (!is_suitable(state, slot.run, node, device)).then_some("not what the run requires");
            let flaw = find_outage(state, node, device).or(unsuitable);
            wrong.extend(
                flaw.map(|flaw| format!("{slot:?} starts on GPU {device} of {node}, which is {flaw}")),
            );
        }
        if (0..count_gpus(state, node)).any(|device| find_outage(state, node, device).is_some()) {
            coverage.mark(Mark::StartedBesideGpuOutage);
        }
        if (0..count_gpus(state, node)).any(|device| !is_suitable(state, slot.run, node, device)) {
            coverage.mark(Mark::StartedBesideOtherModel);
        }
    }
    wrong
}

/// Describes the planned starts that mix models although the run forbids it.
fn list_mixed_starts(at: &AppliedEntry<'_>, coverage: &mut Coverage) -> Vec<String> {
    let state = at.before;
    let mut models: BTreeMap<(RunId, usize), BTreeSet<Option<&str>>> = BTreeMap::new();
    for (position, (id, place)) in
        list_starts(at).into_iter().enumerate().filter(|(_, (id, _))| is_uniform(state, *id))
    {
        let is_gang = state.run(id).is_some_and(|run| run.gang().is_some());
        let found = place.devices.iter().map(|device| find_model_name(state, place.node, device));
        models.entry((id, if is_gang { 0 } else { position })).or_default().extend(found);
        if is_mixed(state, place.node) {
            coverage.mark(Mark::KeptToOneGpuModel);
        }
    }
    let mixed = models.into_iter().filter(|(_, models)| models.len() > 1);
    mixed.map(|((run, _), models)| format!("{run} requires one model, and gets {models:?}")).collect()
}

impl Checker for GpusAreUsable {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let wrong = list_wrong_starts(at, coverage).into_iter().chain(list_mixed_starts(at, coverage));
        problems.extend(wrong.map(|what| format!("GPUs are usable: entry {}: {what}", at.index)));
    }
}
