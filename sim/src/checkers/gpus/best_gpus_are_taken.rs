//! Checks that a run takes a GPU with foreign use only if it has no other choice, and that two GPUs are a linked pair
//! if such a pair is free.
//!
//! Only single elements are judged, and only where no reservation or booking can have kept them from the better GPUs.

use crate::checkers::placement::steady_pool::{StartStep, find_uncontested_capacity, list_start_steps};
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::constraints::is_constrained;
use crate::naive::gpus::{count_gpus, find_model_name, has_places, is_foreign, is_usable};
use crate::naive::node::NaiveFree;
use tidegate_scheduler::command::Place;
use tidegate_scheduler::ids::NodeId;

pub(crate) struct BestGpusAreTaken;

/// Returns the title and the description of the violation if the last of `steps` got worse GPUs than it should have, and
/// otherwise `None`.
fn judge(
    at: &AppliedEntry<'_>,
    steps: &[StartStep],
    coverage: &mut Coverage,
) -> Option<(&'static str, String)> {
    let (state, step) = (at.before, steps.last()?);
    let (id, Place { node, devices }) = (step.run, *step.places.first()?);
    let run = state.run(id).filter(|run| run.gang().is_none() && run.failed_on().is_none())?;
    let records =
        Some(state.gpu_records(node)).filter(|records| !records.is_empty() && !devices.is_empty())?;
    // Quota can allow one node or one model and forbid another, so then only equal GPUs are an alternative.
    let is_limited = is_constrained(state, run.pool);
    let is_alternative = |device: usize| {
        let model = find_model_name(state, node, device);
        !is_limited || devices.iter().all(|taken| find_model_name(state, node, taken) == model)
    };
    let without_foreign = |(node, free): (NodeId, NaiveFree)| {
        (node, free.keep_gpus(&|device| !is_foreign(state, node, device) && is_alternative(device)))
    };
    let mut nodes = find_uncontested_capacity(at, steps)?.list_free();
    nodes.retain(|(other, _)| *other == node || !is_limited);
    let clean: Vec<_> = nodes.into_iter().map(without_foreign).collect();
    if (0..count_gpus(state, node)).any(|device| is_foreign(state, node, device)) {
        coverage.mark(Mark::ForeignGpuJudged);
    }
    if devices.iter().any(|device| is_foreign(state, node, device)) {
        let what = format!("{id} takes {devices:?} of {node}, although it fits in {clean:?}");
        return has_places(state, id, &clean).then_some(("foreign GPUs come last", what));
    }
    let (_, free) = clean.iter().find(|(other, _)| *other == node && devices.count() == 2)?;
    let is_free = |device: usize| free.gpus[device] == 1000 && is_usable(state, id, node, device);
    let pair =
        (0..records.len()).find(|device| is_free(*device) && records[*device].links.iter().any(is_free))?;
    coverage.mark(Mark::LinkedGpusJudged);
    let is_linked = devices.iter().all(|device| !records[device].links.intersection(devices).is_empty());
    (!is_linked).then(|| {
        (
            "linked GPUs come first",
            format!("{id} takes {devices:?} of {node}, although GPU {pair} and its twin are free"),
        )
    })
}

impl Checker for BestGpusAreTaken {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let steps = list_start_steps(at);
        let wrong = (0..steps.len()).find_map(|last| judge(at, &steps[..=last], coverage));
        problems.extend(wrong.map(|(title, what)| format!("{title}: entry {}: {what}", at.index)));
    }
}
