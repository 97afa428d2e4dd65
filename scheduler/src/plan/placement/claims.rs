//! Turns stored [claims](PreemptionClaim) into reservations, and releases those that can no longer be met.

use super::eligibility::Eligibility;
use super::timeline::{PoolInPass, PoolTimeline, Reservation, predict_end};
use crate::command::PlanCommand;
use crate::ids::{NodeId, PoolId, RunId};
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::stopping::ranking::{Stake, rank};
use crate::state::State;
use crate::state::claims::PreemptionClaim;
use crate::state::runs::Run;
use crate::time::Millis;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A claim whose run still waits in the claim's pool.
#[derive(Clone, Copy)]
pub(crate) struct LiveClaim<'a> {
    pub(crate) id: RunId,
    pub(crate) run: &'a Run,
    pub(crate) nodes: &'a [(NodeId, u32)],
}

fn find_waiting_run<'a>(state: &'a State, run: RunId, claim: &PreemptionClaim) -> Option<&'a Run> {
    let is_open = state.pool(claim.pool).is_some_and(|pool| !pool.deleting);
    state.run(run).filter(|run| is_open && run.pool == claim.pool && state.may_claim(run))
}

/// Releases the claims of runs that have started elsewhere, or were cancelled, held or moved.
pub(crate) fn release_unused(input: &PlanInput<'_>, plan: &mut Plan) {
    let unused =
        input.state.claims().filter(|(run, claim)| find_waiting_run(input.state, *run, claim).is_none());
    plan.commands.extend(unused.map(|(run, _)| PlanCommand::ReleaseClaim { run }));
}

/// Lists the claims in `pool` in the order in which they are served: by rank, and then the oldest first.
pub(crate) fn list_claims(state: &State, pool: PoolId) -> Vec<LiveClaim<'_>> {
    let ranked = state.claims().filter(|(_, claim)| claim.pool == pool).filter_map(|(id, claim)| {
        let run = find_waiting_run(state, id, claim)?;
        Some((
            (Reverse(rank(Stake::Waiting(run), false)), claim.since, id),
            LiveClaim { id, run, nodes: &claim.nodes },
        ))
    });
    ranked.collect::<BTreeMap<_, _>>().into_values().collect()
}

impl LiveClaim<'_> {
    /// Returns whether the run may still be placed on all claimed nodes.
    pub(crate) fn has_usable_nodes(&self, state: &State, excluded: &BTreeSet<NodeId>) -> bool {
        self.nodes.iter().all(|(node, _)| !excluded.contains(node) && state.fulfils(*node, self.id))
    }
}

impl PoolTimeline {
    /// Returns the `Eligibility` under which the claiming run fits on its claimed nodes now, alongside the claims that
    /// were served before, or `None` if it does not fit.
    pub(crate) fn find_redemption(&self, view: PoolInPass<'_>, claim: LiveClaim<'_>) -> Option<Eligibility> {
        let demand = claim.run.demand();
        let mut alternatives = Eligibility::new(claim.id, &demand).list_alternatives(view).into_iter();
        alternatives.find(|who| self.narrow_hosts(view, who, &demand, claim.nodes) == claim.nodes)
    }

    /// Reserves the resources of `claim` from now on, so that what one victim frees is kept until the other victims
    /// have ended.
    ///
    /// Returns the time by which the last victim should have ended, or `None` if the attempts that are stopping free
    /// too little. A run that moves is its own victim.
    pub(crate) fn reserve_claim(&mut self, view: PoolInPass<'_>, claim: LiveClaim<'_>) -> Option<Millis> {
        let (state, now, demand) = (view.input.state, view.input.now, claim.run.demand());
        let on_nodes =
            claim.nodes.iter().flat_map(|(node, _)| state.attempts_on(*node)).map(|(_, attempt)| attempt);
        let own = claim.run.elements.placed().filter(|_| claim.run.startable() == 0);
        let stopping = on_nodes.chain(own.filter_map(|(_, fence)| state.attempt(fence)));
        let stopping = stopping.filter(|attempt| attempt.stopping.is_some());
        let start = stopping.map(|attempt| predict_end(attempt.until, now)).max()?;
        let to = start.after(demand.time).after(Millis(1));
        let find_amounts = |who: Eligibility| {
            let amounts = claim.nodes.iter().map(|&(id, members)| {
                let node = self.build_node(view, id, &|_, attempt| attempt.stopping.is_some())?;
                let window = self.restrict(view, id, node.find_window(self.holds(id), now, to), &who, now);
                let fits = window.count_fitting(&demand.need) >= members;
                fits.then(|| (id, node.choose_amount(&window, &demand.need, members)))
            });
            amounts.collect::<Option<_>>()
        };
        let amounts =
            Eligibility::new(claim.id, &demand).list_alternatives(view).into_iter().find_map(find_amounts)?;
        self.add(Reservation { run: claim.id, is_claim: true, from: now, to, future_nodes: 0 }, amounts);
        Some(start)
    }
}
