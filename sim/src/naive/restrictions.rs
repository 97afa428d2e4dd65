//! Identifies the pools in which runs differ in which resources of a node they may use. The checkers that consider only
//! free amounts leave these pools to the explorer.

use super::elastic::{is_resizing, list_elastic, may_gather};
use super::gpus::{count_gpus, find_outage};
use super::runs::startable;
use tidegate_scheduler::State;
use tidegate_scheduler::ids::PoolId;
use tidegate_scheduler::isolation::Isolation;
use tidegate_scheduler::time::WallMicros;

/// Returns whether a pool has a machine that cannot confine runs.
pub(crate) fn has_unconfined_machine(state: &State, pool: PoolId) -> bool {
    state.machines().has_pool(pool)
        && state.nodes().any(|(id, node)| node.pool == pool && state.isolation(id) != Isolation::Confined)
}

/// Returns whether a pool has a booking with a window to come, an unconfined machine, a GPU that is out of service, a
/// waiting run that requires certain GPUs or machines, a run that is stopping in order to move or to be resized, or an elastic
/// run that may be waiting for more nodes than its minimum. Another pool's claim on quota restricts it too.
pub(crate) fn is_restricted(state: &State, pool: PoolId, wall: WallMicros) -> bool {
    if state.quota_claims().any(|(_, claim)| claim.pool != pool) {
        return true;
    }
    if !state.machines().has_pool(pool) {
        return list_elastic(state, pool).any(|run| may_gather(state, run) || is_resizing(state, run));
    }
    let mut bookings = state.bookings().filter(|stored| stored.pool == pool);
    let mut nodes = state.nodes().filter(|(_, node)| node.pool == pool && node.is_ready());
    let mut runs = state.runs().iter().filter(|(_, run)| run.pool == pool && run.ended.is_none());
    bookings.any(|stored| stored.booking.windows.iter().any(|window| window.until > wall))
        || has_unconfined_machine(state, pool)
        || nodes.any(|(node, _)| {
            (0..count_gpus(state, node)).any(|device| find_outage(state, node, device).is_some())
        })
        || runs.any(|(id, run)| {
            let has_requirement = run.terms.as_ref().is_some_and(|extras| extras.require != 0);
            (has_requirement && startable(run) > 0) || (state.claim(id).is_some() && startable(run) == 0)
        })
}
