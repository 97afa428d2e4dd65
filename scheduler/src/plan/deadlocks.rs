//! Detects deadlocks: attempts that wait for runs which need the capacity that those attempts hold.

pub(crate) mod loan_check;
pub mod loans;

use crate::ids::{Fence, NodeId, RunId, WorkspaceId};
use crate::plan::admission::no_room;
use crate::resources::Resources;
use crate::state::State;
use crate::state::runs::Run;
use std::collections::BTreeMap;

/// The capacity that a set of attempts holds indefinitely, while all other attempts are assumed to end.
#[derive(Default)]
struct HeldCapacity {
    nodes: BTreeMap<NodeId, Resources>,
    running: BTreeMap<WorkspaceId, u32>,
}

impl HeldCapacity {
    fn of(state: &State, attempts: impl Iterator<Item = Fence>) -> HeldCapacity {
        let mut held = HeldCapacity::default();
        for attempt in attempts.filter_map(|fence| state.attempt(fence)) {
            let used = held.nodes.entry(attempt.node).or_default();
            *used = used.plus(&attempt.resources);
            if let Some(run) = state.run(attempt.slot.run) {
                *held.running.entry(run.workspace).or_default() += 1;
            }
        }
        held
    }

    /// Returns `true` if `run` could start while this capacity is held. Any limit that is not checked here lets waiting
    /// attempts hang instead of fail.
    fn admits(&self, state: &State, run: &Run) -> bool {
        let running = self.running.get(&run.workspace).copied().unwrap_or(0);
        let max_running =
            state.workspace_of(run.workspace).and_then(|workspace| workspace.limits.max_running);
        max_running.is_none_or(|max| running.saturating_add(run.members()) <= max)
            && no_room(state, run.pool, run.need, run.members(), &self.nodes).is_none()
    }
}

/// Returns the newest deadlocked attempt, which has the least work to lose, or `None` if there is no deadlock.
///
/// `waits` pairs each waiting attempt with a run that it waits for. An attempt can continue once any one of those runs
/// has ended.
pub fn youngest_stuck(state: &State, waits: impl Iterator<Item = (Fence, RunId)>) -> Option<Fence> {
    let mut stuck: BTreeMap<Fence, Vec<RunId>> = BTreeMap::new();
    for (fence, run) in waits {
        if state.attempt(fence).is_some_and(|attempt| attempt.stopping.is_none()) {
            stuck.entry(fence).or_default().push(run);
        }
    }

    // An attempt that is not stuck will eventually free its resources, which may unblock other attempts, so repeat
    // until nothing changes.
    loop {
        let unstuck = list_unstuck(state, &stuck);
        if unstuck.is_empty() {
            return stuck.into_keys().next_back();
        }
        for fence in &unstuck {
            stuck.remove(fence);
        }
    }
}

/// Lists the attempts in `stuck` that wait for a run which can end, even while all of them hold their resources.
fn list_unstuck(state: &State, stuck: &BTreeMap<Fence, Vec<RunId>>) -> Vec<Fence> {
    let held = HeldCapacity::of(state, stuck.keys().copied());
    let mut has_capacity = BTreeMap::new();

    let mut can_end = |id: &RunId| {
        let Some(run) = state.run(*id).filter(|run| run.ended.is_none()) else { return true };
        let counts = run.elements.counts();

        // A pipeline between two steps, or a parent whose last child has just ended, makes progress without more
        // resources.
        if !run.has_pool() || (counts.waiting == 0 && counts.placed == 0) {
            return true;
        }
        if run.elements.placed().any(|(_, fence)| !stuck.contains_key(&fence)) {
            return true;
        }

        // Otherwise a waiting element must be able to start.
        let demand = (run.pool, run.need, run.members());
        counts.waiting > 0
            && *has_capacity.entry(demand).or_insert_with(|| held.admits(state, run))
            && state.allows_start_after(*id, None, &|fence| !stuck.contains_key(&fence))
    };

    stuck.iter().filter(|(_, runs)| runs.iter().any(&mut can_end)).map(|(fence, _)| *fence).collect()
}
