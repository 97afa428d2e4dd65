//! Describes the stalls and idle GPUs that the core knows of.

use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::{PoolStalls, format_wall};
use tidegate_reconcile::capacity::pools;
use tidegate_scheduler::State;
use tidegate_scheduler::duration::span;
use tidegate_scheduler::ids::Slot;
use tidegate_scheduler::stall::{StallAction, StallRule};
use tidegate_scheduler::state::elements::ElementState;

/// Returns the notes for `run show` about an element that is stalled or whose GPUs are idle.
pub(crate) fn notes(state: &State, slot: Slot) -> Vec<String> {
    let Some(ElementState::Placed(fence)) = state.element(slot) else { return Vec::new() };
    let rules = state.stall_rules(slot.run);
    let stalled = state.stalled_since(fence).map(|_| match stopped_after(rules.no_progress) {
        Some(time) => format!("`on_stall` stops it after {time} without progress, but no sooner than 10s after the stall was detected"),
        None => "it keeps running while it is stalled; `tidegate.on_stall` can restart or fail such runs"
            .to_owned(),
    });
    let idle = state
        .gpus_idle_since(fence)
        .map(|since| format!("its GPUs have been idle since {}", format_wall(since)));
    stalled.into_iter().chain(idle).collect()
}

fn stopped_after(rule: Option<StallRule>) -> Option<String> {
    rule.filter(|rule| rule.action != StallAction::Report).map(|rule| span(rule.after.0 as f64 / 1000.0))
}

/// Counts stalled runs by pool. Pools without stalls are included, so that their gauges return to 0.
pub(crate) fn by_pool(state: &State) -> Vec<PoolStalls> {
    let mut stalled = BTreeMap::new();
    for attempt in state.stalled_attempts().filter_map(|(fence, _)| state.attempt(fence)) {
        let Some(node) = state.node(attempt.node) else { continue };
        let (runs, gpus) = stalled.entry(node.pool).or_insert((BTreeSet::new(), 0.0));
        runs.insert(attempt.slot.run);
        *gpus += pools::gpus(attempt.granted().gpu_milli);
    }
    let pools = state.pools().map(|(id, pool)| {
        let (runs, gpus) = stalled.remove(&id).unwrap_or_default();
        let settings = &pool.settings;
        PoolStalls {
            workspace: settings.workspace.clone(),
            pool: settings.name.clone(),
            runs: runs.len() as u64,
            gpus,
        }
    });
    pools.collect()
}
