//! Applies the creation and removal of claims and pins.

use super::{ApplyContext, IndexUpdate, State};
use crate::command::Place;
use crate::ids::{NodeId, PoolId, RunId};
use crate::state::claims::{PreemptionClaim, QuotaClaim};
use crate::state::migration;

impl State {
    /// Stores a claim, unless the run no longer waits or one of the nodes can no longer take it.
    pub(super) fn add_claim(
        &mut self,
        id: RunId,
        nodes: &[(NodeId, u32)],
        context: &mut ApplyContext<'_>,
    ) -> Option<()> {
        let pool = self.runs.get(id).filter(|run| self.may_claim(run))?.pool;
        let is_usable = |node| self.node(node).is_some_and(|node| node.pool == pool && node.is_ready());
        if !self.has_reached(migration::CLAIMS) || !nodes.iter().all(|(node, _)| is_usable(*node)) {
            return None;
        }

        let claim = PreemptionClaim { nodes: nodes.to_vec(), ..self.build_claim(pool, Vec::new()) };
        self.claims.insert(id, claim);
        context.touch(IndexUpdate::Pool(pool));
        Some(())
    }

    /// Stores the claim of a run that has moved to `pool`, or that waits for new nodes there.
    pub(super) fn claim_start(
        &mut self,
        id: RunId,
        pool: PoolId,
        places: &[Place],
        context: &mut ApplyContext<'_>,
    ) -> Option<()> {
        let is_valid =
            self.waits_in(id, pool) && self.find_live_claim(id).is_none() && self.has_ready_nodes(id, places);
        if !self.has_reached(migration::PREPAID_CLAIMS) || !is_valid {
            return None;
        }

        let claim = self.build_claim(pool, places.to_vec());
        self.claims.insert(id, claim);
        context.touch(IndexUpdate::Pool(pool));
        Some(())
    }

    /// Stores the claim on quota of a run that still waits, in place of an earlier one. Returns whether it did.
    pub(super) fn claim_quota(&mut self, id: RunId, claim: QuotaClaim) -> bool {
        let is_valid = self.has_reached(migration::PREPAID_CLAIMS)
            && claim.elements > 0
            && self.waits_in(id, claim.pool);
        if is_valid {
            self.quota_claims.insert(id, claim);
        }
        is_valid
    }

    /// Removes the claim on quota of `run`, for which the runs of other pools may wait.
    pub(super) fn release_quota(&mut self, run: RunId, context: &mut ApplyContext<'_>) {
        if let Some(claim) = self.quota_claims.remove(&run)
            && let Some(pool) = self.pool(claim.pool)
        {
            context.touch(IndexUpdate::Workspace(pool.workspace));
        }
    }

    /// Returns whether all `places` are on ready nodes of the pool of the run `id`.
    pub(super) fn has_ready_nodes(&self, id: RunId, places: &[Place]) -> bool {
        let pool = self.run(id).map(|run| run.pool);
        places
            .iter()
            .all(|place| self.node(place.node).is_some_and(|node| Some(node.pool) == pool && node.is_ready()))
    }

    /// Tells the claims that wait for new nodes of `pool` that the provider has refused one.
    pub(super) fn refuse_claims(&mut self, pool: PoolId) {
        let waiting = self.claims().filter(|(_, claim)| claim.pool == pool && claim.waits_for_nodes());
        for id in Vec::from_iter(waiting.map(|(id, _)| id)) {
            if let Some(claim) = self.claims.get_mut(&id) {
                claim.is_refused = true;
            }
        }
    }

    /// Removes the claim of `run`, which can no longer be met. Does nothing if the claim has been met in the meantime,
    /// and so is already gone.
    pub(super) fn release_claim(&mut self, run: RunId, context: &mut ApplyContext<'_>) {
        let Some(claim) = self.claims.remove(&run) else { return };
        context.touch(IndexUpdate::Pool(claim.pool));

        // Runs of other pools may wait for its quota or its slots.
        if let Some(pool) = self.pool(claim.pool) {
            context.touch(IndexUpdate::Workspace(pool.workspace));
        }
    }

    /// Removes the claim of a run that starts an element on one of its claimed nodes, and that element's claim on quota.
    pub(super) fn redeem_claim(&mut self, run: RunId, on: NodeId) {
        if self.claim(run).is_some_and(|claim| claim.covers(on)) {
            self.claims.remove(&run);
        }
        if let Some(claim) = self.quota_claims.get_mut(&run) {
            claim.elements -= 1;
            if claim.elements == 0 {
                self.quota_claims.remove(&run);
            }
        }
    }

    /// A first pin only preserves the present order. The end of one changes it, so the pool then needs another pass.
    pub(super) fn apply_pin(
        &mut self,
        pool: PoolId,
        run: Option<RunId>,
        context: &mut ApplyContext<'_>,
    ) -> bool {
        if self.pinned_run(pool).is_some() {
            context.touch(IndexUpdate::Pool(pool));
        }
        self.pin_run(pool, run).is_some()
    }

    /// Sets or clears the pinned run of a pool.
    fn pin_run(&mut self, pool: PoolId, run: Option<RunId>) -> Option<()> {
        if !self.has_reached(migration::REARRANGEMENTS) || !run.is_none_or(|id| self.waits_in(id, pool)) {
            return None;
        }
        self.pools.get_mut(&pool)?.pinned_run = run;
        Some(())
    }

    /// Clears the pin of a run that starts in `pool`, or leaves it.
    pub(super) fn unpin_run(&mut self, pool: PoolId, run: RunId) {
        if self.pinned_run(pool) == Some(run) {
            self.pin_run(pool, None);
        }
    }
}
