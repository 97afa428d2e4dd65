//! Recalculates from single elements which elements may start, and in what order.

use super::quota::NaiveQuota;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use tidegate_scheduler::State;
use tidegate_scheduler::command::{PoolSettings, QueueOrder};
use tidegate_scheduler::event::Ending;
use tidegate_scheduler::ids::{NodeId, PoolId, RunId, WorkspaceId};
use tidegate_scheduler::policy::{Band, Preemption};
use tidegate_scheduler::state::elements::ElementState;
use tidegate_scheduler::state::nodes::Node;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::Millis;

/// The time beyond its grace period after which a stopping attempt is no longer expected to end.
pub(crate) const STUCK_AFTER: Millis = Millis::seconds(120);

const MINUTE: i128 = 60_000;

/// Returns how many elements of `run` are in the queue, and how many are on a node.
pub(crate) fn count_elements(run: &Run) -> (u32, u32) {
    let mut waiting = 0;
    let mut placed = 0;
    for element in 0..run.elements.count() {
        match run.elements.state(element) {
            Some(ElementState::Waiting(_)) => waiting += 1,
            Some(ElementState::Placed(_)) => placed += 1,
            Some(ElementState::Ended(_)) | None => {}
        }
    }
    (waiting, placed)
}

pub(crate) fn is_gang(run: &Run) -> bool {
    run.terms.as_ref().is_some_and(|settings| settings.gang.is_some())
}

/// Returns how many elements of `run` may start, considering only the run's own limits.
pub(crate) fn startable(run: &Run) -> u32 {
    if run.pending > 0 || run.ended.is_some() || run.elements.is_held() || run.begin().is_some() {
        return 0;
    }
    let (waiting, placed) = count_elements(run);
    if is_gang(run) {
        // All members of a gang start at once.
        return if waiting == run.elements.count() { waiting } else { 0 };
    }
    match run.terms.as_ref().and_then(|settings| settings.max_concurrent) {
        Some(max) if max <= placed => 0,
        Some(max) => waiting.min(max - placed),
        None => waiting,
    }
}

/// Derives how `run` ended from its elements. Returns `None` while any element has not ended.
pub(crate) fn compute_ending(run: &Run) -> Option<Ending> {
    let mut worst = Ending::Completed;
    for element in 0..run.elements.count() {
        let Some(ElementState::Ended(ending)) = run.elements.state(element) else { return None };
        worst = match (worst, ending) {
            (Ending::Failed, _) | (_, Ending::Failed) => Ending::Failed,
            (Ending::Canceled, _) | (_, Ending::Canceled) => Ending::Canceled,
            (Ending::Completed, Ending::Completed) => Ending::Completed,
        };
    }
    Some(worst)
}

/// Returns how many elements of `workspace` are on nodes.
pub(crate) fn count_running(state: &State, workspace: WorkspaceId) -> u32 {
    let relevant = |run: RunId| state.run(run).is_some_and(|run| run.workspace == workspace);
    state.attempts().filter(|(_, attempt)| relevant(attempt.slot.run)).count() as u32
}

/// Returns how many more elements `workspace` may run, or `u32::MAX` if it has no limit.
pub(crate) fn running_allowance(state: &State, workspace: WorkspaceId) -> u32 {
    let limit = state.workspace_of(workspace).and_then(|workspace| workspace.limits.max_running);
    limit.map_or(u32::MAX, |max| max.saturating_sub(count_running(state, workspace)))
}

/// Returns how many more nodes pool `id` may request at `now`.
pub(crate) fn requestable_nodes(state: &State, id: PoolId, now: Millis) -> u32 {
    let Some(pool) = state.pool(id).filter(|pool| !pool.deleting) else { return 0 };
    if state.retry_at(pool) > now || state.pool_drain(id).is_some() {
        return 0;
    }
    let open = pool.settings.max_instances.saturating_sub(pool.nodes);
    if open == 0 {
        return 0;
    }
    let available = NaiveQuota::of(state, |_| true).available(&pool.settings).max(0) as u64;
    u32::try_from(available / u64::from(pool.settings.size.capacity.vcpu)).unwrap_or(u32::MAX).min(open)
}

