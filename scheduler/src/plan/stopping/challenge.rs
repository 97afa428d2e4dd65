//! Poses the solver's question for one waiting run: who may give way to it, which reservations it may delay, and where
//! it may start.

use super::StopStage;
use super::outcome::StopProblem;
use super::rights::{Challenger, Conceded, Concession, StopOutlook};
use super::solve::StopRefusal;
use super::victims::{NODES_CONSIDERED, StopUnit};
use crate::command::{Place, PlanCommand, Rearrangement, StopRule};
use crate::ids::{NodeId, RunId};
use crate::isolation::Isolation;
use crate::plan::pass::Plan;
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::gang;
use crate::plan::placement::timeline::{PoolInPass, Reservation, ReservationKind};
use crate::plan::queue::shares::PoolShares;
use crate::plan::scaling::node_count::elements_per_node;
use crate::plan::scenario::PoolScenario;
use crate::plan::trial::{BootOrder, PlacementTrial};
use crate::policy::Topology;
use crate::state::run_quota::Holding;
use std::collections::BTreeSet;

/// Where a challenger tries to start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ChallengeScope {
    /// Within the bookings that it holds, where it goes before the pool's queue.
    OwnBookings,
    /// Anywhere, in its ordinary turn.
    WholePool,
}

/// How a challenger can start.
pub(super) enum ChallengeResult {
    /// It fits in these places without a further stop.
    Fits(Vec<Place>),
    Needs(Rearrangement),
}

