//! Detects deadlocks: attempts that wait for runs which need the capacity that those attempts hold.

pub mod loans;

use crate::ids::{Fence, NodeId, RunId};
use crate::plan::admission::no_room;
use crate::resources::Resources;
use crate::state::State;
use std::collections::BTreeMap;

/// The newest deadlocked attempt, which has the least work to lose. An attempt can continue once any run that it waits for
/// has ended.
pub fn youngest_stuck(state: &State, waits: impl Iterator<Item = (Fence, RunId)>) -> Option<Fence> {
    let mut stuck: BTreeMap<Fence, Vec<RunId>> = BTreeMap::new();
    for (fence, run) in
        waits.filter(|(fence, _)| state.attempt(*fence).is_some_and(|attempt| attempt.stopping.is_none()))
    {
        stuck.entry(fence).or_default().push(run);
    }
    // Each attempt that is not stuck will free its place, which may help further ones.
    loop {
        let mut kept: BTreeMap<NodeId, Resources> = BTreeMap::new();
        for attempt in stuck.keys().filter_map(|fence| state.attempt(*fence)) {
            let used = kept.entry(attempt.node).or_default();
            *used = used.plus(&attempt.resources);
        }
        let mut has_capacity = BTreeMap::new();
        let mut can_end = |id: &RunId| {
            let Some(run) = state.run(*id).filter(|run| run.ended.is_none()) else { return true };
            let demand = (run.pool, run.need, run.members());
            let fits = || no_room(state, run.pool, run.need, run.members(), &kept).is_none();
            let has_quota = || state.allows_start_after(*id, None, &|fence| !stuck.contains_key(&fence));
            run.elements.placed().any(|(_, fence)| !stuck.contains_key(&fence))
                || (run.elements.counts().waiting > 0
                    && *has_capacity.entry(demand).or_insert_with(fits)
                    && has_quota())
        };
        let free = stuck.iter().filter(|(_, runs)| runs.iter().any(&mut can_end));
        let free: Vec<Fence> = free.map(|(fence, _)| *fence).collect();
        if free.is_empty() {
            return stuck.into_keys().next_back();
        }
        for fence in &free {
            stuck.remove(fence);
        }
    }
}
