//! Serves the runs that have [claims](crate::state::claims), before the rest of the queue.
//!
//! The pass's ledger and limits are already charged with every claim, so only the places decide when its run starts.

use super::PoolPlacement;
use crate::command::{Place, PlanCommand, count_by_node};
use crate::demand::Demand;
use crate::ids::{Fence, NodeId, RunId, Slot};
use crate::plan::assertions::must_exist;
use crate::plan::pass::{Plan, PlanInput, ReservedNodes};
use crate::plan::placement::claims::{LiveClaim, list_claims};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::timeline::is_ending;
use crate::plan::scaling::node_count::elements_per_node;
use crate::plan::scenario::PoolScenario;
use crate::policy::Topology;
use crate::state::State;
use crate::state::runs::Attempt;
use crate::time::Millis;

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
        let claims = list_claims(self.input.state, self.id);
        for (at, &claim) in claims.iter().enumerate() {
            let unserved = &claims[at..];
            let served = match self.find_start_places(claim, plan) {
                Some(places) if !self.waits_for_handover(claim, &places, plan) => {
                    self.start_claimant(claim, places, plan)
                }
                _ if !claim.stored.waits_for_nodes() => self.keep_places(unserved, plan),
                Some(places) => self.keep_until_handover(unserved, &places, plan),
                None => self.keep_new_nodes(unserved, plan),
            };
            if served.is_none() {
                self.refund_claim(claim);
                plan.commands.push(PlanCommand::ReleaseClaim { run: claim.id });
            }
        }
        !self.started_claimants.is_empty()
    }

    fn refund_claim(&mut self, claim: LiveClaim<'_>) {
        if let Some(constraints) = &mut self.unplaced.constraints {
            self.input.state.refund_claim(&mut constraints.quota, claim.id, self.input.moment());
        }
    }

    /// Returns the places of `claim` if they are free, or `None` if its run has to wait for them.
    fn find_start_places(&self, claim: LiveClaim<'_>, plan: &mut Plan) -> Option<Vec<Place>> {
        if claim.run.startable() == 0 {
            return None;
        }

        if claim.stored.waits_for_nodes() {
            self.find_any_places(claim, plan)
        } else {
            self.find_free_places(claim).or_else(|| self.find_substitute_places(claim))
        }
    }

    /// Returns whether the start in `places` needs quota or slots that the claim inherits from attempts which have not
    /// ended yet. The limits would otherwise be exceeded for a grace period.
    fn waits_for_handover(&self, claim: LiveClaim<'_>, places: &[Place], plan: &Plan) -> bool {
        let PlanInput { state, now, .. } = *self.input;
        let Some(workspace) = state.workspace_of(self.pool.workspace) else { return false };
        if state.run_quota().is_empty() && workspace.limits.max_running.is_none() {
            return false;
        }

        // Count what really runs: the attempts, and the starts of this pass.
        let mut quota = state.copy_quota_with_devices();
        let mut room = workspace.room() as usize;
        for (id, started) in plan.list_starts() {
            let Some(run) = state.run(id).filter(|run| run.workspace == self.pool.workspace) else {
                continue;
            };
            let Some(pool) = must_exist(state.pool(run.pool)) else { continue };
            let holdings = state.list_holdings_at(id, pool, run.need, &started);
            quota.charge(&state.find_subject(id, pool), &holdings, self.input.moment());
            room = room.saturating_sub(started.len());
        }
        if places.len() <= room && state.has_quota_in(&quota, claim.id, places) {
            return false;
        }

        let hands_over = |(_, attempt): (Fence, &Attempt)| {
            is_ending(attempt, now)
                && state.run(attempt.slot.run).is_some_and(|run| run.workspace == self.pool.workspace)
        };
        !state.is_prepaid(claim.id, places) || state.attempts().any(hands_over)
    }

    /// Returns places for a claim that has waited for new nodes, if enough are free anywhere in the pool.
    fn find_any_places(&self, claim: LiveClaim<'_>, plan: &mut Plan) -> Option<Vec<Place>> {
        let demand = claim.run.demand();
        self.nodes.pool(self.id)?.last_host(&demand.need, demand.members.into(), &self.unplaced.excluded)?;
        if self.is_gathering(claim.id, plan) {
            return None;
        }

        let hosts = Vec::from_iter(self.list_free_hosts(claim.run).into_iter().map(|(node, _)| node));
        self.to_claim_scenario().fit(Eligibility::new(claim.id, &demand), &demand, &hosts).ok()
    }

    /// Returns the places of a claim if its run can start there now.
    ///
    /// An earlier claim that waits for the GPUs of a stopping attempt gets that attempt's CPUs and memory too, so it need
    /// not keep those that are free already.
    fn find_free_places(&self, claim: LiveClaim<'_>) -> Option<Vec<Place>> {
        let state = self.input.state;
        let mut present = self.to_claim_scenario();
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
        let who = Eligibility::new(claim.id, &demand);
        self.to_scenario().ignore_quota().fit(who, &demand, &Vec::from_iter(nodes)).ok()
    }

    /// Returns the present scenario as a claimant sees it: without quota, and without the stopping attempts whose places are
    /// reserved for their own restart. They would count twice, and a slow one would keep a claimant from the resources that
    /// are already free.
    pub(super) fn to_claim_scenario(&self) -> PoolScenario<'_> {
        let state = self.input.state;
        let mut scenario = self.to_scenario().ignore_quota();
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

    /// Returns whether a holder's run waits for the booked resources that it has recalled. It could otherwise start outside
    /// them, be preempted there, and recall them again.
    pub(super) fn is_holder_waiting_for_claim(&self, id: RunId, demand: &Demand) -> bool {
        let PlanInput { state, now, wall, .. } = *self.input;
        let Some((claim, run)) = state.find_live_claim(id) else { return false };
        if self.holder_turn.is_some() || !self.timeline.is_holder(state, id, now) {
            return false;
        }

        // An attempt that outlasts its grace period may never end.
        let is_awaited = |place: &Place| {
            state.is_within_booking(id, place.node, place.devices, wall)
                && list_stopping_at(state, *place).all(|(_, attempt)| now <= attempt.until)
        };
        run.startable() <= demand.members && claim.places.iter().all(is_awaited)
    }

    /// Reserves the places of the first of the `unserved` claims. Returns `None` if the attempts that are stopping free
    /// too little.
    fn keep_places(&mut self, unserved: &[LiveClaim<'_>], plan: &mut Plan) -> Option<()> {
        let claim = unserved[0];

        // The start may also wait for attempts on other nodes, which are stopping to free quota.
        let mut scenario = self.to_scenario().ignore_quota().finish_stops();
        let from = claim.find_start(self.input.state, self.input.now).or(scenario.find_stops_end())?;

        // A run may not start just before a booking, although it may borrow from it by the time that the stops end.
        let places = claim.find_places(&scenario).or_else(|| {
            scenario.at = from;
            claim.find_places(&scenario)
        })?;

        self.reserve_for_claim(unserved, &places, 0, from, plan);
        Some(())
    }

    /// Reserves the free `places` that new nodes have brought the first of the `unserved` claims, until the attempts that
    /// hold its quota have ended.
    fn keep_until_handover(
        &mut self,
        unserved: &[LiveClaim<'_>],
        places: &[Place],
        plan: &mut Plan,
    ) -> Option<()> {
        let from = self.to_scenario().ignore_quota().finish_stops().find_stops_end()?;
        self.reserve_for_claim(unserved, places, 0, from, plan);
        Some(())
    }

    /// Keeps the free places and the coming nodes that the first of the `unserved` claims needs. Returns `None` if they are
    /// too few, because a node was refused or has failed to boot.
    fn keep_new_nodes(&mut self, unserved: &[LiveClaim<'_>], plan: &mut Plan) -> Option<()> {
        let claim = unserved[0];
        let demand = claim.run.demand();
        let coming = self.count_coming_nodes() as usize;

        // Claims go first in every pass, so a single run gets the first place without a reservation.
        if demand.members == 1 {
            plan.waits = true;
            return (coming > 0).then_some(());
        }

        // A gang collects places as its nodes become ready.
        let who = Eligibility::new(claim.id, &demand);
        let scenario = self.to_scenario().ignore_quota();
        let hosts = Vec::from_iter(self.list_free_hosts(claim.run).into_iter().map(|(node, _)| node));
        let free = hosts.iter().map(|node| scenario.count_places(who, &demand, *node, &[]));
        let members = free.fold(0, u32::saturating_add).min(demand.members);
        let mut places = Vec::new();
        if members > 0 {
            let part = Demand { members, topology: Topology::Any, ..demand };
            places = scenario.fit(who, &part, &hosts).unwrap_or_default();
        }

        let missing = demand.members - places.len() as u32;
        let future_nodes = missing.div_ceil(elements_per_node(self.pool.capacity(), &demand.need)) as usize;
        let taken: usize = self.timeline.reservations().iter().map(|other| other.future_nodes).sum();
        if coming == 0 || taken + future_nodes > coming {
            if claim.stored.is_refused {
                self.unplaced.undersupplied.get_or_insert(claim.id);
            }
            return None;
        }

        let ready = claim.stored.since.after(self.pool.usual_boot_time()).max(self.input.now);
        self.reserve_for_claim(unserved, &places, future_nodes, ready, plan);
        Some(())
    }

    /// Reserves `places` and `future_nodes` for the first of the `unserved` claims, whose run should start at `from`.
    fn reserve_for_claim(
        &mut self,
        unserved: &[LiveClaim<'_>],
        places: &[Place],
        future_nodes: usize,
        from: Millis,
        plan: &mut Plan,
    ) {
        let claim = unserved[0];
        let is_owner = self.is_claim_guaranteed(unserved, places);
        self.timeline.reserve_claim(claim, places, future_nodes, self.input.now..from, is_owner);
        if let Some(constraints) = &mut self.unplaced.constraints {
            constraints.take_spare(claim.run.need, places);
        }

        let nodes = Vec::from_iter(count_by_node(places).into_iter().map(|(node, _)| node));
        self.unplaced.kept.extend(&nodes);
        plan.kept.push(ReservedNodes { pool: self.id, run: claim.id, from, nodes });
        plan.waits = true;
    }

    /// Returns whether the first of the `unserved` claims is within its team's guarantee, if only earlier claims count.
    fn is_claim_guaranteed(&self, unserved: &[LiveClaim<'_>], places: &[Place]) -> bool {
        let state = self.input.state;
        if !self.unplaced.constraints.as_ref().is_some_and(|pool| pool.has_owners()) {
            return false;
        }

        let mut quota = self.to_scenario().finish_stops().quota;
        for claim in unserved {
            state.refund_claim(&mut quota, claim.id, self.input.moment());
        }

        let LiveClaim { id, run, stored } = unserved[0];
        let node = places.first().map(|place| place.node);
        let holding = state.find_holding(id, self.pool, run.need, stored.count_members(run), node);
        quota.count_guaranteed(&state.find_subject(id, self.pool), holding) > 0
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

        // The start now holds what the claim has held.
        self.refund_claim(claim);
        let paid = self.input.state.count_claimed_slots(run);
        self.limit.take(run, (places.len() as u32).saturating_sub(paid));

        plan.commands.push(match claim.run.gang() {
            Some(_) => PlanCommand::StartGang { run, places },
            None => PlanCommand::Start { slot, node: places[0].node, devices: places[0].devices },
        });
        self.started_claimants.insert(run);
        Some(())
    }
}
