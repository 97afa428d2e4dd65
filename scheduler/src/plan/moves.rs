//! Moves waiting runs to other pools, for a fallback or to meet a deadline, and to other partitions.
//!
//! This is the last stage of a pass, so that a [trial](super::trial) sees all its other decisions.

pub(super) mod deadlines;
pub(super) mod fallback;
pub(super) mod partitions;
mod routes;
pub(super) mod run_moves;

use super::pass::{Plan, PlanInput};
use super::placement::timeline::PoolInPass;
use super::placement::unplaced::Unplaced;
use super::scaling::node_request::NodeRequest;
use super::scaling::pool_growth::Growth;
use crate::ids::{PoolId, RunId};
use crate::index::Index;
use crate::state::quota::Quota;
use fallback::Overflow;
use run_moves::{MoveTarget, RunMoves};
use std::collections::BTreeSet;

/// The runs that placement has left waiting, and that may start elsewhere.
#[derive(Default)]
pub(super) struct MoveCandidates {
    overflows: Vec<Overflow>,
    /// The runs of each pool that name several partitions.
    switchable: Vec<(PoolId, BTreeSet<RunId>)>,
}

impl MoveCandidates {
    /// Records the candidates of a pool that has just been placed.
    pub(super) fn add(
        &mut self,
        view: PoolInPass<'_>,
        unplaced: &Unplaced<'_>,
        switchable: BTreeSet<RunId>,
        growth: &mut Growth<'_>,
        plan: &Plan,
    ) {
        self.overflows.extend(Overflow::find(view, unplaced, growth));
        if !switchable.is_empty() && unplaced.queue.is_some() && !plan.unfinished.contains(&view.id) {
            self.switchable.push((view.id, switchable));
        }
    }
}

/// Moves the runs that wait for no new VM, and returns whether any has moved: those without slack before their deadline or
/// with too many evictions, to dedicated pools, and guests that can start at home. This comes before the `requests` are
/// granted, which would rent for them.
pub(super) fn leave_before_rentals(
    input: &PlanInput<'_>,
    index: &Index,
    requests: &[NodeRequest],
    plan: &mut Plan,
) -> bool {
    let mut late = deadlines::list_late_runs(input, index, requests);
    for own in requests.chunk_by(|one, other| one.pool == other.pool) {
        late.extend(fallback::list_evicted_runs(input, index, own[0].pool));
    }
    let mut guests = fallback::list_waiting_guests(input, index);
    guests.retain(|(_, run)| requests.iter().any(|request| request.pool == run.pool));
    if late.is_empty() && guests.is_empty() {
        return false;
    }

    let mut moves = RunMoves::new(input, index, input.state.quota().clone(), plan);
    for pool in late.iter().map(|(_, pool, _)| *pool).chain(guests.iter().map(|(_, run)| run.pool)) {
        moves.leave_unsettled(pool);
    }
    for (id, _, dedicated) in &late {
        moves.move_run(*id, dedicated, MoveTarget::AnyNodes, plan);
    }
    fallback::bring_home(&mut moves, &guests, plan);

    plan.waits = true;
    if moves.has_moved() {
        plan.withdraw_stops();
    }
    moves.has_moved()
}

/// Decides all other moves of a pass. `vm_quota` is the quota of VMs that the pools' own runs have left.
pub(super) fn decide(
    input: &PlanInput<'_>,
    index: &Index,
    candidates: MoveCandidates,
    vm_quota: Quota,
    plan: &mut Plan,
) {
    let has_candidates = !candidates.overflows.is_empty()
        || !candidates.switchable.is_empty()
        || index.runs_with_deadline(input.now).next().is_some()
        || index.waiting_guests(input.now).next().is_some();
    if !has_candidates {
        return;
    }

    let mut moves = RunMoves::new(input, index, vm_quota, plan);
    for (pool, runs) in &candidates.switchable {
        partitions::switch_partitions(&mut moves, *pool, runs, plan);
    }
    for overflow in candidates.overflows {
        fallback::fall_back(&mut moves, overflow, plan);
    }
    deadlines::keep_deadlines(&mut moves, plan);
    fallback::move_guests(&mut moves, plan);

    // A move loses no work and takes its quota at once, so it goes first. The next pass knows which stops and which rentals
    // are still needed.
    if moves.has_moved() {
        plan.withdraw_stops();
        plan.withdraw_rentals(|pool| moves.may_outdate_rentals(pool));
    }
}