/// Returns how many nodes the pool `id` has to request if its runs need them. It may leave all its quota to the pinned gang
/// of another pool in its region.
pub(crate) fn count_certain_nodes(state: &State, id: PoolId, now: Millis) -> u32 {
    let region = state.pool(id).map(|pool| &pool.settings.region);
    let may_keep = |(other, pool): (PoolId, &Pool)| {
        other != id
            && Some(&pool.settings.region) == region
            && pool.pinned_run.and_then(|run| state.run(run)).is_some_and(is_gang)
    };
    if state.pools().any(may_keep) { 0 } else { requestable_nodes(state, id, now) }
}

/// Returns how many nodes `pool` keeps: its minimum, or its busy nodes plus its headroom if that is more. Nodes in
/// `starts_on` count as busy.
pub(crate) fn nodes_to_keep(state: &State, id: PoolId, pool: &Pool, starts_on: &BTreeSet<NodeId>) -> u32 {
    let works = |id: &NodeId, node: &Node| !node.attempts.is_empty() || starts_on.contains(id);
    let relevant =
        state.nodes().filter(|(node, entry)| entry.pool == id && entry.is_ready() && works(node, entry));
    let settings = &pool.settings;
    let headroom = match settings.policy.headroom {
        0 => 0,
        more => (relevant.count() as u32).saturating_add(more).min(settings.max_instances),
    };
    settings.min_instances.max(headroom)
}

/// Returns the band in which `run` waits. Where bands preempt, waiting takes no run past a higher one.
pub(crate) fn find_queue_band(pool: &PoolSettings, run: &Run) -> u8 {
    (if pool.policy.preemption == Preemption::None { run.band } else { Band::of(run.priority) }) as u8
}

/// The sort key of a run in the queue: its bands, its queueing time adjusted for priority, and its ID.
pub(crate) type QueuePosition = (Reverse<(u8, u8)>, i128, RunId);

/// Returns the sort key of `run` among the runs with the same shares, or among all runs if the order is strict. The
/// smallest key starts first.
pub(crate) fn queue_position(pool: &PoolSettings, id: RunId, run: &Run) -> QueuePosition {
    let (priority, queued) = (i128::from(run.priority), i128::from(run.queued.0));
    let bands = (find_queue_band(pool, run), run.band as u8);
    match (pool.order, find_handicap(run)) {
        // Six minutes of waiting are worth a point of priority.
        (QueueOrder::Fair | QueueOrder::People, None) => (Reverse(bands), queued - priority * 6 * MINUTE, id),
        (QueueOrder::Fair | QueueOrder::People, Some(handicap)) => {
            (Reverse(bands), queued + handicap - priority * 4 * 60 * MINUTE, id)
        }
        (QueueOrder::Strict, None) => (Reverse((0, 0)), -priority, id),
        (QueueOrder::Strict, Some(handicap)) => (Reverse((0, 0)), queued + handicap - (priority << 64), id),
    }
}

/// Returns the milliseconds by which `short_first` puts `run` back, or `None` if its pool does not have that setting.
fn find_handicap(run: &Run) -> Option<i128> {
    let predicted = run.terms.as_ref()?.ranking_time?;
    let stated = run.backfill_time().unwrap_or(run.expected_time());
    let time = match (predicted.min(stated), run.service().served) {
        (Millis::NEVER, Millis(0)) => 20 * MINUTE,
        (Millis::NEVER, served) => i128::from(served.0),
        (known, served) => i128::from(known.max(served).0),
    };
    Some(96 * 60 * MINUTE * time / (time + 20 * MINUTE))
}

/// Returns whether the run `id` has a claim that has paid for its quota and its slots, so that its start needs neither.
pub(crate) fn has_paid_claim(state: &State, id: RunId) -> bool {
    state.version() >= tidegate_scheduler::version::PREPAID_CLAIMS && state.claim(id).is_some()
}
