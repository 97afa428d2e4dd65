//! Simulates a set of concessions, and checks that the challenger then starts, and every run that has to restart.

use super::guarantees::TeamLosses;
use super::rights::{Challenger, Conceded, Concession, StopOutlook};
use super::victims::{StopCost, StopUnit, measure_work};
use crate::command::{Place, PlanCommand, PlannedStop, Rearrangement, StopRule};
use crate::demand::Demand;
use crate::ids::{NodeId, RunId};
use crate::mutants::{self, Mutant};
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::timeline::{ReservationKind, is_ending};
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
    /// The nodes on which the challenger may start, in order of their ids.
    pub(super) nodes: &'a [NodeId],
    /// The number of elements that must stop because of the workspace's limit on running elements.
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

/// A stopped unit that has to start again at once.
#[derive(Clone, Copy)]
struct RestartingUnit<'a> {
    unit: &'a StopUnit<'a>,
    /// The number of members with which it restarts.
    size: usize,
}

impl RestartingUnit<'_> {
    /// A unit that keeps its size restarts in order to leave its place. Any other unit shrinks.
    fn is_move(&self) -> bool {
        self.size == self.unit.members.len()
    }
}

pub(super) fn sum_costs(concessions: &[&Concession<'_>]) -> StopCost {
    concessions.iter().fold(StopCost::default(), |sum, concession| sum.plus(concession.cost))
}

impl PoolScenario<'_> {
    /// Returns the places of the first `size` members of a stopped unit, if it may restart there. It has held them so
    /// far, so only claims go before it.
    fn find_restart_in_place(&self, RestartingUnit { unit, size }: RestartingUnit<'_>) -> Option<Vec<Place>> {
        let mut unreserved = self.clone();
        unreserved.override_reservations(&|other| other.kind != ReservationKind::Claim);

        let places = unit.list_places(size);
        unreserved.fits_at(unit.id, &unit.run.demand(), &places).then_some(places)
    }
}

impl<'a> StopProblem<'a> {
    /// Returns the decision that results from `concessions`, with the challenger on some of `nodes`. Returns `None` if a
    /// check of `depth` fails.
    pub(super) fn simulate(
        &self,
        concessions: Vec<&'a Concession<'a>>,
        nodes: &[NodeId],
        depth: SimulationDepth,
    ) -> Option<StopDecision<'a>> {
        let Challenger { id, run, demand, .. } = *self.challenger;
        if !self.is_within_limits(&concessions) {
            return None;
        }
        let mut scenario = self.concede(&concessions);
        if depth == SimulationDepth::Complete {
            scenario.delay = self.find_delay(&concessions, nodes);
        }

        // Units that shrink restart in their old places if they can. All other restarts get what the challenger leaves.
        let mut restarts = Vec::new();
        let mut displaced = Vec::new();
        for concession in &concessions {
            let Conceded::Unit { unit, restart_size: size @ 1.. } = concession.what else { continue };
            let restart = RestartingUnit { unit, size };
            if !restart.is_move()
                && let Some(places) = scenario.find_restart_in_place(restart)
            {
                scenario.start(unit.id, unit.run.need, &places);
                restarts.push((unit.id, places));
            } else {
                displaced.push(restart);
            }
        }

        // Place the challenger. It must not borrow booked resources that one of its victims would recall.
        let mut who = self.who;
        let mut victims = concessions.iter().filter_map(|concession| concession.find_run());
        if who.may_cross && victims.any(|victim| self.could_recall(victim, &scenario)) {
            who.may_cross = false;
        }
        let places = scenario.fit(who, &demand, nodes).ok()?;
        if depth == SimulationDepth::Room {
            return Some(StopDecision { concessions, places, restarts });
        }

        let places = self.use_recalls(&scenario, who, &concessions, nodes, places)?;
        if displaced.is_empty() {
            return Some(StopDecision { concessions, places, restarts });
        }

        // Find new places for the displaced units, beside the challenger.
        let mut with_challenger = scenario.clone();
        with_challenger.start(id, run.need, &places);
        for (unit, new_places) in self.rehouse(with_challenger, displaced)? {
            scenario.start(unit.id, unit.run.need, &new_places);
            restarts.push((unit.id, new_places));
        }