impl StopStage<'_> {
    /// Searches for the concessions of `units` that let `challenger` start in `base`.
    pub(super) fn challenge(
        &self,
        base: &PoolScenario<'_>,
        challenger: &Challenger<'_>,
        units: &[StopUnit<'_>],
        scope: ChallengeScope,
        plan: &mut Plan,
    ) -> Result<ChallengeResult, StopRefusal> {
        let id = challenger.id;
        let demand = &challenger.demand;

        // Use the concessions that are permitted now, and plan again when the next one will be.
        let mut concessions = self.list_concessions(base, challenger, units, scope);
        let later = concessions.iter().map(|concession| concession.from).filter(|from| *from > base.at);
        if let Some(next) = later.min() {
            plan.look_again_at(next);
        }
        concessions.retain(|concession| concession.from <= base.at);
        if concessions.is_empty() {
            return Err(StopRefusal::NoConcessions);
        }

        let who = match scope {
            ChallengeScope::OwnBookings => {
                Eligibility::new(id, demand).keep_to_bookings(self.view.input.state)
            }
            ChallengeScope::WholePool => Eligibility::new(id, demand),
        };
        let nodes = list_nodes(base, challenger);
        let mut scenario = base.clone();
        scenario.override_reservations(&|other| !self.must_honour(base, challenger, scope, other));

        // If the challenger now fits without any stop, placement has left these places to a reservation. Only a stop can create
        // the claim that overrides it, so the challenger has to honour the reservations of others after all.
        let is_waiting = challenger.run.startable() > 0;
        if is_waiting
            && scenario.find_stops_end().is_none()
            && !scenario.overridden.is_empty()
            && scenario.fit(who, demand, &nodes).is_ok()
        {
            scenario.overridden.retain(|position| base.timeline.reservations()[*position].run == id);
        }

        // An elastic run that grows already counts against its workspace's limit with its present members.
        let running = if is_waiting { 0 } else { challenger.run.elements.count() };
        let missing_slots = self.count_missing_slots(challenger, demand.members - running)?;

        let problem = StopProblem { base: scenario, challenger, who, nodes: &nodes, missing_slots };
        let decision = problem.solve(&concessions)?;
        if decision.concessions.is_empty() {
            return Ok(ChallengeResult::Fits(decision.places));
        }
        Ok(ChallengeResult::Needs(decision.into_rearrangement(&problem, plan)))
    }

    /// Lists the stops of `units`, and the takeovers of claims, that `challenger` may demand in `scope`, now or later.
    fn list_concessions<'c>(
        &self,
        base: &PoolScenario<'_>,
        challenger: &Challenger<'c>,
        units: &'c [StopUnit<'c>],
        scope: ChallengeScope,
    ) -> Vec<Concession<'c>> {
        let mut concessions = challenger.list_concessions(units);
        let positions = 0..base.timeline.reservations().len();
        concessions.extend(positions.filter_map(|position| challenger.find_takeover(base, position)));

        match scope {
            // A holder recalls runs. Unless it has a claim already, it may also take over claims, and stop the recalled
            // runs in other ways. Other stops wait for its ordinary turn, in which it can also use what is not booked.
            ChallengeScope::OwnBookings => {
                let has_claim = self.view.input.state.claim(challenger.id).is_some();
                let recalls = concessions.iter().filter(|concession| concession.is_recall());
                let recalled = Vec::from_iter(recalls.filter_map(Concession::find_run));
                concessions.retain(|concession| {
                    let stops_others = concession.find_run().is_some_and(|run| !recalled.contains(&run));
                    concession.is_recall() || !(has_claim || stops_others)
                });
            }
            // Without backfill, only a turn that another run gives up lets a run pass the first one.
            ChallengeScope::WholePool => {
                if let Some((head, is_owner)) = self.unplaced.head
                    && head != challenger.id
                    && self.is_ahead(head, is_owner, challenger)
                {
                    concessions
                        .retain(|concession| matches!(concession.rule, StopRule::Yield | StopRule::Move));
                }
            }
        }
        concessions
    }

    /// Returns whether `challenger` must not delay the reservation `other`.
    fn must_honour(
        &self,
        base: &PoolScenario<'_>,
        challenger: &Challenger<'_>,
        scope: ChallengeScope,
        other: &Reservation,
    ) -> bool {
        let state = self.view.input.state;
        match other.kind {
            // A claim ends only by a takeover.
            ReservationKind::Claim => true,
            _ if other.run == challenger.id => false,
            ReservationKind::Booked if !base.timeline.is_holder(state, challenger.id, base.at) => true,
            ReservationKind::Queue | ReservationKind::Personal if scope == ChallengeScope::OwnBookings => {
                false
            }
            ReservationKind::Booked | ReservationKind::Queue | ReservationKind::Personal => {
                self.is_ahead(other.run, other.is_owner, challenger)
                    && !challenger.outranks(other.run, other.is_owner)
            }
        }
    }

    /// Returns whether the waiting run `other` gets its turn before `challenger`.
    fn is_ahead(&self, other: RunId, is_other_owner: bool, challenger: &Challenger<'_>) -> bool {
        if is_other_owner != challenger.is_owner {
            return is_other_owner;
        }
        PoolShares::new(self.view.input, self.view.pool).is_ahead(other, challenger.id)
    }

    /// Returns how many elements must end before the workspace may run `members` more of `challenger`.
    fn count_missing_slots(&self, challenger: &Challenger<'_>, members: u32) -> Result<usize, StopRefusal> {
        let missing = self.unplaced.limit.count_missing(self.view.input.state, challenger.id, members);

        // Only borrowed members give up their slots, and the borrowers of an owner's GPUs.
        if missing > 0 && self.elastic.is_empty() && !challenger.is_owner {
            return Err(StopRefusal::RunningLimit);
        }
        Ok(missing as usize)
    }

    /// Returns the number of new nodes that `challenger` needs in addition to stops, or `None` if new nodes do not help it.
    pub(super) fn count_missing_nodes(
        &self,
        base: &PoolScenario<'_>,
        challenger: &Challenger<'_>,
        units: &[StopUnit<'_>],
    ) -> Option<u64> {
        let PoolInPass { input, pool, .. } = self.view;
        let Challenger { id, run, demand, .. } = *challenger;
        let new_nodes = self.open + self.count_unclaimed_coming();
        if new_nodes == 0 || self.view.nodes.pool(self.view.id).is_none() {
            return None;
        }

        // Only the stops count that are still permitted once the nodes are ready.
        let mut challenger = challenger.clone();
        challenger.outlook = StopOutlook::AfterBoot;
        let per_node = elements_per_node(pool.capacity(), &run.need);
        let on_new_nodes = u32::try_from(new_nodes).ok()?.checked_mul(per_node)?;

        // A run at a limit needs stops for their quota or their slots, and gets new nodes for the members that lack room.
        let missing_slots = self.count_missing_slots(&challenger, demand.members).ok()?;
        if let Some(members) = count_members_without_room(base, &challenger, units, missing_slots)
            && members <= on_new_nodes
        {
            return Some(members.div_ceil(per_node).into());
        }

        let may_rent = run.gang_at() <= input.now && demand.topology != Topology::Required;
        if !may_rent || demand.members <= on_new_nodes {
            return None;
        }

        // A gang gets all new nodes, if stops then make room for the rest of its members. This is only a trial, so its
        // commands are dropped.
        let rest = challenger.with_members(demand.members - on_new_nodes);
        let mut scenario = base.clone();
        let rented =
            Holding { running: 0, ..input.state.find_holding(id, pool, run.need, on_new_nodes, None) };
        scenario.quota.charge(&input.state.find_subject(id, pool), &[rented], input.moment());
        match self.challenge(&scenario, &rest, units, ChallengeScope::WholePool, &mut Plan::default()) {
            Ok(ChallengeResult::Needs(_)) => Some(new_nodes),
            Ok(ChallengeResult::Fits(_)) | Err(_) => None,
        }
    }

    /// Counts the nodes that are on their way, and on which no gang's claim counts.
    fn count_unclaimed_coming(&self) -> u64 {
        let coming = self.view.nodes.pool(self.view.id).map_or(0, |nodes| nodes.coming().len());
        let claimed = self.unplaced.list_rented_gangs().map(|(_, claim)| claim.future_nodes);
        coming.saturating_sub(claimed.sum()) as u64
    }

    /// Returns on how many of the `proposed` new nodes `challenger` starts, after the stops that a pass makes once they are
    /// ready. It needs none if the places of those victims will do.
    pub(super) fn count_used_nodes(
        &self,
        base: &PoolScenario<'_>,
        challenger: &Challenger<'_>,
        units: &[StopUnit<'_>],
        proposed: u64,
        plan: &Plan,
    ) -> u64 {
        let id = challenger.id;
        let PoolInPass { input, id: pool, nodes, .. } = self.view;
        let coming = self.count_unclaimed_coming();
        let Some(queues) = self.queues.filter(|_| proposed > coming) else { return proposed };

        let mut trial = PlacementTrial::of_pool(input, queues, nodes, self.elastic, plan);
        match trial.try_rental(pool, proposed - coming, BootOrder::Together) {
            Some(outcome) if outcome.started.iter().all(|(run, _)| *run != id) => {
                trial.apply(outcome.remaining)
            }
            _ => return proposed,
        };

        let mut used = BTreeSet::new();
        let mut stops = Vec::new();
        for command in trial.plan_stops(pool).commands {
            if let PlanCommand::Rearrange(decision) = command
                && decision.by == Some(id)
            {
                used.extend(decision.claims.iter().flat_map(|(_, places)| places).map(|place| place.node));
                stops.extend(decision.stops);
            }
        }

        if let Ok(ChallengeResult::Needs(at_once)) =
            self.challenge(base, challenger, units, ChallengeScope::WholePool, &mut Plan::default())
            && at_once.stops.iter().all(|stop| stop.rule != StopRule::Shrink && stops.contains(stop))
        {
            return 0;
        }
        used.retain(|node| input.state.node(*node).is_none_or(|node| !node.is_ready()));
        used.len() as u64
    }
}

/// Returns how many members of a run at its limit lack room, if the runs that it may stop can give it the quota and the
/// `missing_slots`. Their nodes are rented first, so that no run is stopped for its place alone.
fn count_members_without_room(
    base: &PoolScenario<'_>,
    challenger: &Challenger<'_>,
    units: &[StopUnit<'_>],
    missing_slots: usize,
) -> Option<u32> {
    let demand = &challenger.demand;
    let who = Eligibility::new(challenger.id, demand);
    let may_rent = demand.topology != Topology::Required && challenger.run.gang_at() <= base.at;
    if !may_rent || (base.has_quota(&who, demand) && missing_slots == 0) {
        return None;
    }

    // Make every stop that is permitted now, to see whether they can free enough quota at all.
    let mut refunded = base.clone();
    let mut freed_slots = 0;
    for concession in challenger.list_concessions(units) {
        if let Conceded::Unit { unit, restart_size } = concession.what
            && concession.from <= base.at
        {
            refunded.stop_members(&unit.members[restart_size..]);
            freed_slots += concession.count_freed_slots();
        }
    }
    if !refunded.has_quota(&who, demand) || freed_slots < missing_slots {
        return None;
    }

    // Free places count even if they are reserved, since those of further nodes would be too. Another user or a booking is no
    // obstacle there.
    let state = base.view.input.state;
    let is_booked = |node| base.timeline.bookings.iter().any(|booking| booking.parts.contains_key(&node));
    let mut hosts = base.view.nodes.pool(base.view.id)?.hosts(&demand.need);
    hosts.retain(|(node, _)| {
        (state.isolation(*node) != Isolation::OneUser && !is_booked(*node))
            || refunded.count_places(who, demand, *node, &[]) > 0
    });
    let missing = demand.members.saturating_sub(gang::members_that_fit(&hosts));
    (missing > 0).then_some(missing)
}

/// Lists the nodes on which a challenger may start. An owner has its rights only where its team's guarantee applies.
pub(super) fn list_nodes(scenario: &PoolScenario<'_>, challenger: &Challenger<'_>) -> Vec<NodeId> {
    let PoolInPass { input, pool, .. } = scenario.view;
    let Challenger { id, demand, .. } = *challenger;

    let mut nodes = scenario.view.list_ready_nodes();
    if challenger.is_owner {
        let subject = input.state.find_subject(id, pool);
        nodes.retain(|node| {
            let holding = input.state.find_holding(id, pool, demand.need, demand.members, Some(*node));
            scenario.quota.count_guaranteed(&subject, holding) > 0
        });
    }
    nodes.truncate(NODES_CONSIDERED);
    nodes
}
