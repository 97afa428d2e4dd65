//! Describes a booking.

use super::quota_warnings::is_known_team;
use crate::bookings::BookingDefinition;
use crate::error::ReconcileResult;
use tidegate_api::{BookingState, BookingView};
use tidegate_scheduler::State;
use tidegate_scheduler::booking::{BookedResources, Booking, BookingHolder};
use tidegate_scheduler::state::bookings::StoredBooking;
use tidegate_scheduler::time::WallMicros;

/// Describes a booking without its nodes, which the planner chooses only after a change.
pub fn build(state: &State, stored: &StoredBooking, now: WallMicros) -> ReconcileResult<BookingView> {
    let booking = &stored.booking;
    let (definition, zone) = BookingDefinition::decode(booking)?;
    let (phase, windows) = match booking.list_windows_from(now) {
        [] => (BookingState::Ended, &booking.windows[booking.windows.len().saturating_sub(1)..]),
        windows if booking.is_active(now) => (BookingState::Active, windows),
        windows => (BookingState::Upcoming, windows),
    };
    let mut warnings = definition.times.list_clock_changes(&zone, now);
    warnings.extend(warn_about_holder(state, booking).filter(|_| phase != BookingState::Ended));
    let mut past =
        definition.times.list_windows(&zone, WallMicros(now.0.saturating_sub(365 * 24 * 3_600_000_000)));
    past.retain(|past| {
        definition.keys.weekly && windows.first().is_some_and(|first| past.until <= first.from.min(now))
    });
    Ok(BookingView {
        name: booking.name.clone(),
        workspace: booking.workspace.clone(),
        pool: booking.pool.clone(),
        state: phase,
        holder: describe_holder(&booking.holder),
        resources: describe_resources(&booking.resources),
        definition: definition.keys,
        time_zone: definition.time_zone,
        windows: windows.iter().map(Into::into).collect(),
        past_windows: past.iter().map(Into::into).collect(),
        nodes: Vec::new(),
        stops: Vec::new(),
        warnings,
    })
}

pub fn describe_holder(holder: &BookingHolder) -> String {
    match holder {
        BookingHolder::Team(team) => format!("team {team}"),
        BookingHolder::Users(users) if users.is_empty() => BookingView::DELETED_USERS.to_owned(),
        BookingHolder::Users(users) => join(users),
        _ => "maintenance".to_owned(),
    }
}

fn describe_resources(resources: &BookedResources) -> String {
    match resources {
        BookedResources::Gpus { count, model } => {
            let model = model.as_ref().map(|model| format!("{model} ")).unwrap_or_default();
            format!("{count} {model}GPU{}", if *count == 1 { "" } else { "s" })
        }
        BookedResources::Machines(names) => join(names),
        BookedResources::Nodes(nodes) => join(nodes),
        _ => "all machines".to_owned(),
    }
}

fn join(names: impl IntoIterator<Item = impl ToString>) -> String {
    names.into_iter().map(|name| name.to_string()).collect::<Vec<_>>().join(", ")
}

fn warn_about_holder(state: &State, booking: &Booking) -> Option<String> {
    let BookingHolder::Team(team) = &booking.holder else { return None };
    // No user has an empty name, so this checks what a user without a team or a role may do.
    let problem = if state.check_team("", &booking.workspace, Some(team)).is_ok() {
        format!("anybody without a team can use this booking with `--team {team}`")
    } else if !is_known_team(state, &booking.workspace, team) {
        format!("there is no team {team}, so only operators can use this booking")
    } else {
        return None;
    };
    Some(format!("{problem}; give the team its members with `tidegate team set {team} --add USER --closed`"))
}