        // The restarts are paid for first. The order matters, since an owner needs no lent quota but uses it up.
        if !scenario.fits_at(id, &demand, &places) {
            return None;
        }
        Some(StopDecision { concessions, places, restarts })
    }

    /// Returns whether `concessions` free enough slots of the workspace, and leave the other teams their guarantees.
    fn is_within_limits(&self, concessions: &[&'a Concession<'a>]) -> bool {
        let mut losses = TeamLosses::default();
        let mut freed_slots = 0;
        for concession in concessions {
            losses.add(&concession.losses);
            freed_slots += concession.count_freed_slots();
        }
        freed_slots >= self.missing_slots && losses.are_permitted(self.challenger.find_max_overshoot())
    }

    /// Returns the pool after `concessions`, before any run has started again.
    fn concede(&self, concessions: &[&Concession<'_>]) -> PoolScenario<'a> {
        let input = self.base.view.input;
        let mut scenario = self.base.clone();
        for concession in concessions {
            match concession.what {
                Conceded::Unit { unit, .. } => scenario.stop_members(&unit.members),
                Conceded::Claim(position) => {
                    let claimant = scenario.timeline.reservations()[position].run;
                    scenario.overridden.insert(position);
                    input.state.refund_claim(&mut scenario.quota, claimant, input.moment());
                }
            }
        }
        scenario
    }

    /// Returns how long a start on `nodes` may have to wait for the victims, and for the attempts that are stopping there.
    fn find_delay(&self, concessions: &[&Concession<'_>], nodes: &[NodeId]) -> Millis {
        let PlanInput { state, now, .. } = *self.base.view.input;
        if self.base.at != now || concessions.is_empty() {
            return self.base.delay;
        }

        let graces = concessions.iter().filter_map(|concession| match concession.what {
            Conceded::Unit { unit, .. } => Some(unit.run.grace),
            Conceded::Claim(_) => None,
        });
        let attempts = nodes.iter().flat_map(|node| state.attempts_on(*node)).map(|(_, attempt)| attempt);
        let stopping = attempts.filter(|attempt| is_ending(attempt, now));
        graces.chain(stopping.map(|attempt| attempt.until.since(now))).fold(self.base.delay, Millis::max)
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
            let Conceded::Unit { unit, .. } = idle.what else { return None };
            let is_freed = |node: &NodeId| unit.list_attempts().any(|member| member.node == *node);
            let unbooked = places.iter().map(|place| place.node).rfind(is_freed)?;

            nodes.to_mut().retain(|node| *node != unbooked);
            places = scenario.fit(who, &self.challenger.demand, &nodes).ok()?;
        }
        Some(places)
    }

    /// Returns whether `victim` holds a booking that the challenger could only borrow. It would recall its GPUs at once,
    /// and the two would stop each other in turn.
    fn could_recall(&self, victim: RunId, scenario: &PoolScenario<'_>) -> bool {
        let state = scenario.view.input.state;
        [scenario.at, scenario.at.after(scenario.delay)].into_iter().any(|start| {
            let mut bookings = scenario.timeline.list_own_bookings(state, victim, start);
            bookings.any(|booking| !state.is_booking_holder(self.challenger.id, &booking.stored.booking))
        })
    }

    /// Finds new places for the `displaced` units, the largest first. Returns `None` if one of them finds none, or if the
    /// moves lose more than the challenger gains.
    fn rehouse(
        &self,
        mut scenario: PoolScenario<'_>,
        mut displaced: Vec<RestartingUnit<'a>>,
    ) -> Option<Vec<(&'a StopUnit<'a>, Vec<Place>)>> {
        let view = scenario.view;
        let moved = displaced.iter().filter(|restart| restart.is_move()).map(|restart| restart.unit);
        if !self.is_worth_moving(&Vec::from_iter(moved)) {
            return None;
        }

        // The challenger may delay the reservations of later runs, but its victims may not.
        let reservations = scenario.timeline.reservations();
        scenario.overridden.retain(|at| {
            reservations[*at].run == self.challenger.id || reservations[*at].kind == ReservationKind::Claim
        });

        displaced.compact_sort_by_key(|restart| std::cmp::Reverse(restart.unit.measure_size(view.pool)));
        let nodes = view.list_ready_nodes();
        let mut rehoused = Vec::new();
        for RestartingUnit { unit, size } in displaced {
            let demand = Demand { members: size as u32, ..unit.run.demand() };
            let places = scenario.fit(Eligibility::new(unit.id, &demand), &demand, &nodes).ok()?;
            scenario.start(unit.id, demand.need, &places);
            rehoused.push((unit, places));
        }
        Some(rehoused)
    }

    /// Returns whether the challenger gains more work than the `moved` units lose.
    fn is_worth_moving(&self, moved: &[&StopUnit<'_>]) -> bool {
        let pool = self.base.view.pool;
        let now = self.base.view.input.now;

        // Without the moves, the challenger waits for its reservation, or else for the end of the units in its way. An
        // attempt without a known end is assumed to be halfway done.
        let find_rest = |unit: &&StopUnit<'_>| match unit.first().until {
            until if until > now && until != Millis::NEVER => until.since(now),
            _ => now.since(unit.first().placed),
        };
        let Some(rest) = moved.iter().map(find_rest).max() else { return true };
        let mut reservations = self.base.timeline.reservations().iter();
        let reserved = reservations.find(|own| own.run == self.challenger.id && own.from > now);
        let wait = reserved.map_or(rest, |own| own.from.since(now));

        let measure_loss = |unit: &&StopUnit<'_>| {
            let restart = measure_work(pool, unit.measure_size(pool), RESTART_TIME);
            match self.challenger.outlook {
                StopOutlook::Now | StopOutlook::AfterBoot => restart + unit.measure_loss(pool, now),
                // A later move follows a save.
                StopOutlook::Later | StopOutlook::Unprotected => restart,
            }
        };
        measure_work(pool, self.challenger.measure_size(), wait) > moved.iter().map(measure_loss).sum()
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
        for concession in self.concessions {
            match concession.what {
                Conceded::Unit { unit, .. } => stops.push(unit.plan_stop(concession.rule.clone())),
                Conceded::Claim(position) => {
                    let run = problem.base.timeline.reservations()[position].run;
                    plan.commands.push(PlanCommand::ReleaseClaim { run });
                }
            }
        }

        let mut decision = Rearrangement { by: Some(id), stops, claims: self.restarts };
        if mutants::is(Mutant::ForgetClaim) {
            return decision;
        }

        // A run has only one claim. The booking keeps what is recalled for the further elements of an array.
        if problem.base.view.input.state.claim(id).is_none() {
            decision.claims.push((id, self.places));
        }
        decision
    }
}
