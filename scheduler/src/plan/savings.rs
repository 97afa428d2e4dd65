//! Moves running runs to where they cost less: back to low-priority VMs, or off a half-empty VM.
//!
//! A run moves just after a whole save, and only if it is known to resume, so that a move costs a restart and no work. It
//! moves only to a pool in which nothing waits, so this stage can come before placement.

mod merging;
mod returning;

use super::assertions::must_exist;
use super::bookings::list_planned;
use super::pass::{Plan, PlanInput};
use super::placement::constraints::PoolConstraints;
use super::placement::timeline::{PoolInPass, PoolTimeline};
use super::scaling::node_request::NodeRequest;
use super::scaling::scale::min_nodes;
use super::scenario::PoolScenario;
use super::stopping::yielding::{is_fresh_for_move, is_interruptible};
use crate::command::{PlanCommand, Relocation};
use crate::ids::{Fence, PoolId, RunId};
use crate::index::Index;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::runs::{Attempt, Run};
use crate::time::Millis;
use crate::version;
use merging::Merges;
use returning::Returns;
use std::collections::BTreeSet;

/// The maximum number of attempts that one pass checks. The next pass starts with a different run.
const ATTEMPTS_PER_PASS: usize = 4096;

/// What stops and starts again together: one element, or a whole gang.
struct SavingUnit<'a> {
    id: RunId,
    run: &'a Run,
    attempts: Vec<(Fence, &'a Attempt)>,
}

impl<'a> SavingUnit<'a> {
    fn first(&self) -> &'a Attempt {
        self.attempts[0].1
    }

    /// Returns whether every member that saves has just done so.
    fn is_fresh(&self, now: Millis) -> bool {
        let mut saving = self.attempts.iter().filter(|(_, attempt)| attempt.find_last_save().is_some());
        self.first().saved > self.first().placed && saving.all(|(_, attempt)| is_fresh_for_move(attempt, now))
    }

    /// Calls `read` with the pool `to` as it would be once the unit has stopped.
    fn imagine_in<T>(
        &self,
        input: &PlanInput<'_>,
        index: &Index,
        (id, pool): (PoolId, &Pool),
        read: impl FnOnce(PoolScenario<'_>) -> T,
    ) -> T {
        let view = PoolInPass { input, id, pool, nodes: index.nodes() };
        let timeline = PoolTimeline::new(list_planned(input, id));
        let constraints = PoolConstraints::find(input, id, &input.state.copy_quota_for_plan(input.moment()));

        let mut scenario = PoolScenario::new(view, &timeline, input.silent, constraints.as_ref());
        scenario.stop_members(&self.attempts);
        read(scenario)
    }
}

/// Returns whether the run `id` may be stopped in order to save money.
fn is_movable(state: &State, id: RunId, run: &Run) -> bool {
    let is_spread = state.settings(id).is_some_and(|settings| settings.spread.is_some());
    state.is_known_to_resume(id)
        && is_interruptible(state, id)
        && !(run.is_protected() || run.cancel_requested || run.elements.is_held() || is_spread)
        && run.elastic().is_none()
        && run.elements.counts().waiting == 0
}

/// Returns whether the pool `id` would release no VM that is emptied, because it is at its minimum or runs wait for it.
fn keeps_all_vms(state: &State, index: &Index, id: PoolId) -> bool {
    let Some((pool, nodes)) = state.pool(id).zip(index.pool_nodes(id)) else { return true };
    nodes.serving() <= min_nodes(pool, Some(nodes)) || index.queue(id).is_some()
}

/// Returns the time between the saves of `run`, if it has saved.
fn find_save_interval(run: &Run) -> Option<Millis> {
    run.terms.as_ref()?.save_interval
}

/// The pools to which nothing moves in this pass, because runs wait there or are on their way.
struct BusyPools(BTreeSet<PoolId>);

impl BusyPools {
    fn contains(&self, index: &Index, pool: PoolId) -> bool {
        self.0.contains(&pool) || index.queue(pool).is_some()
    }

    /// Adds `relocation` to the plan.
    fn relocate(&mut self, relocation: Relocation, plan: &mut Plan) {
        self.0.insert(relocation.pool);
        plan.spared.extend(relocation.places.iter().map(|place| place.node));
        plan.commands.push(PlanCommand::Relocate(Box::new(relocation)));
    }
}

/// Decides the returns and merges of a pass, and adds the VMs that they need to `requests`.
pub(super) fn decide(input: &PlanInput<'_>, index: &Index, requests: &mut Vec<NodeRequest>, plan: &mut Plan) {
    let state = input.state;
    let mut runs = index.resumable_runs(input.now).peekable();
    if runs.peek().is_none() || state.version() < version::OFFERS {
        return;
    }

    // A pool without a queue serves no claims, so keep their nodes here.
    let mut busy = BusyPools(BTreeSet::new());
    for (claim, _) in state.claims().filter_map(|(id, _)| state.find_live_claim(id)) {
        busy.0.insert(claim.pool);
        plan.spared.extend(claim.nodes.iter().map(|(node, _)| *node));
    }

    let mut returns = Returns::new(input, index);
    let mut merges = Merges::new(input, index);
    let mut checked = 0;
    let mut last_kept = None;
    for (id, only_pool) in runs {
        // Most runs of a large cluster end here, before their attempts are read.
        if only_pool.is_some_and(|pool| last_kept == Some(pool) || keeps_all_vms(state, index, pool)) {
            last_kept = only_pool;
            continue;
        }

        let Some(run) = must_exist(state.run(id)) else { continue };
        if checked >= ATTEMPTS_PER_PASS {
            break;
        }
        if !run.has_save() || state.claim(id).is_some() || !is_movable(state, id, run) {
            continue;
        }

        let placed = run.elements.placed().take(ATTEMPTS_PER_PASS.max(run.members() as usize));
        let attempts = Vec::from_iter(placed.filter_map(|(_, fence)| Some((fence, state.attempt(fence)?))));
        checked += attempts.len();
        for members in attempts.chunks_exact(run.members() as usize) {
            if members.iter().any(|(_, attempt)| attempt.stopping.is_some() || attempt.loan.is_some()) {
                continue;
            }

            // A run has one claim, so its elements move one at a time.
            let unit = SavingUnit { id, run, attempts: members.to_vec() };
            if returns.consider(&unit, &mut busy, plan) || merges.consider(&unit, &mut busy, plan) {
                break;
            }
        }
    }
    returns.request_vms(requests);
}
