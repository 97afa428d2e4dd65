//! Checks that a run takes a GPU with foreign use only if it has no other choice, and that two GPUs are a linked pair
//! if such a pair is free.
//!
//! Only single elements are judged, and only where no reservation or booking can have kept them from the better GPUs.

use crate::checkers::placement::steady_pool::{has_surplus, list_starts, list_waiting};
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::bookings::list_upcoming;
use crate::naive::capacity::NaivePoolCapacity;
use crate::naive::constraints::is_constrained;
use crate::naive::demand::NaiveDemand;
use crate::naive::gpus::{count_gpus, has_places, is_foreign, is_usable};
use crate::naive::node::NaiveFree;
use tidegate_scheduler::command::Place;
use tidegate_scheduler::ids::{NodeId, RunId};

pub(crate) struct BestGpusAreTaken;

/// Lists the free resources that were certainly available to `starts[position]`. Returns `None` if resources may have
/// been reserved for another run.
fn list_alternatives(
    at: &AppliedEntry<'_>,
    starts: &[(RunId, Place)],
    position: usize,
) -> Option<Vec<(NodeId, NaiveFree)>> {
    let (state, (id, place)) = (at.before, starts[position]);
    let run = state.run(id).filter(|run| run.gang().is_none() && run.failed_on().is_none())?;
    let pool = state.pool(run.pool).filter(|pool| !has_surplus(state, run.pool, pool))?;
    let mut waiting = list_waiting(state, run.pool, pool);
    for (started, _) in &starts[..position] {
        waiting
            .iter_mut()
            .filter(|other| other.id == *started)
            .for_each(|other| other.elements = other.elements.saturating_sub(1));
    }
    waiting.retain(|other| other.elements > 0);
    let own = waiting.iter().find(|other| other.id == id)?;
    let has_owners = state.run_quota().has_owners(&pool.settings);
    if state.claims().any(|(_, claim)| claim.pool == run.pool)
        || waiting.iter().any(|other| other.id != id && (has_owners || !own.is_ahead_of(other)))
        || list_upcoming(state, at.after.wall(), at.commands).iter().any(|booking| booking.pool == run.pool)
    {
        return None;
    }
    let mut capacity = NaivePoolCapacity::of(state, run.pool, at.silent?);
    for (other, place) in &starts[..position] {
        capacity.take(place, &NaiveDemand::of(state.run(*other)?), at.after.now());
    }
    let mut nodes = capacity.list_free();
    nodes.retain(|(node, _)| *node == place.node || !is_constrained(state, run.pool));
    Some(nodes)
}

/// Returns the title and the description of the violation if `starts[position]` got worse GPUs than it should have, and
/// otherwise `None`.
fn judge(
    at: &AppliedEntry<'_>,
    starts: &[(RunId, Place)],
    position: usize,
    coverage: &mut Coverage,
) -> Option<(&'static str, String)> {
    let (state, (id, Place { node, devices })) = (at.before, starts[position]);
    let records =
        Some(state.gpu_records(node)).filter(|records| !records.is_empty() && !devices.is_empty())?;
    let without_foreign = |(node, free): (NodeId, NaiveFree)| {
        (node, free.keep_gpus(&|device| !is_foreign(state, node, device)))
    };
    let clean: Vec<_> = list_alternatives(at, starts, position)?.into_iter().map(without_foreign).collect();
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
        let starts = list_starts(at);
        let wrong = (0..starts.len()).find_map(|position| judge(at, &starts, position, coverage));
        problems.extend(wrong.map(|(title, what)| format!("{title}: entry {}: {what}", at.index)));
    }
}
