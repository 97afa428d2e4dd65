//! Decides which running attempts are stopped: for other runs, for a booking, for a drain, or because they have stalled.
//!
//! For each waiting run in `challengers`, `rights` lists who may give way, `solve` chooses among them, and `outcome`
//! checks each choice on a scenario.

mod challengers;
pub(super) mod drain_deadlines;
mod guarantees;
pub(super) mod notices;
mod outcome;
pub(super) mod prospects;
pub(super) mod rights;
mod solve;
pub(crate) mod stalls;
pub(super) mod victims;
pub(super) mod yielding;

use super::growth::find_growth_chance;
use super::pass::Plan;
use super::placement::eligibility::Eligibility;
use super::placement::timeline::{PoolInPass, Reservation, ReservationKind};
use super::placement::unplaced::Unplaced;
use super::queue::shares::PoolShares;
use super::scaling::node_count::elements_per_node;
use super::scaling::pool_growth::{Growth, is_served_by_new_nodes};
use super::scenario::PoolScenario;
use crate::command::{Place, PlanCommand, Rearrangement, StopRule};
use crate::ids::{NodeId, RunId};
use crate::policy::{Preemption, Topology};
use crate::state::pools::Pool;
use crate::state::run_quota::{Holding, RunQuotas};
use crate::state::runs::Run;
use crate::version;
use challengers::{ChallengerRound, MAX_RECALLS, StopSupply, list_rounds, list_units};
use guarantees::Guarantees;
use outcome::StopProblem;
use rights::{Challenger, Concession};
use victims::{NODES_CONSIDERED, StopUnit};

/// The stage of a pass that stops runs of one pool for others.
pub(super) struct StopStage<'a> {
    pub(super) view: PoolInPass<'a>,
    pub(super) unplaced: &'a Unplaced<'a>,
    /// The pool's running elastic runs.
    pub(super) elastic: &'a [RunId],
    /// The number of nodes that the pool could request now.
    pub(super) open: u64,
    /// Whether this pass has started a run in the pool, which causes another pass.
    pub(super) has_started: bool,
    /// The ledger of run quotas after the starts and moves of this pass.
    pub(super) quota: &'a RunQuotas,
    /// The runs that have just moved to a pool, and that will need their quota there.
    pub(super) arrivals: &'a [RunId],
}

/// What the stage leaves to the later stages of the pass.
#[derive(Default)]
pub(super) struct StopEffects {
    claims: Vec<(RunId, Vec<Place>)>,
    /// The number of new nodes that a gang needs in addition to its victims' places. They are requested first.
    missing_nodes: u64,
}

impl StopEffects {
    /// Keeps the claimed nodes and quota for the rest of the pass, and asks for the missing nodes.
    pub(super) fn pass_on(self, pool: &Pool, unplaced: &mut Unplaced<'_>, growth: &mut Growth<'_>) {
        unplaced.elastic_nodes += self.missing_nodes;
        for (run, places) in &self.claims {
            unplaced.kept.extend(places.iter().map(|place| place.node));
            growth.charge_claim(*run, pool, places);
        }
    }
}

/// How a challenger can start.
enum ChallengeResult {
    /// It fits in these places without a further stop.
    Fits(Vec<Place>),
    Needs(Rearrangement),
}

