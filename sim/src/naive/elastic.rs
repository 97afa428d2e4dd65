//! The phases of elastic runs, and what they may want of their pool.

use super::runs::startable;
use tidegate_scheduler::State;
use tidegate_scheduler::ids::PoolId;
use tidegate_scheduler::message::StopCause;
use tidegate_scheduler::plan::growth::find_gathering_time;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::runs::{Attempt, Run};
use tidegate_scheduler::time::Millis;

/// Lists the attempts of a run by rank.
pub(crate) fn list_members<'a>(state: &'a State, run: &'a Run) -> impl Iterator<Item = &'a Attempt> {
    run.elements.placed().filter_map(|(_, fence)| state.attempt(fence))
}

/// Lists the elastic runs of a pool that have not ended.
pub(crate) fn list_elastic(state: &State, pool: PoolId) -> impl Iterator<Item = &Run> {
    let runs = state.runs().iter().map(|(_, run)| run);
    runs.filter(move |run| run.pool == pool && run.ended.is_none() && run.elastic().is_some())
}

/// Returns whether a run may be postponing its start until the nodes that were rented for it are ready.
pub(crate) fn may_gather(state: &State, run: &Run) -> bool {
    run.elastic().is_some()
        && startable(run) > 0
        && !state.machines().has_pool(run.pool)
        && state.nodes().any(|(_, node)| node.pool == run.pool && node.is_coming())
}

/// Returns whether a run is stopping in order to start again with another size.
pub(crate) fn is_resizing(state: &State, run: &Run) -> bool {
    let is_resized =
        |member: &Attempt| matches!(member.stopping, Some(StopCause::Growing | StopCause::Shrinking));
    run.elastic().is_some() && !run.cancel_requested && list_members(state, run).any(is_resized)
}

/// Returns how many more members the ranges of a pool's elastic runs allow, apart from those that cannot start.
pub(crate) fn count_missing_members(state: &State, pool: PoolId) -> u32 {
    let active =
        list_elastic(state, pool).filter(|run| startable(run) > 0 || run.elements.counts().placed > 0);
    active.filter_map(|run| run.elastic()?.settings.max.checked_sub(run.elements.count())).sum()
}

/// Returns how many idle nodes a pool may keep for its running elastic runs, at most.
pub(crate) fn count_kept_nodes(state: &State, id: PoolId, pool: &Pool, now: Millis) -> u32 {
    let count = |run: &Run| {
        let (elastic, first) = (run.elastic()?, list_members(state, run).next()?);
        if list_members(state, run).any(|member| member.stopping.is_some()) {
            // A restarting run keeps the nodes of its claim, plus enough other nodes for its maximum size.
            return Some(elastic.min + elastic.settings.max);
        }
        let may_grow = elastic.save_interval.is_some() || now < first.placed.after(find_gathering_time(pool));
        elastic.settings.max.checked_sub(run.elements.count()).filter(|_| may_grow)
    };
    list_elastic(state, id).filter_map(count).sum()
}
