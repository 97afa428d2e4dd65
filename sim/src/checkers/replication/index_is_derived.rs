//! S15: checks that the index that is updated entry by entry equals one that is built from the state, and agrees with
//! plain walks over runs and nodes.

use crate::naive::gpus::find_outage;
use crate::naive::runs;
use crate::naive::shares::NaiveLane;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::demand::Demand;
use tidegate_scheduler::ids::{NodeId, PoolId, RunId};
use tidegate_scheduler::index::Index;
use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::state::nodes::NodePhase;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Core, State};

/// Compares a controller's index with its state.
pub(crate) fn compare(core: &Core, problems: &mut Vec<String>) {
    let state: &State = core.state();
    let kept = core.settled_index();
    let whole = Index::of(state);
    let mut broken = walk(&kept, state);
    for (id, _) in state.pools() {
        if kept.queue(id) != whole.queue(id)
            || kept.pool_nodes(id) != whole.pool_nodes(id)
            || kept.list_ends(id).ne(whole.list_ends(id))
        {
            broken.push(format!("the index of {id} differs from one that is built from the state"));
        }
    }
    let entry = state.applied();
    let by = core.id();
    problems.extend(
        broken.into_iter().map(|what| format!("S15 index is derived: {by} at entry {entry}: {what}")),
    );
}

/// The contents of an index for one pool.
#[derive(Debug, Default, PartialEq)]
struct PoolIndexView {
    /// Runs that may start, by team, user and demand, in their order and with the number of elements.
    waiting: BTreeMap<(String, String, Demand), Vec<(RunId, u32)>>,
    ready: BTreeSet<(Resources, NodeId)>,
    idle: BTreeSet<(Millis, NodeId)>,
    coming: BTreeSet<(Millis, NodeId)>,
    unusable: BTreeSet<NodeId>,
    leaving: usize,
    running_elastic: Vec<RunId>,
}

fn by_index(index: &Index, pool: PoolId) -> PoolIndexView {
    let mut seen =
        PoolIndexView { running_elastic: index.list_running_elastic(pool), ..PoolIndexView::default() };
    // One user can have several lanes.
    let mut ranked: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for lane in index.queue(pool).into_iter().flat_map(|queue| queue.lanes()) {
        for (demand, shape) in lane.shapes() {
            ranked
                .entry((lane.team().to_owned(), lane.user().to_owned(), *demand))
                .or_default()
                .extend(shape.runs());
        }
    }
    for (key, mut runs) in ranked {
        runs.sort_unstable();
        seen.waiting.insert(key, runs.into_iter().map(|(rank, waiting)| (rank.run(), waiting)).collect());
    }
    if let Some(nodes) = index.pool_nodes(pool) {
        seen.ready = nodes.free().collect();
        seen.idle = nodes.idle().collect();
        seen.coming = nodes.coming().collect();
        seen.unusable = nodes.unusable().collect();
        seen.leaving = nodes.leaving();
    }
    seen
}

fn by_walk(state: &State, pool: PoolId) -> PoolIndexView {
    let mut seen = PoolIndexView::default();
    let mut runs: Vec<_> = state.runs().iter().filter(|(_, run)| run.pool == pool).collect();
    let running = runs.iter().filter(|(_, run)| run.elastic().is_some() && runs::count_elements(run).1 > 0);
    seen.running_elastic.extend(running.map(|(id, _)| *id));
    if let Some(pool) = state.pool(pool) {
        runs.sort_by_key(|(id, run)| runs::queue_position(&pool.settings, *id, run));
    }
    for (id, run) in runs {
        let startable = runs::startable(run);
        if startable > 0 {
            let NaiveLane { team, user, .. } = NaiveLane::of(state, id, run);
            seen.waiting
                .entry((team.to_owned(), user.to_owned(), run.demand()))
                .or_default()
                .push((id, startable));
        }
    }
    for (id, node) in state.nodes().filter(|(_, node)| node.pool == pool) {
        match &node.phase {
            NodePhase::Requested | NodePhase::Booting => drop(seen.coming.insert((node.requested, id))),
            NodePhase::Ready => {
                let relevant = state.attempts().filter(|(_, attempt)| attempt.node == id);
                let taken = relevant.map(|(_, attempt)| attempt.resources);
                let taken = taken.collect::<Vec<_>>();
                let sum = taken.iter().fold(Resources::default(), |sum, part| sum.plus(part));
                let size = state.pool(pool).map(|pool| pool.settings.size.capacity).unwrap_or_default();
                let mut free = node.size.unwrap_or(size).minus(&sum).unwrap_or_default();
                for (device, unused) in node.gpus.free().iter().enumerate() {
                    free.gpu_milli = free
                        .gpu_milli
                        .saturating_sub(find_outage(state, id, device).map_or(0, |_| (*unused).into()));
                }
                seen.ready.insert((free, id));
                if taken.is_empty() {
                    seen.idle.insert((node.since, id));
                }
            }
            NodePhase::Unusable { .. } => drop(seen.unusable.insert(id)),
            NodePhase::Draining { .. } | NodePhase::Cordoned { .. } => {}
            NodePhase::Leaving => seen.leaving += 1,
        }
    }
    seen
}

/// Describes where an index and a walk over the state differ.
fn walk(index: &Index, state: &State) -> Vec<String> {
    let mut broken = Vec::new();
    let mut sum = 0;
    for (id, _) in state.pools() {
        let indexed = by_index(index, id);
        let is = by_walk(state, id);
        sum += is.waiting.values().flatten().map(|(_, waiting)| u64::from(*waiting)).sum::<u64>();
        if indexed != is {
            broken.push(format!("the index of {id} has {indexed:?}, a walk over the state finds {is:?}"));
        }
    }
    if index.waiting() != sum {
        broken
            .push(format!("{} elements wait by the index, {sum} by a walk over the state", index.waiting()));
    }
    broken
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example::{add_node, apply, pool, request, run, select, start};
    use tidegate_scheduler::command::{ClientCommand, Command, Observation, PlanCommand};

    #[test]
    fn an_outdated_index_is_detected() {
        let mut state = State::new();
        apply(&mut state, vec![request(pool("main", 4)), request(run("a", 2)), request(run("b", 1))]);
        let id = state.pools().next().expect("the pool").0;
        let on = add_node(&mut state, id);
        let reason = "broken".to_owned();
        let steps = [
            start(1, 0, on),
            request(ClientCommand::Cancel(select("b", None))),
            Command::Plan(PlanCommand::RequestNode { pool: id }),
            Command::Observed(Observation::NodeFailed { node: on, reason }),
            Command::Observed(Observation::NodeGone { node: on }),
        ];
        for step in steps {
            let before = Index::of(&state);
            assert_eq!(walk(&before, &state), Vec::<String>::new());
            apply(&mut state, vec![step.clone()]);
            assert!(!walk(&before, &state).is_empty(), "{step:?}");
            assert_eq!(walk(&Index::of(&state), &state), Vec::<String>::new());
        }
    }
}