impl StopStage<'_> {
    /// Makes at most one decision. If no run is stopped for a waiting run, an elastic run may restart to grow.
    pub(super) fn decide(&self, plan: &mut Plan) -> StopEffects {
        let mut effects = StopEffects::default();
        // The rights of holders follow the stored GPUs of their bookings, and storing them causes another pass.
        if plan.commands.iter().any(
            |command| matches!(command, PlanCommand::AssignBooking { pool, .. } if *pool == self.view.id),
        ) {
            return effects;
        }
        let decision = self.serve_waiting_runs(&mut effects, plan).or_else(|| self.grow_owner(plan));
        if let Some(decision) = decision.or_else(|| self.grow()) {
            effects.claims.clone_from(&decision.claims);
            plan.commands.extend(decision.into_commands(self.view.input.state.version()));
        }
        effects
    }

    /// Returns the pool as it will be once the decisions so far have taken effect.
    fn to_scenario(&self) -> PoolScenario<'_> {
        let input = self.view.input;
        let mut scenario = self.unplaced.to_scenario(self.view);
        scenario.quota.clone_from(self.quota);
        for (subject, holding) in super::moves::fallback::list_charges(input, self.arrivals, self.view.id) {
            scenario.quota.charge(&subject, &[holding], input.moment());
        }
        scenario.finish_stops()
    }

    fn has_owners(&self) -> bool {
        self.unplaced.constraints.as_ref().is_some_and(|pool| pool.has_owners())
    }

    fn serve_waiting_runs(&self, effects: &mut StopEffects, plan: &mut Plan) -> Option<Rearrangement> {
        let view = self.view;
        let unplaced = self.unplaced;
        let state = self.view.input.state;
        let is_short = unplaced.has_blocked || unplaced.has_limited || !self.elastic.is_empty();
        let queue = unplaced.queue.filter(|queue| is_short && queue.runs() > 0)?;
        let has_holders = unplaced.timeline.bookings.iter().any(|booking| booking.is_active(view.input.now));
        let has_rights =
            has_holders || self.has_owners() || view.pool.settings.policy.preemption != Preemption::None;
        if self.has_started && !has_rights {
            return None;
        }
        let supply = Some(StopSupply::survey(view, self.elastic))
            .filter(|supply| has_rights || supply.is_flexible())?;
        let guarantees = Guarantees::new(state, view.pool);
        let mut served = plan.decided_runs();
        let mut base = self.to_scenario();
        for round in list_rounds(has_holders, self.has_owners()) {
            let is_for_holders = round == ChallengerRound::Holders;
            let is_open =
                |id, _: &Run| !served.contains(&id) && (is_for_holders || state.claim(id).is_none());
            for group in supply.list_challengers(&base, queue, round, &is_open, plan) {
                'group: for (id, run) in group {
                    let mut challenger = Challenger::new(&base, &guarantees, id, run);
                    challenger.is_owner = matches!(round, ChallengerRound::Owners(_));
                    if !is_for_holders
                        && is_served_by_new_nodes(
                            &base,
                            Eligibility::new(id, &challenger.demand),
                            &challenger.demand,
                            self.open,
                        )
                    {
                        continue;
                    }
                    let units = supply.list_units(
                        round,
                        &challenger.demand,
                        base.timeline.is_holder(state, id, base.at),
                    );
                    if !is_for_holders
                        && let Some(nodes) = self.count_missing_nodes(&base, &mut challenger, units)
                    {
                        effects.missing_nodes = nodes;
                        continue;
                    }
                    challenger.demand = run.demand();
                    // Recall for all waiting elements, or each would wait for a separate grace period.
                    let starts = if is_for_holders {
                        (run.startable() / challenger.demand.members) as usize
                    } else {
                        1
                    };
                    for _ in usize::from(state.claim(id).is_some())..starts.min(MAX_RECALLS) {
                        match self.challenge(&base, &challenger, units, is_for_holders, plan) {
                            Some(ChallengeResult::Needs(decision)) => return Some(decision),
                            Some(ChallengeResult::Fits(places)) if base.find_stops_end().is_some() => {
                                base.start_reserved(id, run.need, &places);
                                served.insert(id);
                            }
                            _ if is_for_holders => break 'group,
                            _ => {}
                        }
                    }
                }
            }
        }
        None
    }

    /// Searches for the concessions of `units` that let `challenger` start.
    fn challenge(
        &self,
        base: &PoolScenario<'_>,
        challenger: &Challenger<'_>,
        units: &[StopUnit<'_>],
        is_for_holders: bool,
        plan: &mut Plan,
    ) -> Option<ChallengeResult> {
        let state = self.view.input.state;
        let id = challenger.id;
        let demand = &challenger.demand;
        let mut who = Eligibility::new(id, demand);
        let reservations = base.timeline.reservations();
        let mut concessions = Vec::new();
        units.iter().for_each(|unit| challenger.add_concessions(unit, &mut concessions));
        concessions
            .extend((0..reservations.len()).filter_map(|position| challenger.find_takeover(base, position)));
        let is_recall = |concession: &Concession<'_>| matches!(concession.rule, StopRule::Booking(_));
        if is_for_holders {
            who = who.keep_to_bookings(state);
            // Other stops wait for the run's ordinary turn, in which it can also use what is not booked.
            let recalled = Vec::from_iter(
                concessions.iter().filter(|one| is_recall(one)).filter_map(Concession::find_run),
            );
            concessions.retain(|one| {
                is_recall(one)
                    || (state.claim(id).is_none() && one.find_run().is_none_or(|run| recalled.contains(&run)))
            });
        } else if self
            .unplaced
            .head
            .is_some_and(|(head, is_owner)| head != id && self.is_ahead(head, is_owner, challenger))
        {
            // Without backfill, only a turn that another run gives up lets a run pass the first one.
            concessions.retain(|concession| matches!(concession.rule, StopRule::Yield | StopRule::Move));
        }
        let later = concessions.iter().map(|concession| concession.from).filter(|from| *from > base.at);
        later.min().into_iter().for_each(|from| plan.look_again_at(from));
        concessions.retain(|concession| concession.from <= base.at);
        let is_waiting = challenger.run.startable() > 0;
        if concessions.is_empty() {
            return None;
        }
        let mut base = base.clone();
        base.overridden.extend(self.list_overridden(&base, challenger, is_for_holders));
        let nodes = list_nodes(&base, challenger);
        // Placement has left these places to a reservation, and only a stop can create the claim that overrides it.
        if is_waiting
            && base.find_stops_end().is_none()
            && !base.overridden.is_empty()
            && base.fit(who, demand, &nodes).is_ok()
        {
            base.overridden.retain(|position| reservations[*position].run == id);
        }
        let own = if is_waiting { 0 } else { challenger.run.elements.count() };
        let missing_slots = self.count_missing_slots(id, demand.members - own)?;
        let problem = StopProblem { base, challenger, who, nodes: &nodes, missing_slots };
        let decision = problem.solve(&concessions)?;
        Some(if decision.concessions.is_empty() {
            ChallengeResult::Fits(decision.places)
        } else {
            ChallengeResult::Needs(decision.into_rearrangement(&problem, plan))
        })
    }

    /// Lists the positions of the reservations that `challenger` may delay.
    fn list_overridden(
        &self,
        base: &PoolScenario<'_>,
        challenger: &Challenger<'_>,
        is_for_holders: bool,
    ) -> std::collections::BTreeSet<usize> {
        let state = self.view.input.state;
        let id = challenger.id;
        let reservations = base.timeline.reservations();
        let is_honoured = |other: &Reservation| match other.kind {
            ReservationKind::Claim => true,
            _ if other.run == id => false,
            ReservationKind::Booked if !base.timeline.is_holder(state, id, base.at) => true,
            ReservationKind::Queue | ReservationKind::Personal if is_for_holders => false,
            _ => {
                self.is_ahead(other.run, other.is_owner, challenger)
                    && !challenger.outranks(other.run, other.is_owner)
            }
        };
        (0..reservations.len()).filter(|position| !is_honoured(&reservations[*position])).collect()
    }

    /// Returns the number of nodes that the pool can get, if a gang would start on those and its victims' places together.
    fn count_missing_nodes(
        &self,
        base: &PoolScenario<'_>,
        challenger: &mut Challenger<'_>,
        units: &[StopUnit<'_>],
    ) -> Option<u64> {
        let nodes @ 1.. = self.open + self.view.nodes.pool(self.view.id)?.coming().len() as u64 else {
            return None;
        };
        let run = challenger.run;
        let demand = challenger.demand;
        let on_new_nodes = u32::try_from(nodes)
            .ok()?
            .checked_mul(elements_per_node(self.view.pool.capacity(), &run.need))?;
        if let Some(members) =
            count_members_without_room(base, challenger, units).filter(|members| *members <= on_new_nodes)
        {
            return Some(members.div_ceil(elements_per_node(self.view.pool.capacity(), &run.need)).into());
        }
        challenger.demand.members =
            demand.members.checked_sub(on_new_nodes).filter(|members| *members > 0)?;
        let mut base = base.clone();
        let input = self.view.input;
        let pool = self.view.pool;
        let holding = Holding {
            running: 0,
            ..input.state.find_holding(challenger.id, pool, run.need, on_new_nodes, None)
        };
        base.quota.charge(&input.state.find_subject(challenger.id, pool), &[holding], input.moment());
        let may_rent = run.gang_at() <= input.now
            && demand.topology != Topology::Required
            && demand.members <= self.unplaced.limit.of(input.state, challenger.id);
        let result =
            may_rent.then(|| self.challenge(&base, challenger, units, false, &mut Plan::default()))?;
        matches!(result?, ChallengeResult::Needs(_)).then_some(nodes)
    }

    /// Returns whether the waiting run `other` gets its turn before `challenger`.
    fn is_ahead(&self, other: RunId, is_other_owner: bool, challenger: &Challenger<'_>) -> bool {
        if is_other_owner != challenger.is_owner {
            return is_other_owner;
        }
        PoolShares::new(self.view.input, self.view.pool).is_ahead(other, challenger.id)
    }

    /// Returns how many elements must end before the workspace may run `members` more of the run `id`. Returns `None` if
    /// a resize that is under way may already free them.
    fn count_missing_slots(&self, id: RunId, members: u32) -> Option<usize> {
        let state = self.view.input.state;
        let missing @ 1.. = members.saturating_sub(self.unplaced.limit.of(state, id)) else { return Some(0) };
        // The limit may have been lowered below the number of running elements.
        let workspace = state.workspace_of(self.view.pool.workspace)?;
        let excess = workspace.running.saturating_sub(workspace.limits.max_running?);
        let is_resizing =
            self.elastic.iter().filter_map(|id| state.run(*id)).any(|run| state.is_resizing(run));
        (!is_resizing && !self.elastic.is_empty()).then_some((missing + excess) as usize)
    }

    fn find_elastic_unit(&self, id: RunId) -> Option<StopUnit<'_>> {
        let state = self.view.input.state;
        StopUnit::find(state, state.run(id)?.elements.placed().next()?.1)
    }

    /// Restarts the elastic run that can grow into free capacity.
    fn grow(&self) -> Option<Rearrangement> {
        let unit = self.find_elastic_unit(self.unplaced.growing?)?;
        // Where teams have guarantees, the members above the minimum may be the team's own too.
        let kept = if self.has_owners() { unit.members.len() } else { unit.run.submitted_count() as usize };

        Some(Rearrangement {
            by: None,
            stops: vec![unit.plan_stop(StopRule::Grow)],
            claims: vec![(unit.id, unit.list_places(kept))],
        })
    }

    /// Restarts an elastic run that has just saved, if it can grow within its team's guarantee by stopping borrowers.
    fn grow_owner(&self, plan: &mut Plan) -> Option<Rearrangement> {
        let view = self.view;
        let state = self.view.input.state;
        let is_quiet = !self.has_started
            && view.nodes.pool(view.id).is_none_or(|nodes| nodes.coming().len() == 0)
            && self.unplaced.elastic_nodes == 0
            && state.claims().all(|(_, claim)| claim.pool != view.id);
        if !self.has_owners() || !is_quiet || state.version() < version::REARRANGEMENTS {
            return None;
        }
        self.elastic.iter().find_map(|&id| {
            let chance =
                find_growth_chance(state, id, view.input.now).ok().filter(|chance| chance.is_fresh)?;
            let own = self.find_elastic_unit(id)?;
            let guarantees = Guarantees::new(state, view.pool);
            // Nothing is stopped for a run that new nodes can serve.
            if self.open > 0 && own.run.demand().topology != Topology::Required {
                return None;
            }
            let elastic = own.run.elastic()?;
            let mut base = self.to_scenario();
            own.members.iter().for_each(|(fence, attempt)| base.stop(*fence, attempt));
            let member = state.find_holding(id, view.pool, own.run.need, 1, Some(own.first().node));
            let guaranteed = base.quota.count_guaranteed(&state.find_subject(id, view.pool), member);
            let max = elastic
                .round_down(u32::try_from(guaranteed).unwrap_or(u32::MAX))
                .filter(|max| *max >= chance.min_size)?;
            let mut units = list_units(view);
            units.retain(|unit| state.charged_team(unit.id) != state.charged_team(id));
            let mut challenger = Challenger::new(&base, &guarantees, id, own.run);
            challenger.keep_to_guarantee();
            let result = [max, chance.min_size].into_iter().find_map(|size| {
                challenger.demand.members = size;
                self.challenge(&base, &challenger, &units, false, plan)
            });
            let ChallengeResult::Needs(mut decision) = result? else { return None };
            decision.stops.push(own.plan_stop(StopRule::Grow));
            Some(decision)
        })
    }
}

