//! Decides what an attempt that waits for its children lends them, and finds the deadlocks that no loan can end.

use super::youngest_stuck;
use crate::command::LoanOffer;
use crate::ids::{Fence, NodeId, RunId};
use crate::plan::admission::no_room;
use crate::resources::Resources;
use crate::state::State;
use crate::state::runs::Attempt;
use crate::time::Millis;
use crate::version;
use std::collections::{BTreeMap, BTreeSet};

/// A place that has not become free in this time may be held for good, by an endpoint or by a reservation that waits for the
/// lender.
const RELEASE_TIMEOUT: Millis = Millis::seconds(600);

/// A loan that starts a child of the lender's run now. `waiting` has the attempts that wait for their children.
pub fn offer(state: &State, lender: Fence, waiting: &BTreeSet<Fence>) -> Option<LoanOffer> {
    if state.version() < version::LOANS {
        return None;
    }
    let neighbours = state.attempts_on(state.attempt(lender)?.node).map(|(fence, _)| fence);
    let waits = |fence: &Fence| waiting.contains(fence) && open_children(state, *fence).next().is_some();
    let on_node: Vec<Fence> = neighbours.filter(waits).collect();
    let mut tried = BTreeSet::new();
    open_children(state, lender).find_map(|child| {
        state.run(child).filter(|run| run.startable() > 0 && tried.insert((run.pool, run.demand())))?;
        let mut offer = LoanOffer { lender, child, waiting: on_node.clone(), is_last_resort: false };
        if state.loan_for(&offer).is_some() {
            return Some(offer);
        }
        offer.is_last_resort = true;
        (state.loan_for(&offer).is_some() && !has_other_place(state, child, waiting)).then_some(offer)
    })
}

/// The children that this attempt must give up, because they need nodes or quota that waiting attempts hold and cannot lend.
pub fn deadlocked_children(state: &State, attempt: Fence, waiting: &BTreeSet<Fence>) -> Vec<RunId> {
    // A run that is held, or exceeds a limit by itself, waits for a person and not for its parent.
    let could_start = |child: RunId| {
        state.run(child).is_some_and(|run| {
            run.startable() > 0
                && no_room(state, run.pool, run.need, run.members(), &BTreeMap::new()).is_none()
                && state.allows_start_after(child, None, &|_| true)
        })
    };
    let cannot_lend = |fence: &Fence| {
        !open_children(state, *fence).any(|child| could_borrow(state, *fence, child, waiting))
    };
    let children: Vec<RunId> = open_children(state, attempt).filter(|child| could_start(*child)).collect();
    if children.is_empty() || !cannot_lend(&attempt) {
        return Vec::new();
    }
    let suspects = waiting.iter().copied().filter(cannot_lend);
    let waits = suspects.flat_map(|fence| open_children(state, fence).map(move |child| (fence, child)));
    if youngest_stuck(state, waits) == Some(attempt) { children } else { Vec::new() }
}

fn open_children(state: &State, attempt: Fence) -> impl Iterator<Item = RunId> + '_ {
    let children =
        state.attempt(attempt).into_iter().flat_map(|attempt| state.trees().children(attempt.slot.run));
    children.filter(|child| state.run(*child).is_some_and(|run| run.ended.is_none()))
}

/// Whether a loan could start the child once all attempts on the lender's node wait or have ended.
fn could_borrow(state: &State, lender: Fence, child: RunId, waiting: &BTreeSet<Fence>) -> bool {
    let is_single = state.run(child).is_some_and(|run| run.gang().is_none() && run.startable() > 0);
    let keeps = |fence: Fence, run: RunId| waiting.contains(&fence) && state.owner(run) != state.owner(child);
    let has_gpus = |node: NodeId| {
        Some(state.need_on(child, node)?.gpu_milli <= remaining_capacity(state, node, &keeps)?.gpu_milli)
    };
    let has_quota = |node: NodeId| {
        let is_near = |fence| state.attempt(fence).is_some_and(|attempt| attempt.node == node);
        state.allows_start_after(child, Some(node), &|fence| !waiting.contains(&fence) || is_near(fence))
    };
    let can_host = |lender: &Attempt| has_gpus(lender.node) == Some(true) && has_quota(lender.node);
    state.version() >= version::LOANS && is_single && state.attempt(lender).is_some_and(can_host)
}

/// Whether the child can expect memory and GPUs that no waiting attempt holds.
fn has_other_place(state: &State, child: RunId, waiting: &BTreeSet<Fence>) -> bool {
    let Some(run) = state.run(child) else { return false };
    if run.elements.counts().placed == 0 && state.now().since(run.waits_since) >= RELEASE_TIMEOUT {
        return false;
    }
    if !state.allows_start_after(child, None, &|fence| !waiting.contains(&fence)) {
        return false;
    }
    let has_capacity = |node: NodeId| {
        let need = Resources { vcpu: 0, ..state.need_on(child, node)? };
        Some(remaining_capacity(state, node, &|fence, _| waiting.contains(&fence))?.fits(&need))
    };
    state.nodes().any(|(id, node)| (node.is_ready() || node.is_coming()) && has_capacity(id) == Some(true))
}

/// The capacity of a node without the attempts that keep their place.
fn remaining_capacity(state: &State, id: NodeId, keeps: &dyn Fn(Fence, RunId) -> bool) -> Option<Resources> {
    let node = state.node(id)?;
    let mut kept = state.attempts_on(id).filter(|(fence, attempt)| keeps(*fence, attempt.slot.run));
    kept.try_fold(*node.capacity(state.pool(node.pool)?), |left, (_, attempt)| left.minus(&attempt.resources))
}
