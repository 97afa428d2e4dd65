//! S2: checks the choice of nodes. A run avoids the nodes on which it has failed, an element goes to the fullest node
//! on which it fits, a run without GPUs gets a machine with as few as possible, and a gang spans the fewest domains.
//!
//! A start is judged only if no reservation, quota or requirement can have kept it from a better node.

use super::steady_pool::{StartStep, find_uncontested_capacity, list_start_steps};
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::capacity::{NaivePoolCapacity, NodeCounts};
use crate::naive::constraints::is_constrained;
use crate::naive::demand::NaiveDemand;
use crate::naive::gpus::{count_gpus, is_foreign};
use crate::naive::restrictions::is_restricted;
use std::collections::BTreeSet;
use tidegate_scheduler::policy::Topology;
use tidegate_scheduler::resources::Need;

pub(crate) struct BestNodesAreTaken;

fn count_fewest_domains(capacity: &NaivePoolCapacity<'_>, open: &NodeCounts, members: u32) -> usize {
    let mut sizes: Vec<u64> = capacity.sum_by_domain(open).into_values().collect();
    sizes.sort_unstable();
    1 + (1..sizes.len()).filter(|count| sizes.iter().rev().take(*count).sum::<u64>() < members.into()).count()
}

/// Describes what is wrong with the nodes of the last of `steps`.
fn find_flaw(at: &AppliedEntry<'_>, steps: &[StartStep], coverage: &mut Coverage) -> Option<String> {
    let (state, StartStep { run: id, places, .. }) = (at.before, steps.last()?);
    let run = state.run(*id).filter(|run| !is_constrained(state, run.pool))?;
    let capacity =
        find_uncontested_capacity(at, steps).filter(|_| !is_restricted(state, run.pool, at.after.wall()))?;
    let (demand, node) = (NaiveDemand::of(run), places.first()?.node);
    let mut open = capacity.count_free(&run.need, run.failed_on().unwrap_or(&BTreeSet::new()));
    if !capacity.is_enough(&demand, &open) {
        open = capacity.count_free(&run.need, &BTreeSet::new());
    }
    open.retain(|_, count| *count > 0);
    coverage.mark(Mark::NodeChoiceJudged);
    let flaw = if places.iter().any(|place| !open.contains_key(&place.node)) {
        "a node that is full or silent, or on which it has failed"
    } else if demand.members > 1 {
        let domains: BTreeSet<&str> = places.iter().map(|place| capacity.domain(place.node)).collect();
        let is_scattered = domains.len() > count_fewest_domains(&capacity, &open, demand.members);
        (is_scattered && demand.topology != Topology::Any).then_some("more domains than it needs")?
    } else if capacity.best(state, &run.need, &open).is_some_and(|best| best != node) {
        "a node that is not the best fit"
    } else {
        // A whole-node run takes all GPUs of its node, so it is right to skip a smaller node with a GPU in foreign use.
        let has_foreign = |node| (0..count_gpus(state, node)).any(|device| is_foreign(state, node, device));
        open.retain(|node, _| run.need != Need::WholeNode || !has_foreign(*node));
        capacity.wastes_gpus(node, &run.need, &open).then_some("a machine with more GPUs than another")?
    };
    Some(format!("{id} takes {flaw}: {places:?} for {demand:?}, out of {open:?} in {capacity:?}"))
}

impl Checker for BestNodesAreTaken {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let steps = list_start_steps(at);
        let flaw = (0..steps.len()).find_map(|last| find_flaw(at, &steps[..=last], coverage));
        problems.extend(flaw.map(|flaw| format!("S2 placement: entry {}: {flaw}", at.index)));
    }
}
