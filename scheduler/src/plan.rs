//! What the leader decides: pure functions of state, index and time, bounded by steps and never by a clock.
//!
//! The stages, in order: shed nodes above a quota; place queued runs on ready nodes; move runs away from pools that can
//! get no node; release nodes that are not needed; preempt less entitled runs; request nodes for the remaining runs, and
//! reclaim lent quota for them; drop runs that ended long ago.

pub mod admission;
pub mod authority;
mod band_promotion;
mod copies;
mod deadlines;
pub mod deadlocks;
mod drain_deadlines;
mod excluded_nodes;
mod fair_share_drain;
mod fair_share_order;
mod fallback;
mod gang;
mod grant;
pub mod membership;
mod node_count;
mod node_request;
mod over_quota;
mod pass;
mod place;
mod pool_growth;
mod preempt;
mod projected_quota;
mod queue_walk;
mod reclaim;
mod reservation;
mod retention;
mod run_moves;
mod running_limit;
mod scale;
mod serverless_pools;
pub(crate) mod stalls;
mod team_share;
mod topology;
mod unplaced;
pub mod version;
mod victims;

use crate::ids::PoolId;
use crate::index::{Index, TakenCapacity};
/// The name of [`packing`](crate::packing) at release 0037fe1.
#[doc(hidden)]
pub use crate::packing as pack;
pub(crate) use deadlines::behind_at;
pub(crate) use node_count::{elements_on, elements_per_node};
pub use pass::{DrainMode, Plan, REPLAN_INTERVAL, ReservedNodes, Situation};
use place::{PoolPlacement, QueuedPool};
use pool_growth::{Growth, PoolsView};
pub(crate) use run_moves::dedicated;
use running_limit::RunningLimits;
pub(crate) use running_limit::reserved_for_gang;
use scale::ScaledPool;
use std::collections::BTreeSet;
pub(crate) use team_share::share_with;
use unplaced::Unplaced;

/// Plans one pass over the pools in `dirty`, and leaves the index as it was.
pub fn plan(situation: &Situation<'_>, index: &mut Index, dirty: &BTreeSet<PoolId>) -> Plan {
    let (plan, taken) = plan_ahead(situation, index, dirty);
    index.undo(taken);
    plan
}

/// Plans one pass over the pools in `dirty`. Each pass begins with another pool, so that none is always the last when
/// the step budget is too small for all.
///
/// The index is left as if all placements had happened. A caller that does not apply the plan must return the
/// capacity with `Index::undo`.
pub(crate) fn plan_ahead(
    situation: &Situation<'_>,
    index: &mut Index,
    dirty: &BTreeSet<PoolId>,
) -> (Plan, Vec<TakenCapacity>) {
    let mut plan = Plan::default();
    let mut taken = Vec::new();
    let mut requests = Vec::new();
    let mut limits = RunningLimits::default();
    let mut growth = Growth::of(situation);
    over_quota::shed(situation, &mut plan);
    over_quota::enforce_caps(situation, index, &mut plan);
    over_quota::shed_unpaid(situation, index, &mut plan);
    let first = situation.state.turn(situation.now);
    for id in dirty.range(first..).chain(dirty.range(..first)) {
        let Some(pool) = situation.state.pool(*id) else {
            continue;
        };
        drain_deadlines::vacate(situation, index.pool_nodes(*id), &mut plan);
        if situation.drain > DrainMode::No {
            scale::drain(situation, index.pool_nodes(*id), &mut plan);
            continue;
        }
        let limit = limits.of(situation, index, &mut growth, pool.workspace, &plan.over_quota);
        let (queues, nodes) = index.parts_mut();
        let mut unplaced = Unplaced::default();
        if let Some(queue) = queues.get(id).filter(|_| !pool.deleting) {
            band_promotion::promote(situation, queue, &mut plan);
            let open = u32::try_from(growth.nodes(*id, pool)).unwrap_or(u32::MAX);
            let queued = QueuedPool { id: *id, pool, queue, growth: open };
            unplaced = PoolPlacement::new(situation, queued, nodes, &mut taken, limit).place(&mut plan);
            unplaced = unplaced.within(situation.state, limit, !plan.unfinished.contains(id));
            let pools = PoolsView { queues, nodes };
            fallback::fall_back(situation, *id, pool, pools, &unplaced, &mut growth, &mut plan);
        }
        let scaled = ScaledPool { id: *id, pool, nodes: nodes.pool(*id), growth: growth.nodes(*id, pool) };
        requests.extend(scale::scale(situation, scaled, &unplaced, &mut plan));
        // Preempt only if the pool can get no node.
        if let Some(nodes) = nodes.pool(*id)
            && growth.nodes(*id, pool) == 0
            && !plan.unfinished.contains(id)
        {
            preempt::preempt(situation, pool, nodes, &unplaced, &mut plan);
        }
        // Backfill, preemption and the growth of other pools also depend on time, so plan again even if nothing
        // happens.
        if !unplaced.is_empty() || !unplaced.blocked.is_empty() {
            plan.waits = true;
        }
    }
    if situation.drain == DrainMode::No {
        serverless_pools::delete_unused(situation, &mut plan);
        deadlines::keep_deadlines(situation, index, &mut growth, &mut plan);
    }
    grant::grant(situation, index, requests, &mut plan);
    retention::retain(situation, &mut plan);
    (plan, taken)
}
