//! Keeps the quota and the slots of runs from other pools while the nodes that were rented for them boot.
//!
//! Otherwise the pool whose node is ready first, or to which a run moves, would take them, and the other node would idle.

use super::node_request::NodeRequest;
use crate::command::PlanCommand;
use crate::ids::{PoolId, RunId, WorkspaceId};
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::placement::timeline::PoolInPass;
use crate::plan::placement::unplaced::Unplaced;
use crate::plan::trial::is_limited;
use crate::state::State;
use crate::state::claims::QuotaClaim;
use crate::state::run_quota::{Holding, QuotaSubject, RunQuotas};
use crate::version;
use std::collections::BTreeMap;

/// The [claims on quota](QuotaClaim) as a pass has left them so far.
pub(crate) struct QuotaClaims {
    claims: BTreeMap<RunId, QuotaClaim>,
    /// Those with which the pass's ledger is charged now.
    charged: Vec<(RunId, QuotaClaim)>,
}

/// Returns whether the runs of a pool share limits with those of another one, so that its rentals need claims.
pub(super) fn has_rivals(view: PoolInPass<'_>) -> bool {
    let state = view.input.state;
    is_limited(state, view.pool)
        && state.pools().any(|(id, other)| id != view.id && other.workspace == view.pool.workspace)
}

/// Ends the claims of runs that were cancelled, held or moved.
pub(crate) fn release_unused(input: &PlanInput<'_>, plan: &mut Plan) {
    let unused = input.state.quota_claims().filter(|(run, claim)| !input.state.waits_in(*run, claim.pool));
    plan.commands.extend(unused.map(|(run, _)| PlanCommand::ReleaseQuota { run }));
}

fn find_charge(state: &State, id: RunId, claim: QuotaClaim) -> Option<(QuotaSubject<'_>, [Holding<'_>; 1])> {
    let (run, pool) = state.run(id).zip(state.pool(claim.pool))?;
    let mut holding = state.find_holding(id, pool, run.need, claim.elements, None);
    if run.gang().is_none() {
        holding.running = claim.elements.into();
    }
    Some((state.find_subject(id, pool), [holding]))
}

impl QuotaClaims {
    pub(crate) fn of(state: &State) -> QuotaClaims {
        let live = state.quota_claims().filter(|(run, claim)| state.waits_in(*run, claim.pool));
        QuotaClaims { claims: live.collect(), charged: Vec::new() }
    }

    /// Charges `ledger` with the claims of all pools but `pool`, in place of those of the last call.
    pub(crate) fn withhold_from(&mut self, pool: PoolId, ledger: &mut RunQuotas, input: &PlanInput<'_>) {
        let find_charge = |(id, claim): &(RunId, QuotaClaim)| find_charge(input.state, *id, *claim);
        for (subject, holdings) in self.charged.iter().filter_map(find_charge) {
            ledger.refund(&subject, &holdings, input.moment());
        }

        // A claim that goes with stops counts on the quota of its victims, which must not cost another claim its own.
        let has_own = self.claims.values().any(|claim| claim.pool == pool && !claim.is_for_stops);
        let others =
            self.claims.iter().filter(|(_, claim)| claim.pool != pool && !(has_own && claim.is_for_stops));
        self.charged = others.map(|(id, claim)| (*id, *claim)).collect();
        for (subject, holdings) in self.charged.iter().filter_map(find_charge) {
            ledger.charge_claim(&subject, &holdings, input.moment());
        }
    }

    /// Returns how many slots of `workspace` the charged claims hold.
    pub(crate) fn count_withheld_slots(&self, state: &State, workspace: WorkspaceId) -> u32 {
        let is_here = |pool| state.pool(pool).is_some_and(|pool| pool.workspace == workspace);
        self.charged.iter().filter(|(_, claim)| is_here(claim.pool)).map(|(_, claim)| claim.elements).sum()
    }

    /// Takes a pool's starts off its claims, ends those whose nodes have all come, and proposes those of its `requests`.
    pub(crate) fn update(
        &mut self,
        view: PoolInPass<'_>,
        unplaced: &Unplaced<'_>,
        requests: &[NodeRequest],
        plan: &mut Plan,
    ) {
        let pool = view.id;
        if self.claims.values().any(|claim| claim.pool == pool) {
            for (run, places) in plan.list_starts() {
                if let Some(claim) = self.claims.get_mut(&run).filter(|claim| claim.pool == pool) {
                    claim.elements = claim.elements.saturating_sub(places.len() as u32);
                }
            }
            self.claims.retain(|_, claim| claim.elements > 0);

            // An unfinished pass may not have reached the runs, an elastic run may wait for later nodes too, and a move may yet
            // take the place of the pass's stops.
            let is_settled = !plan.unfinished.contains(&pool)
                && !unplaced.has_gathering
                && plan.stops.iter().all(|(id, _)| *id != pool);
            let oldest_coming = view.nodes.pool(pool).and_then(|nodes| nodes.coming().next());
            let is_over = |_: &RunId, claim: &mut QuotaClaim| {
                claim.pool == pool
                    && is_settled
                    && oldest_coming.is_none_or(|(requested, _)| requested > claim.since)
            };
            for (run, _) in self.claims.extract_if(.., is_over) {
                plan.commands.push(PlanCommand::ReleaseQuota { run });
            }
        }

        // A new claim binds only the rentals of later pools. A run that can start at once goes first.
        if view.input.state.version() >= version::PREPAID_CLAIMS {
            for &NodeRequest { ref claimants, is_for_stops, .. } in requests {
                let claim = |&(run, elements)| PlanCommand::ClaimQuota { run, pool, elements, is_for_stops };
                plan.proposed_claims.extend(claimants.iter().map(claim));
            }
        }
    }
}
