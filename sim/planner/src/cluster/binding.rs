//! Finds the limit that keeps a pool from starting more jobs now.

use tidegate_scheduler::State;
use tidegate_scheduler::ids::PoolId;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::quota::Now;
use tidegate_scheduler::time::Millis;

use super::gauge::{PoolGauge, VmUse};
use super::waits::Limit;

/// Returns the limit that blocks the jobs that are still waiting in `pool` after a planning pass.
pub(super) fn find_binding_limit(
    state: &State,
    id: PoolId,
    pool: &Pool,
    gauge: &PoolGauge,
    now: Millis,
) -> Limit {
    if gauge.vms(VmUse::Idle) > 0 && (!pool.is_unequal() || has_idle_large_machine(state, id, pool)) {
        // The idle VMs are reserved for another job, or are too few for the waiting job.
        return Limit::Fairness;
    }
    if pool.nodes >= pool.settings.max_instances {
        return Limit::Capacity;
    }
    if state.has_failed(pool) || state.retry_at(pool) > now {
        return Limit::Stock;
    }
    if state.spending_room(id, state.wall()).is_some_and(|room| room.vms == 0) {
        return Limit::Quota;
    }
    let now = Now { time: now, wall: state.wall() };
    if state.quota().room(&pool.account(), pool.capacity().vcpu.into(), now) == 0 {
        return Limit::Quota;
    }
    if gauge.vms(VmUse::Boot) > 0 { Limit::Boot } else { Limit::Fairness }
}

/// Returns whether a machine with the most GPUs is idle. Small machines that are idle do not help the jobs that wait.
fn has_idle_large_machine(state: &State, id: PoolId, pool: &Pool) -> bool {
    let mut idle =
        state.nodes().filter(|(_, node)| node.pool == id && node.is_ready() && node.attempts.is_empty());
    idle.any(|(_, node)| node.capacity(pool).gpu_milli == pool.capacity().gpu_milli)
}
