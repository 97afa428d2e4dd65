//! Turns the bookings of a scenario into commands for the core.

use tidegate_scheduler::booking::{BookedResources, Booking, BookingCommand, BookingHolder, BookingWindow};
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::sorting::CompactSort;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_scheduler::{Refusal, State};

use super::ledger::pool_name;
use super::set_up::execute;
use super::teams::Teams;
use crate::scenario::{Scenario, ScenarioBooking, ScenarioError, ScenarioResources};

/// Creates all of the scenario's bookings except drains. `wall` is the wall time at which the workload begins.
pub(super) fn make_bookings(
    state: &mut State,
    scenario: &Scenario,
    teams: &Teams<'_>,
    wall: WallMicros,
) -> Result<(), ScenarioError> {
    for (at, planned) in
        scenario.bookings.iter().enumerate().filter(|(_, planned)| planned.drain_at.is_none())
    {
        let Some(pool) = scenario.find_pool(&planned.pool).map(pool_name) else { continue };
        let command = BookingCommand::Put(build_booking(planned, &pool, teams, wall));
        execute(state, wall, ClientCommand::Booking(Box::new(command))).map_err(|refusal| {
            // Use the scenario's pool name instead of the core's, and omit the simulated date of a conflict, which
            // would mean nothing to the user.
            let reason = match refusal {
                Refusal::BadBooking { reason, .. } | Refusal::BookingConflict { reason, .. } => reason,
                other => other.to_string(),
            };
            let reason = reason.replace(&format!("pool {pool}"), &format!("pool {}", planned.pool));
            ScenarioError { field: format!("bookings[{at}]"), reason }
        })?;
    }
    Ok(())
}

fn build_booking(planned: &ScenarioBooking, pool: &str, teams: &Teams<'_>, wall: WallMicros) -> Booking {
    let holder = match &planned.holder {
        BookingHolder::Team(team) => BookingHolder::Team(Teams::code(teams.number(team))),
        BookingHolder::Users(users) => {
            BookingHolder::Users(users.iter().map(|user| teams.encode_user(Some(user))).collect())
        }
        holder => holder.clone(),
    };
    let resources = match planned.resources.clone() {
        ScenarioResources::WholePool => BookedResources::WholePool,
        ScenarioResources::Machines(names) => BookedResources::Machines(names.into_iter().collect()),
        ScenarioResources::Gpus { count, model } => BookedResources::Gpus { count, model },
    };
    let to_wall = |at: Millis| WallMicros(wall.0.saturating_add(at.0.saturating_mul(1000)));
    let starts = std::iter::successors(Some(planned.from), |from| Some(from.after(planned.every?)));
    let windows =
        starts.map(|from| BookingWindow { from: to_wall(from), until: to_wall(from.after(planned.lasts)) });
    let mut booking = Booking::new(DEFAULT_WORKSPACE, &planned.name, pool, holder, resources);
    booking.windows = windows.take(agreed::BOOKING_WINDOWS as usize).collect();
    booking
}

/// Returns the commands that drain and resume machines, each with the time at which it is due, the latest first.
pub(super) fn list_drains(state: &State, scenario: &Scenario) -> Vec<(Millis, ClientCommand)> {
    let mut commands = Vec::new();
    for planned in &scenario.bookings {
        let pool = scenario.find_pool(&planned.pool).and_then(|number| state.pools().nth(number));
        let Some((at, (pool, _))) = planned.drain_at.zip(pool) else { continue };
        let is_drained = |name: &str| match &planned.resources {
            ScenarioResources::Machines(names) => names.iter().any(|known| known == name),
            ScenarioResources::WholePool | ScenarioResources::Gpus { .. } => true,
        };
        for (node, machine) in state.machines().nodes() {
            if state.node(node).is_some_and(|node| node.pool == pool) && is_drained(&machine.name) {
                let (reason, time) = (planned.name.clone(), planned.from.since(at));
                commands.push((at, ClientCommand::DrainNodeWithin { node, reason, time }));
                commands.push((planned.from.after(planned.lasts), ClientCommand::ResumeNode { node }));
            }
        }
    }
    commands.compact_sort_by_key(|(at, _)| *at);
    commands.reverse();
    commands
}
