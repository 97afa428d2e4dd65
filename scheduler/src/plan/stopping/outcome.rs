//! Simulates a set of concessions, and checks that the challenger then starts, and every run that has to restart.

use super::guarantees::TeamLosses;
use super::rights::{Challenger, Conceded, Concession};
use super::victims::{StopCost, StopUnit, measure_work};
use crate::command::{Place, PlanCommand, PlannedStop, Rearrangement, StopRule};
use crate::demand::Demand;
use crate::ids::{NodeId, RunId};
use crate::mutants::{self, Mutant};
use crate::plan::pass::Plan;
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::timeline::ReservationKind;
use crate::plan::scenario::PoolScenario;
use crate::sorting::CompactSort;
use crate::time::Millis;
use std::borrow::Cow;

/// The time that a moved run is assumed to need before it makes progress again.
const RESTART_TIME: Millis = Millis::seconds(60);

/// The question that the solver answers: what has to give way so that one run starts?
pub(super) struct StopProblem<'a> {
    pub(super) base: PoolScenario<'a>,
    pub(super) challenger: &'a Challenger<'a>,
    pub(super) who: Eligibility,
    /// The nodes on which the challenger may start.
    pub(super) nodes: &'a [NodeId],
    /// The number of borrowed members that must stop because of the workspace's limit on running elements.
    pub(super) missing_slots: usize,
}

/// Concessions that suffice, and the starts that follow from them.
pub(super) struct StopDecision<'a> {
    pub(super) concessions: Vec<&'a Concession<'a>>,
    /// The places of the challenger.
    pub(super) places: Vec<Place>,
    restarts: Vec<(RunId, Vec<Place>)>,
}

/// How far a simulation goes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SimulationDepth {
    /// Only what further concessions cannot spoil is checked, so that the solver can bisect.
    Room,
    /// Runs that change their places must find new ones, no start may run into a booking after the grace periods, and
    /// recalled resources must be used.
    Complete,
}

pub(super) fn sum_costs(concessions: &[&Concession<'_>]) -> StopCost {
    concessions.iter().fold(StopCost::default(), |sum, concession| sum.plus(concession.cost))
}

impl PoolScenario<'_> {
    /// Returns the places of the first `size` members of a stopped unit, if it may restart there. It has held them so
    /// far, so only claims go before it.
    fn find_restart_in_place(&mut self, unit: &StopUnit<'_>, size: usize) -> Option<Vec<Place>> {
        let reservations = self.timeline.reservations().iter().enumerate();
        let others = reservations
            .filter(|(_, other)| other.kind != ReservationKind::Claim)
            .map(|(position, _)| position);
        let all = others.chain(self.overridden.iter().copied()).collect();
        let own = std::mem::replace(&mut self.overridden, all);
        let places =
            Some(unit.list_places(size)).filter(|places| self.fits_at(unit.id, &unit.run.demand(), places));
        self.overridden = own;
        places
    }
}

