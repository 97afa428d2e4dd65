//! Stops the runs that are in the way of a booking, in time for its window.
//!
//! Maintenance stops all of them. A holder stops only those whose resources its queued and deferred runs will need. Once
//! the window has begun, the holder's runs recall resources like any other challenger.

use super::challengers::MAX_RECALLS;
use super::guarantees::Guarantees;
use super::outcome::StopProblem;
use super::rights::{Challenger, Conceded};
use super::victims::StopUnit;
use crate::command::{Rearrangement, StopRule};
use crate::ids::{Fence, RunId};
use crate::index::Queue;
use crate::mutants::{self, Mutant};
use crate::plan::bookings::PlannedBooking;
use crate::plan::pass::Plan;
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::timeline::{PoolInPass, PoolTimeline};
use crate::plan::scenario::PoolScenario;
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// The longest time for which a holder may have to wait for a run to stop. A run with a longer grace period gets its
/// notice before the window, even if the holder has submitted nothing.
const MAX_RECALL_TIME: Millis = Millis::seconds(300);
/// The maximum number of victims for which a window is simulated again, to see whether they can be spared.
const MAX_SPARING_TRIES: usize = 16;

/// Gives the notices that are due, and returns whether there were any.
pub(crate) fn give_notices(
    view: PoolInPass<'_>,
    queue: Option<&Queue>,
    bookings: &[PlannedBooking],
    plan: &mut Plan,
) -> bool {
    let input = view.input;
    let state = view.input.state;
    let mut stops = BTreeMap::new();
    for booking in bookings.iter().filter(|_| !mutants::is(Mutant::KeepIntruders)) {
        let mut intruders = booking.parts.keys().flat_map(|node| booking.list_intruders(state, *node));
        let units = StopUnit::group(state, &mut intruders);
        for start in booking.periods.iter().map(|period| period.start) {
            let mut needed = None;
            for unit in &units {
                let fence = unit.members[0].0;
                let due = PlannedBooking::find_notice_time(start, unit.first(), unit.run);
                if due > input.now {
                    plan.look_again_at(due);
                } else if is_always_stopped(booking, start, unit, input.now)
                    || (input.now < start
                        && needed
                            .get_or_insert_with(|| {
                                let runs = list_holders_runs(view, queue, booking, start, plan);
                                find_needed(view, bookings, booking, start, &units, &runs)
                            })
                            .contains(&fence))
                {
                    stops.entry(fence).or_insert_with(|| {
                        unit.plan_stop(StopRule::Booking(booking.stored.booking.name.clone()))
                    });
                }
            }
        }
    }
    let has_stops = !stops.is_empty();
    if has_stops {
        let decision = Rearrangement { stops: stops.into_values().collect(), ..Rearrangement::default() };
        plan.commands.extend(decision.into_commands(state.version()));
    }
    has_stops
}

/// Returns whether `unit` is stopped for the window that begins at `start`, whatever the holder has submitted.
fn is_always_stopped(booking: &PlannedBooking, start: Millis, unit: &StopUnit<'_>, now: Millis) -> bool {
    booking.stored.booking.is_maintenance()
        || (unit.run.grace > MAX_RECALL_TIME
            && now < start.after(MAX_RECALL_TIME)
            && !PlannedBooking::has_started_within(start, unit.first()))
}

/// Lists the runs of a booking's holder that will wait when the window begins at `start`.
fn list_holders_runs(
    view: PoolInPass<'_>,
    queue: Option<&Queue>,
    booking: &PlannedBooking,
    start: Millis,
    plan: &Plan,
) -> Vec<RunId> {
    let input = view.input;
    let decided = plan.decided_runs();
    let is_holder = |id: RunId| input.state.is_booking_holder(id, &booking.stored.booking);
    let lanes = queue.into_iter().flat_map(Queue::lanes);
    let queued: BTreeSet<_> = lanes
        .flat_map(|lane| lane.order().runs().take_while(|(rank, _)| is_holder(rank.run())).take(MAX_RECALLS))
        .collect();
    // The two times are converted from the wall clock separately, so allow for rounding.
    let deferred = input
        .state
        .list_deferred_runs()
        .take_while(|(begin, _)| input.to_cluster_time(*begin) < start.after(Millis::seconds(1)));
    let is_ready = |id: &RunId| {
        input
            .state
            .run(*id)
            .is_some_and(|run| run.pool == view.id && run.pending == 0 && !run.elements.is_held())
    };
    let deferred = deferred.map(|(_, id)| id).filter(|id| is_holder(*id) && is_ready(id));
    let runs = queued.into_iter().map(|(rank, _)| rank.run()).chain(deferred);
    runs.filter(|id| !decided.contains(id)).take(MAX_RECALLS).collect()
}

