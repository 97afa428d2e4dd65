//! Serves the runs for which others were stopped, before the rest of the queue.

use super::PoolPlacement;
use crate::command::Place;
use crate::command::PlanCommand;
use crate::demand::Demand;
use crate::ids::{Fence, NodeId, RunId, Slot};
use crate::plan::assertions::must_exist;
use crate::plan::pass::{Plan, PlanInput, ReservedNodes};
use crate::plan::placement::claims::{LiveClaim, list_claims};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::scenario::PoolScenario;
use crate::state::State;
use crate::state::runs::Attempt;

/// Lists the stopping attempts that hold any GPU of `place`.
fn list_stopping_at(state: &State, place: Place) -> impl Iterator<Item = (Fence, &Attempt)> {
    state.attempts_on(place.node).filter(move |(_, attempt)| {
        attempt.stopping.is_some() && !attempt.devices.intersection(place.devices).is_empty()
    })
}

impl PoolPlacement<'_, '_> {
    /// Processes each claim in the pool by starting its run, reserving its resources or releasing it. Returns whether
    /// any run has started.
    pub(super) fn serve_claims(&mut self, plan: &mut Plan) -> bool {
        let state = self.input.state;
        let claims = list_claims(state, self.id);

        // Each claim needs its quota only after those before it, as when they were made.
        if let Some(constraints) = &mut self.unplaced.constraints {
            for claim in &claims {
                state.refund_claim(&mut constraints.quota, claim.id, self.input.moment());
            }
        }

        for claim in claims {
            let served = match self.find_start_places(claim) {
                Some(places) => self.start_claimant(claim, places, plan),
                None => self.keep_claim(claim, plan),
            };
            if served.is_none() {
                plan.commands.push(PlanCommand::ReleaseClaim { run: claim.id });
            }
        }
        !self.started_claimants.is_empty()
    }

    /// Returns the places in which the run of `claim` starts in this pass, or `None` if it has to wait.
    fn find_start_places(&self, claim: LiveClaim<'_>) -> Option<Vec<Place>> {
        if claim.run.startable() == 0 || self.is_waiting_for_restart(claim.id) {
            return None;
        }
        let places = self.find_free_places(claim).or_else(|| self.find_substitute_places(claim))?;
        let is_within_limit = places.len() as u32 <= self.limit.of(self.input.state, claim.id);
        is_within_limit.then_some(places)
    }

    /// Returns the places of a claim if its run can start there now.
    ///
    /// An earlier claim that waits for the GPUs of a stopping attempt gets that attempt's CPUs and memory too, so it need
    /// not keep those that are free already.
    fn find_free_places(&self, claim: LiveClaim<'_>) -> Option<Vec<Place>> {
        let state = self.input.state;
        let mut present = self.count_restarts_once();
        if let Some(places) = claim.find_places(&present) {
            return Some(places);
        }

        // End the stopping attempts whose GPUs earlier claims wait for, and lift the reservations of those claims.
        let mut handed_over = present.clone();
        for (position, kept) in self.timeline.reservations().iter().enumerate() {
            let Some(earlier) = state.claim(kept.run).filter(|earlier| !earlier.is_restart) else { continue };
            for place in &earlier.places {
                for (fence, attempt) in list_stopping_at(state, *place) {
                    handed_over.stop(fence, attempt);
                }
            }
            present.overridden.insert(position);
        }

        // The run must leave enough to the earlier claims after that handover, and must fit now without them.
        let places = claim.find_places(&handed_over)?;
        present.fits_at(claim.id, &claim.run.demand(), &places).then_some(places)
    }

    /// Returns other free places on the claimed nodes, if a claimed GPU is held beyond a grace period. Such an attempt may
    /// never end. Nodes that other runs have claimed too are left out, because their places may not be reserved yet.
    fn find_substitute_places(&self, claim: LiveClaim<'_>) -> Option<Vec<Place>> {
        let state = self.input.state;
        let now = self.input.now;
        let is_overdue =
            |place: &Place| list_stopping_at(state, *place).any(|(_, attempt)| attempt.until < now);
        if claim.stored.is_restart || !claim.stored.places.iter().any(is_overdue) {
            return None;
        }

        let is_shared = |node: &NodeId| {
            let mut others = state.claims().filter(|(run, _)| *run != claim.id);
            others.any(|(_, other)| other.nodes.iter().any(|(claimed, _)| claimed == node))
        };
        let nodes = claim.stored.nodes.iter().map(|(node, _)| *node).filter(|node| !is_shared(node));
        let demand = claim.run.demand();
        self.to_scenario().fit(Eligibility::new(claim.id, &demand), &demand, &Vec::from_iter(nodes)).ok()
    }