/// Returns how many members of a run at its limit lack room, if the runs that it may stop can give it the quota. Their
/// nodes are rented first, so that no run is stopped for its place alone.
fn count_members_without_room(
    base: &PoolScenario<'_>,
    challenger: &Challenger<'_>,
    units: &[StopUnit<'_>],
) -> Option<u32> {
    let demand = &challenger.demand;
    let who = Eligibility::new(challenger.id, demand);
    if base.has_quota(&who, demand)
        || demand.topology == Topology::Required
        || challenger.run.gang_at() > base.at
    {
        return None;
    }
    let mut refunded = base.clone();
    let mut concessions = Vec::new();
    units.iter().for_each(|unit| challenger.add_concessions(unit, &mut concessions));
    for concession in concessions.iter().filter(|concession| concession.from <= base.at) {
        if let rights::Conceded::Unit(unit, size) = concession.what {
            unit.members[size..].iter().for_each(|(fence, attempt)| refunded.stop(*fence, attempt));
        }
    }
    // Free places count even if the run may not use them, since it could not use those of further nodes either.
    let hosts = base.view.nodes.pool(base.view.id)?.hosts(&demand.need);
    let missing = hosts.iter().fold(demand.members, |missing, (_, count)| missing.saturating_sub(*count));
    (missing > 0 && refunded.has_quota(&who, demand)).then_some(missing)
}

/// Lists the nodes on which a challenger may start. An owner has its rights only where its team's guarantee applies.
fn list_nodes(scenario: &PoolScenario<'_>, challenger: &Challenger<'_>) -> Vec<NodeId> {
    let PoolInPass { input, pool, .. } = scenario.view;
    let demand = &challenger.demand;
    let subject = input.state.find_subject(challenger.id, pool);
    let mut nodes = scenario.view.list_ready_nodes();
    nodes.retain(|node| {
        let hold = || input.state.find_holding(challenger.id, pool, demand.need, demand.members, Some(*node));
        !challenger.is_owner || scenario.quota.count_guaranteed(&subject, hold()) > 0
    });
    nodes.truncate(NODES_CONSIDERED);
    nodes
}