/// Starts `runs` in a scenario of the window at `start`, and returns the first attempt of each of `units` that has to
/// stop for that.
fn find_needed(
    view: PoolInPass<'_>,
    bookings: &[PlannedBooking],
    booking: &PlannedBooking,
    start: Millis,
    units: &[StopUnit<'_>],
    runs: &[RunId],
) -> BTreeSet<Fence> {
    let state = view.input.state;
    let now = view.input.now;
    let timeline = PoolTimeline::new(bookings.to_vec());
    let nodes = Vec::from_iter(booking.parts.keys().copied());
    let mut base = PoolScenario::new(view, &timeline, view.input.silent, None).finish_stops();
    base.at = start;
    let ending = nodes
        .iter()
        .flat_map(|node| state.attempts_on(*node))
        .filter(|(_, attempt)| attempt.stated_end() <= start);
    let leaving = units
        .iter()
        .filter(|unit| is_always_stopped(booking, start, unit, now))
        .flat_map(|unit| unit.members.iter().copied());
    ending.chain(leaving).for_each(|(fence, attempt)| base.stop(fence, attempt));
    let (mut needed, started) = simulate_window(base.clone(), booking, &Vec::from_iter(units), runs);
    // The victims of a later run may leave room for an earlier one too.
    for spared in Vec::from_iter(needed.iter().copied().take(MAX_SPARING_TRIES)) {
        if started.len() > 1 && needed.len() > 1 && needed.contains(&spared) {
            let is_kept =
                |unit: &&StopUnit<'_>| unit.members[0].0 != spared && needed.contains(&unit.members[0].0);
            let others = Vec::from_iter(units.iter().filter(is_kept));
            let (fewer, still_started) = simulate_window(base.clone(), booking, &others, runs);
            if still_started == started {
                needed = fewer;
            }
        }
    }
    needed
}

/// Starts `runs` one by one within `booking`, and stops `units` as far as each needs that. Returns the first attempt of
/// each unit that is stopped, and the run of each start.
fn simulate_window(
    mut base: PoolScenario<'_>,
    booking: &PlannedBooking,
    units: &[&StopUnit<'_>],
    runs: &[RunId],
) -> (BTreeSet<Fence>, Vec<RunId>) {
    let state = base.view.input.state;
    let start = base.at;
    let guarantees = Guarantees::new(state, base.view.pool);
    let nodes = Vec::from_iter(booking.parts.keys().copied());
    let mut needed = BTreeSet::new();
    let mut started = Vec::new();
    let mut counted = booking.clone();
    for (id, run) in runs.iter().filter_map(|id| Some((*id, state.run(*id)?))) {
        let challenger = Challenger::new(&base, &guarantees, id, run);
        let who = Eligibility::new(id, &challenger.demand).keep_to_bookings(state);
        let mut recalls = Vec::new();
        units.iter().for_each(|unit| challenger.add_concessions(unit, &mut recalls));
        recalls.retain(|concession| matches!(concession.rule, StopRule::Booking(_)));
        let waiting = if run.begin().is_some() { run.elements.counts().waiting } else { run.startable() };
        for _ in usize::from(state.claim(id).is_some())
            ..MAX_RECALLS.min((waiting / challenger.demand.members) as usize)
        {
            if counted.exceeds_user_limit(state, &who, start) {
                break;
            }
            let problem = StopProblem {
                base: base.clone(),
                challenger: &challenger,
                who,
                nodes: &nodes,
                missing_slots: 0,
            };
            let Some(decision) = problem.solve(&recalls) else { break };
            for concession in decision.concessions {
                if let Conceded::Unit(unit, _) = concession.what {
                    unit.members.iter().for_each(|(fence, attempt)| base.stop(*fence, attempt));
                    needed.insert(unit.members[0].0);
                }
            }
            base.start(id, run.need, &decision.places);
            counted.record_start(state, id, &decision.places);
            started.push(id);
        }
    }
    (needed, started)
}