    /// Returns the present scenario without the stopping attempts whose places are reserved for their own restart. They would
    /// count twice, and a slow one would keep a claimant from the resources that are already free.
    pub(super) fn count_restarts_once(&self) -> PoolScenario<'_> {
        let state = self.input.state;
        let mut scenario = self.to_scenario();
        for kept in self.timeline.reservations() {
            let Some(claim) = state.claim(kept.run).filter(|claim| claim.is_restart) else { continue };
            let Some(run) = must_exist(state.run(kept.run)) else { continue };

            // Each claimed place stands for at most one attempt.
            let mut places = claim.places.clone();
            for (_, fence) in run.elements.placed() {
                let Some(attempt) = must_exist(state.attempt(fence)) else { continue };
                let held = Place { node: attempt.node, devices: attempt.devices };
                if attempt.stopping.is_some()
                    && let Some(at) = places.iter().position(|place| *place == held)
                {
                    places.swap_remove(at);
                    scenario.stop(fence, attempt);
                }
            }
        }
        scenario
    }

    /// Returns whether `run` is at a limit, and a run that restarts for it is still stopping. A start within a booking needs
    /// no quota but is charged, so it would take the quota of that restart.
    pub(super) fn is_waiting_for_restart(&self, run: RunId) -> bool {
        let state = self.input.state;
        let Some(own) = state.claim(run).filter(|own| !own.is_restart) else { return false };
        let Some(constraints) = &self.unplaced.constraints else { return false };
        let Some(waiting) = state.run(run) else { return false };
        if constraints.count_allowed(run, &waiting.demand()) > 0 {
            return false;
        }

        // The claims of one decision have the same time.
        list_claims(state, self.id).iter().any(|other| {
            other.stored.is_restart && other.stored.since == own.since && other.run.startable() == 0
        })
    }

    /// Returns whether a holder's run waits for stops that are under way, because its start would make them futile.
    ///
    /// Having recalled booked resources, it could otherwise start outside them, be preempted there, and recall them again.
    /// Within its booking it needs no quota, but would use up what a claim of its team waits for.
    pub(super) fn is_holder_waiting_for_claim(&self, id: RunId, demand: &Demand) -> bool {
        let PlanInput { state, now, wall, .. } = *self.input;
        if !self.timeline.is_holder(state, id, now) {
            return false;
        }

        let is_booked = |claim: &LiveClaim<'_>| {
            let mut places = claim.stored.places.iter();
            places.all(|place| state.is_within_booking(claim.id, place.node, place.devices, wall))
        };
        let is_at_limit =
            || self.unplaced.constraints.as_ref().is_some_and(|pool| pool.count_allowed(id, demand) == 0);
        let is_awaited = |claim: &LiveClaim<'_>| {
            if claim.id == id {
                self.holder_turn.is_none() && is_booked(claim) && claim.run.startable() <= demand.members
            } else {
                state.charged_team(claim.id) == state.charged_team(id) && !is_booked(claim) && is_at_limit()
            }
        };

        // An attempt that outlasts its grace period may never end.
        let is_overdue = |(_, attempt): (Fence, &Attempt)| attempt.stopping.is_some() && attempt.until < now;
        list_claims(state, self.id).iter().any(is_awaited) && !state.attempts().any(is_overdue)
    }

    /// Reserves the places and the quota of a claim. Returns `None` if the attempts that are stopping free too little.
    fn keep_claim(&mut self, claim: LiveClaim<'_>, plan: &mut Plan) -> Option<()> {
        let state = self.input.state;
        let now = self.input.now;

        // The start may also wait for attempts on other nodes, which are stopping to free quota.
        let scenario = self.to_scenario().finish_stops();
        let places = claim.find_places(&scenario)?;
        let from = claim.find_start(state, now).or(scenario.find_stops_end())?;

        let members = places.len() as u32;
        let holding = state.find_holding(claim.id, self.pool, claim.run.need, members, Some(places[0].node));
        let is_owner = scenario.quota.count_guaranteed(&state.find_subject(claim.id, self.pool), holding) > 0;
        self.timeline.reserve_claim(claim, &places, now..from, is_owner);

        // Keep the run's quota, and the slots of its workspace that it has given up to restart, or has reclaimed.
        if let Some(constraints) = &mut self.unplaced.constraints
            && let Some((subject, holdings)) = must_exist(state.find_claim_charge(claim.id))
        {
            constraints.quota.charge(&subject, &holdings, self.input.moment());
            constraints.take_spare(claim.run.need, &places);
        }
        let mut slots = state.count_paused_members(claim.id);
        if is_owner && !claim.stored.is_restart && state.limits_running(self.pool.workspace) {
            slots = members;
        }
        self.limit.take(claim.id, slots.min(self.limit.all()));

        let nodes = Vec::from_iter(claim.stored.nodes.iter().map(|(node, _)| *node));
        self.unplaced.kept.extend(&nodes);
        plan.kept.push(ReservedNodes { pool: self.id, run: claim.id, from, nodes });
        plan.waits = true;
        Some(())
    }

    /// Starts the run of `claim` in `places`. Returns `None` if that fails.
    fn start_claimant(&mut self, claim: LiveClaim<'_>, places: Vec<Place>, plan: &mut Plan) -> Option<()> {
        let run = claim.id;
        let demand = claim.run.demand();
        let slot = Slot { run, element: must_exist(claim.run.elements.next_waiting())? };

        let who = Eligibility::new(run, &demand);
        self.assert_claimant_fits(who, &demand, &places);
        if !self.take_places(&who, &demand, &places) {
            return None;
        }
        self.limit.take(run, places.len() as u32);

        plan.commands.push(match claim.run.gang() {
            Some(_) => PlanCommand::StartGang { run, places },
            None => PlanCommand::Start { slot, node: places[0].node, devices: places[0].devices },
        });
        self.started_claimants.insert(run);
        Some(())
    }
}