impl<'a> StopProblem<'a> {
    /// Returns the decision that results from `concessions`, with the challenger on some of `nodes`.
    pub(super) fn simulate(
        &self,
        concessions: Vec<&'a Concession<'a>>,
        nodes: &[NodeId],
        depth: SimulationDepth,
    ) -> Option<StopDecision<'a>> {
        let mut scenario = self.base.clone();
        let input = self.base.view.input;
        let mut losses = TeamLosses::default();
        let mut slots = 0;
        let mut restarting = Vec::new();
        for concession in &concessions {
            losses.add(&concession.losses);
            match concession.what {
                Conceded::Unit(unit, size) => {
                    unit.members.iter().for_each(|(fence, attempt)| scenario.stop(*fence, attempt));
                    if depth == SimulationDepth::Complete && scenario.at == input.now {
                        scenario.delay = scenario.delay.max(unit.run.grace);
                    }
                    restarting.extend((size > 0).then_some((unit, size)));
                    slots += unit.members.len().saturating_sub(size.max(unit.run.submitted_count() as usize));
                }
                Conceded::Claim(position) => {
                    scenario.overridden.insert(position);
                    input.state.refund_claim(
                        &mut scenario.quota,
                        scenario.timeline.reservations()[position].run,
                        input.moment(),
                    );
                }
            }
        }
        if slots < self.missing_slots || !losses.are_permitted(self.challenger.is_owner) {
            return None;
        }
        let mut restarts = Vec::new();
        let mut moving = Vec::new();
        for (unit, size) in restarting {
            match (size < unit.members.len()).then(|| scenario.find_restart_in_place(unit, size)).flatten() {
                Some(places) => {
                    scenario.start(unit.id, unit.run.need, &places);
                    restarts.push((unit.id, places));
                }
                None => moving.push((unit, size)),
            }
        }
        let mut who = self.who;
        who.may_cross &= !concessions.iter().filter_map(|one| one.find_run()).any(|victim| {
            self.could_recall(victim, scenario.at)
                || self.could_recall(victim, scenario.at.after(scenario.delay))
        });
        let mut places = scenario.fit(who, &self.challenger.demand, nodes).ok()?;
        if depth == SimulationDepth::Complete {
            places = self.use_recalls(&scenario, who, &concessions, nodes, places)?;
        }
        if depth == SimulationDepth::Complete && !moving.is_empty() {
            let mut served = scenario.clone();
            scenario.start(self.challenger.id, self.challenger.run.need, &places);
            for (id, places) in self.rehouse(scenario, moving)? {
                served.start(id, input.state.run(id)?.need, &places);
                restarts.push((id, places));
            }
            // The claims of restarts are served first. The order matters, since an owner needs no lent quota but uses it up.
            if !served.fits_at(self.challenger.id, &self.challenger.demand, &places) {
                return None;
            }
        }
        Some(StopDecision { concessions, places, restarts })
    }

    /// Returns `places` if they use every recall among `concessions`, or else other places on `nodes` that do.
    fn use_recalls(
        &self,
        scenario: &PoolScenario<'_>,
        who: Eligibility,
        concessions: &[&Concession<'_>],
        nodes: &[NodeId],
        mut places: Vec<Place>,
    ) -> Option<Vec<Place>> {
        let mut nodes = Cow::Borrowed(nodes);
        while let Some(idle) = concessions.iter().find(|one| self.challenger.is_idle_recall(one, &places)) {
            // Packing has preferred a node that the recalled gang frees too, but on which nothing is booked.
            let Conceded::Unit(unit, _) = idle.what else { return None };
            let is_freed = |node: &NodeId| unit.list_attempts().any(|member| member.node == *node);
            let unbooked = places.iter().map(|place| place.node).rfind(is_freed)?;
            nodes.to_mut().retain(|node| *node != unbooked);
            places = scenario.fit(who, &self.challenger.demand, &nodes).ok()?;
        }
        Some(places)
    }

    /// Returns whether `victim` holds a booking that the challenger could only borrow. It would recall its GPUs at once,
    /// and the two would stop each other in turn.
    fn could_recall(&self, victim: RunId, at: Millis) -> bool {
        let state = self.base.view.input.state;
        self.base
            .timeline
            .list_own_bookings(state, victim, at)
            .any(|booking| !state.is_booking_holder(self.challenger.id, &booking.stored.booking))
    }

    /// Finds new places for units that restart elsewhere, the largest first.
    fn rehouse(
        &self,
        mut scenario: PoolScenario<'_>,
        mut moving: Vec<(&StopUnit<'_>, usize)>,
    ) -> Option<Vec<(RunId, Vec<Place>)>> {
        let view = scenario.view;
        let reservations = scenario.timeline.reservations();
        let moved = moving.iter().filter(|(unit, size)| *size == unit.members.len()).map(|(unit, _)| *unit);
        if !self.is_worth_moving(&Vec::from_iter(moved)) {
            return None;
        }
        scenario.overridden.retain(|at| {
            reservations[*at].run == self.challenger.id || reservations[*at].kind == ReservationKind::Claim
        });
        moving.compact_sort_by_key(|(unit, _)| std::cmp::Reverse(unit.measure_size(view.pool)));
        let nodes = view.list_ready_nodes();
        let place = |(unit, size): (&StopUnit<'_>, usize)| {
            let demand = Demand { members: size as u32, ..unit.run.demand() };
            let places = scenario.fit(Eligibility::new(unit.id, &demand), &demand, &nodes).ok()?;
            scenario.start(unit.id, demand.need, &places);
            Some((unit.id, places))
        };
        moving.into_iter().map(place).collect()
    }

    /// Returns whether the challenger gains more work than the `moved` units lose.
    fn is_worth_moving(&self, moved: &[&StopUnit<'_>]) -> bool {
        let pool = self.base.view.pool;
        let now = self.base.view.input.now;
        let lose = |unit: &&StopUnit<'_>| {
            unit.measure_loss(pool, now) + measure_work(pool, unit.measure_size(pool), RESTART_TIME)
        };
        // Assume that an attempt without a known end is halfway done.
        let find_rest = |unit: &&StopUnit<'_>| match unit.first().until {
            until if until > now && until != Millis::NEVER => until.since(now),
            _ => now.since(unit.first().placed),
        };
        let reserved = self
            .base
            .timeline
            .reservations()
            .iter()
            .find(|own| own.run == self.challenger.id && own.from > now);
        moved.iter().map(find_rest).max().is_none_or(|rest| {
            let wait = reserved.map_or(rest, |own| own.from.since(now));
            measure_work(pool, self.challenger.measure_size(), wait) > moved.iter().map(lose).sum()
        })
    }
}

impl StopUnit<'_> {
    pub(crate) fn plan_stop(&self, rule: StopRule) -> PlannedStop {
        PlannedStop { run: self.id, fences: self.list_fences(), rule }
    }
}

impl StopDecision<'_> {
    /// Returns whether the decision has places for the restart of `run`.
    pub(super) fn has_restart(&self, run: RunId) -> bool {
        self.restarts.iter().any(|(other, _)| *other == run)
    }

    /// Returns the command for the decision, after adding the claims that it takes over to `plan` as released.
    pub(super) fn into_rearrangement(self, problem: &StopProblem<'_>, plan: &mut Plan) -> Rearrangement {
        let id = problem.challenger.id;
        let mut stops = Vec::new();
        let mut claims = self.restarts;
        for concession in self.concessions {
            match concession.what {
                Conceded::Unit(unit, _) => stops.push(unit.plan_stop(concession.rule.clone())),
                Conceded::Claim(at) => plan
                    .commands
                    .push(PlanCommand::ReleaseClaim { run: problem.base.timeline.reservations()[at].run }),
            }
        }
        // A run has only one claim. The booking keeps what is recalled for the further elements of an array.
        if problem.base.view.input.state.claim(id).is_none() && !mutants::is(Mutant::ForgetClaim) {
            claims.push((id, self.places));
        }
        Rearrangement { by: Some(id), stops, claims }
    }
}
