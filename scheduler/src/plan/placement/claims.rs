//! Turns stored [claims](PreemptionClaim) into reservations, and releases those that can no longer be met.

use super::eligibility::Eligibility;
use super::node_timeline::NodeAmount;
use super::timeline::ReservationKind;
use super::timeline::{PoolTimeline, Reservation, is_ending, predict_end};
use crate::command::Place;
use crate::command::PlanCommand;
use crate::ids::{PoolId, RunId};
use crate::plan::assertions::must_exist;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::scenario::PoolScenario;
use crate::plan::stopping::rights::find_challenging_band;
use crate::state::State;
use crate::state::claims::PreemptionClaim;
use crate::state::runs::Run;
use crate::time::Millis;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A claim whose run still waits in the claim's pool.
#[derive(Clone, Copy)]
pub(crate) struct LiveClaim<'a> {
    pub(crate) id: RunId,
    pub(crate) run: &'a Run,
    pub(crate) stored: &'a PreemptionClaim,
}

fn find_waiting_run(state: &State, id: RunId) -> Option<&Run> {
    let (claim, run) = state.find_live_claim(id)?;
    state.pool(claim.pool).is_some_and(|pool| !pool.deleting).then_some(run)
}

/// Releases the claims of runs that have started elsewhere, or were cancelled, held or moved.
pub(crate) fn release_unused(input: &PlanInput<'_>, plan: &mut Plan) {
    let unused = input.state.claims().filter(|(run, _)| find_waiting_run(input.state, *run).is_none());
    plan.commands.extend(unused.map(|(run, _)| PlanCommand::ReleaseClaim { run }));
}

/// Lists the claims in `pool` in the order in which they are served: restarts first, then by band and age. Those that
/// wait for new nodes come last, and by age alone, since the nodes of each were counted after those of the earlier ones.
pub(crate) fn list_claims(state: &State, pool: PoolId) -> Vec<LiveClaim<'_>> {
    let mut ranked = BTreeMap::new();
    for (id, claim) in state.claims().filter(|(_, claim)| claim.pool == pool) {
        if let Some(run) = find_waiting_run(state, id) {
            let band = (!claim.waits_for_nodes()).then(|| find_challenging_band(run));
            let rank = (!claim.is_restart, Reverse(band), claim.since, id);
            ranked.insert(rank, LiveClaim { id, run, stored: claim });
        }
    }
    ranked.into_values().collect()
}

impl LiveClaim<'_> {
    /// Returns the claimed places, if the run fits there in `scenario`. Claims of earlier machine versions name only nodes.
    pub(crate) fn find_places(&self, scenario: &PoolScenario<'_>) -> Option<Vec<Place>> {
        let demand = self.run.demand();
        let PreemptionClaim { places, nodes, .. } = self.stored;
        if places.is_empty() {
            let nodes = Vec::from_iter(nodes.iter().map(|(node, _)| *node));
            return scenario.fit(Eligibility::new(self.id, &demand), &demand, &nodes).ok();
        }
        scenario.fits_at(self.id, &demand, places).then(|| places.clone())
    }

    /// Returns the time by which the attempts on the claimed nodes have stopped, or `None` if none is stopping. A run
    /// that moves also waits for itself.
    pub(crate) fn find_start(&self, state: &State, now: Millis) -> Option<Millis> {
        let on_nodes = self.stored.nodes.iter().flat_map(|(node, _)| state.attempts_on(*node));
        let mut attempts = Vec::from_iter(on_nodes.map(|(_, attempt)| attempt));
        if self.run.startable() == 0 {
            attempts
                .extend(self.run.elements.placed().filter_map(|(_, fence)| must_exist(state.attempt(fence))));
        }

        let stopping = attempts.into_iter().filter(|attempt| is_ending(attempt, now));
        stopping.map(|attempt| predict_end(attempt.until, now)).max()
    }
}

impl PoolTimeline {
    /// Reserves the `places` and the `future_nodes` of a claim for the whole `wait` and the run after it, so that what is
    /// free first is kept until the rest is.
    pub(crate) fn reserve_claim(
        &mut self,
        claim: LiveClaim<'_>,
        places: &[Place],
        future_nodes: usize,
        wait: std::ops::Range<Millis>,
        is_owner: bool,
    ) {
        let from = wait.start;
        let to = wait.end.after(claim.run.demand().time).after(Millis(1));
        let amounts =
            places.iter().map(|place| (place.node, NodeAmount::from_need(&claim.run.need, place.devices)));
        let kind = ReservationKind::Claim;
        self.add(Reservation { run: claim.id, kind, is_owner, from, to, future_nodes }, amounts.collect());
    }
}
