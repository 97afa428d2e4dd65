//! Serves the runs for which others were stopped, before the rest of the queue.

use super::PoolPlacement;
use crate::command::Place;
use crate::command::PlanCommand;
use crate::ids::{NodeId, RunId, Slot};
use crate::plan::pass::{Plan, ReservedNodes};
use crate::plan::placement::claims::{LiveClaim, list_claims};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::scenario::PoolScenario;

impl PoolPlacement<'_, '_> {
    /// Processes each claim in the pool by starting its run, reserving its resources or releasing it. Returns whether
    /// any run has started.
    pub(super) fn serve_claims(&mut self, plan: &mut Plan) -> bool {
        let state = self.input.state;
        let now = self.input.moment();
        let claims = list_claims(state, self.id);
        // Each claim needs its quota only after those before it, as when they were made.
        if let Some(constraints) = &mut self.unplaced.constraints {
            claims.iter().for_each(|claim| state.refund_claim(&mut constraints.quota, claim.id, now));
        }
        for claim in claims {
            let is_due = claim.run.startable() > 0 && !self.is_waiting_for_restart(claim.id);
            let find = || self.find_free_places(claim).or_else(|| self.find_substitute_places(claim));
            let places = is_due.then(find).flatten();
            let served = match places.filter(|places| places.len() as u32 <= self.limit.of(state, claim.id)) {
                Some(places) => self.start_claimant(claim, places, plan),
                None => self.keep_claim(claim, plan),
            };
            if served.is_none() {
                plan.commands.push(PlanCommand::ReleaseClaim { run: claim.id });
            }
        }
        !self.started_claimants.is_empty()
    }

    /// Returns the places of a claim if its run can start there now.
    ///
    /// An earlier claim that waits for the GPUs of a stopping attempt gets that attempt's CPUs and memory too, so it need
    /// not keep those that are free already.
    fn find_free_places(&self, claim: LiveClaim<'_>) -> Option<Vec<Place>> {
        let state = self.input.state;
        let mut present = self.count_restarts_once();
        claim.find_places(&present).or_else(|| {
            let mut handed_over = present.clone();
            for (position, kept) in self.timeline.reservations().iter().enumerate() {
                let Some(earlier) = state.claim(kept.run).filter(|earlier| !earlier.is_restart) else {
                    continue;
                };
                for place in &earlier.places {
                    for (fence, attempt) in state.attempts_on(place.node) {
                        if attempt.stopping.is_some()
                            && !attempt.devices.intersection(place.devices).is_empty()
                        {
                            handed_over.stop(fence, attempt);
                        }
                    }
                }
                present.overridden.insert(position);
            }
            claim
                .find_places(&handed_over)
                .filter(|places| present.fits_at(claim.id, &claim.run.demand(), places))
        })
    }

    /// Returns other free places on the claimed nodes, if a claimed GPU is held beyond a grace period. Such an attempt may
    /// never end. Nodes that other runs have claimed too are left out, because their places may not be reserved yet.
    fn find_substitute_places(&self, claim: LiveClaim<'_>) -> Option<Vec<Place>> {
        let state = self.input.state;
        let now = self.input.now;
        let is_overdue = |place: &Place| {
            state.attempts_on(place.node).any(|(_, attempt)| {
                attempt.stopping.is_some()
                    && attempt.until < now
                    && !attempt.devices.intersection(place.devices).is_empty()
            })
        };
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
    fn count_restarts_once(&self) -> PoolScenario<'_> {
        let state = self.input.state;
        let mut scenario = self.to_scenario();
        for kept in self.timeline.reservations() {
            let Some((claim, run)) = state.claim(kept.run).zip(state.run(kept.run)) else { continue };
            let own = run.elements.placed().filter_map(|(_, fence)| Some((fence, state.attempt(fence)?)));
            let mut places = claim.places.clone();
            for (fence, attempt) in own.filter(|(_, attempt)| claim.is_restart && attempt.stopping.is_some())
            {
                let held = Place { node: attempt.node, devices: attempt.devices };
                if let Some(at) = places.iter().position(|place| *place == held) {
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
        let is_stopping = |other: &LiveClaim<'_>| {
            other.stored.is_restart && other.stored.since == own.since && other.run.startable() == 0
        };
        self.unplaced.constraints.as_ref().zip(state.run(run)).is_some_and(|(constraints, found)| {
            constraints.count_allowed(run, &found.demand()) == 0
                && list_claims(state, self.id).iter().any(is_stopping)
        })
    }

    /// Reserves the places and the quota of a claim. Returns `None` if the attempts that are stopping free too little.
    fn keep_claim(&mut self, claim: LiveClaim<'_>, plan: &mut Plan) -> Option<()> {
        let state = self.input.state;
        let now = self.input.now;
        let scenario = self.to_scenario().finish_stops();
        // Attempts on other nodes may be stopping to free quota.
        let places = claim.find_places(&scenario)?;
        let from = claim.find_start(state, now).or(scenario.find_stops_end())?;
        let holding = state.find_holding(
            claim.id,
            self.pool,
            claim.run.need,
            places.len() as u32,
            Some(places[0].node),
        );
        let is_owner = scenario.quota.count_guaranteed(&state.find_subject(claim.id, self.pool), holding) > 0;
        self.timeline.reserve_claim(claim, &places, now..from, is_owner);
        if let Some((constraints, (subject, holdings))) =
            self.unplaced.constraints.as_mut().zip(state.find_claim_charge(claim.id))
        {
            constraints.quota.charge(&subject, &holdings, self.input.moment());
            constraints.take_spare(claim.run.need, &places);
        }
        self.limit.take(claim.id, state.count_paused_members(claim.id).min(self.limit.all()));
        let nodes = Vec::from_iter(claim.stored.nodes.iter().map(|(node, _)| *node));
        self.unplaced.kept.extend(&nodes);
        plan.kept.push(ReservedNodes { pool: self.id, run: claim.id, from, nodes });
        plan.waits = true;
        Some(())
    }

    fn start_claimant(&mut self, claim: LiveClaim<'_>, places: Vec<Place>, plan: &mut Plan) -> Option<()> {
        let run = claim.id;
        let demand = claim.run.demand();
        let slot = Slot { run, element: claim.run.elements.next_waiting()? };
        self.take_places(&Eligibility::new(run, &demand), &demand, &places)?;
        self.limit.take(run, places.len() as u32);
        plan.commands.push(match claim.run.gang() {
            Some(_) => PlanCommand::StartGang { run, places },
            None => PlanCommand::Start { slot, node: places[0].node, devices: places[0].devices },
        });
        self.started_claimants.insert(run);
        Some(())
    }
}
