//! Finds and formats the blockers that depend on the calendar: bookings, maintenance and a run's earliest start.
//!
//! The core knows no time zones, so the sentences use relative times, and the blockers carry the wall times for
//! clients.

use super::blocker::{Blocker, BookedPeriod};
use super::usable_capacity::UsableCapacity;
use super::wording::{count, list_runs};
use crate::action::Hint;
use crate::booking::BookingHolder;
use crate::duration::format_span;
use crate::ids::{NodeId, RunId};
use crate::limits::agreed;
use crate::message::StopCause;
use crate::plan::PlanInput;
use crate::plan::bookings::PlannedBooking;
use crate::resources::Need;
use crate::state::runs::Run;
use crate::time::Millis;
use crate::variants::unreachable_variant;
use std::collections::BTreeSet;
use std::fmt;

/// The maximum number of bookings, users or runs that an explanation names.
const NAMED: usize = 3;

/// Returns a `Blocker::Deferred` if `run` is waiting for its earliest start time.
pub(super) fn find_deferral(input: &PlanInput<'_>, run: &Run) -> Option<Blocker> {
    let begin = run.begin()?;
    Some(Blocker::Deferred { begin, left_ms: input.to_cluster_time(begin).since(input.now).0 })
}

/// Returns blockers for the first bookings that currently keep `run` off any of `nodes`.
///
/// `capacity` is the pool as this run may use it. At most `NAMED` bookings are reported.
pub(super) fn find_bookings_in_the_way(
    capacity: &UsableCapacity<'_>,
    run: &Run,
    nodes: &[NodeId],
) -> Vec<Blocker> {
    let input = capacity.view.input;
    let needs_gpus = !matches!(run.need, Need::Part(part) if part.gpu_milli == 0);

    let describe = |booking: &PlannedBooking| {
        // Collect what the booking takes of each node. A run with GPUs is hindered only by booked GPUs that it could use. A
        // booked GPU also holds its share of CPUs and memory, so one of any model can block a run that needs no GPUs.
        let mut parts = Vec::new();
        for node in nodes {
            if let Some(part) = booking.parts.get(node)
                && (!needs_gpus || part.overlaps(input.state.find_matching_gpus(*node, capacity.who.run)))
            {
                parts.push(part);
            }
        }
        if parts.is_empty() {
            return None;
        }

        // GPUs are counted only if the booking leaves a part of some node. Otherwise the blocker speaks of nodes.
        let is_partial = parts.iter().any(|part| !part.is_whole);
        let booked_gpus = parts.iter().map(|part| part.devices.count() as u64).sum();
        let time = run.expected_time();
        Some(Blocker::Booked {
            pool: capacity.view.pool.settings.name.clone(),
            booking: booking.stored.booking.name.clone(),
            holder: describe_holder(&booking.stored.booking.holder),
            period: find_period(input, booking)?,
            nodes: parts.len() as u64,
            gpus: is_partial.then_some(booked_gpus),
            expected_ms: (time != Millis::NEVER).then_some(time.0),
            may_cross: run.may_cross_bookings(),
            is_service: input.state.settings(capacity.who.run).is_some_and(|settings| settings.is_service),
        })
    };

    let bookings = capacity.list_bookings().iter();
    let excluding = bookings.filter(|booking| booking.excludes(input.state, &capacity.who, input.now));

    // A holder is excluded only by the limit for each user, which `find_own_booking` reports.
    let of_others =
        excluding.filter(|booking| !input.state.is_booking_holder(capacity.who.run, &booking.stored.booking));
    of_others.filter_map(describe).take(NAMED).collect()
}

/// Returns a blocker for the next booking on any of `nodes` that the run is a holder of, if there is one.
pub(super) fn find_own_booking(capacity: &UsableCapacity<'_>, nodes: &[NodeId]) -> Option<Blocker> {
    let input = capacity.view.input;
    let state = input.state;
    let booking = capacity.list_bookings().iter().find(|booking| {
        state.is_booking_holder(capacity.who.run, &booking.stored.booking)
            && nodes.iter().any(|node| booking.parts.contains_key(node))
    })?;

    if booking.exceeds_user_limit(state, &capacity.who, input.now) {
        let name = &booking.stored.booking.name;
        let max = count(booking.stored.booking.gpus_per_user?.into(), "GPU");
        let rule =
            format!("its booking {name} allows each user {max}, and with it, its user would hold more");
        return Some(Blocker::LimitRule { rule });
    }

    // Name the borrowers that are being stopped for the booking.
    let attempts = booking.parts.keys().flat_map(|node| state.attempts_on(*node));
    let leaving = attempts.filter(|(_, attempt)| attempt.stopping == Some(StopCause::Booked));
    let leaving: BTreeSet<RunId> = leaving.map(|(_, attempt)| attempt.slot.run).collect();
    let names = leaving.iter().take(NAMED).filter_map(|run| Some(state.run(*run)?.name.to_string()));

    Some(Blocker::OwnBooking {
        pool: capacity.view.pool.settings.name.clone(),
        booking: booking.stored.booking.name.clone(),
        period: find_period(input, booking)?,
        leaving: names.collect(),
    })
}

fn find_period(input: &PlanInput<'_>, booking: &PlannedBooking) -> Option<BookedPeriod> {
    let window = booking.stored.booking.list_windows_from(input.wall).first()?;
    let starts_in_ms = input.to_cluster_time(window.from).since(input.now).0;
    let ends_in_ms = input.to_cluster_time(window.until).since(input.now).0;
    Some(BookedPeriod { from: window.from, until: window.until, starts_in_ms, ends_in_ms })
}

#[deny(clippy::wildcard_enum_match_arm)]
fn describe_holder(holder: &BookingHolder) -> Option<String> {
    match holder {
        BookingHolder::Nobody => None,
        BookingHolder::Team(team) => Some(format!("team {team}")),
        BookingHolder::Users(users) if (1..=NAMED).contains(&users.len()) => {
            Some(users.iter().map(String::as_str).collect::<Vec<_>>().join(", "))
        }
        BookingHolder::Users(users) => Some(count(users.len() as u64, "user")),
        _ => unreachable_variant(),
    }
}

/// Returns the hint for a `Blocker::Booked`, or `None` if there is no advice or `blocker` is of another kind.
pub(super) fn build_booking_hint(blocker: &Blocker) -> Option<Hint> {
    let Blocker::Booked { holder, period, may_cross: false, is_service, .. } = blocker else { return None };
    match (period.starts_in_ms, holder) {
        (1.., _) if *is_service => Some(Hint::plain("with `deploy --cross-bookings` it runs until then")),
        (1.., _) => Some(Hint::plain(
            "with a `--time` that ends before then it may start, and with `--cross-bookings` it runs until then",
        )),
        (0, Some(_)) => Some(Hint::plain("with `--cross-bookings` it may borrow what is idle there")),
        (0, None) => None,
    }
}

/// Writes the sentence for a blocker about a booking, maintenance or an earliest start.
pub(super) fn write_booking_reason(f: &mut fmt::Formatter<'_>, blocker: &Blocker) -> fmt::Result {
    match blocker {
        Blocker::Deferred { left_ms, .. } => {
            write!(f, "it waits for its earliest start, in {} (`begin`)", format_span(*left_ms))
        }
        Blocker::Booked { pool, booking, holder, period, nodes, gpus, expected_ms, may_cross, .. } => {
            let held = gpus.map_or_else(|| count(*nodes, "node"), |gpus| count(gpus, "GPU"));
            match holder {
                Some(holder) => write!(f, "booking {booking} holds {held} of pool {pool} for {holder}")?,
                None => write!(f, "maintenance {booking} closes {held} of pool {pool}")?,
            }

            let BookedPeriod { starts_in_ms, ends_in_ms, .. } = *period;
            if starts_in_ms == 0 {
                return write!(f, ", and ends in {}", format_span(ends_in_ms));
            }

            // A booking that has not begun is in the way only because the run may not have ended by then.
            write!(f, " in {}, for {}; ", format_span(starts_in_ms), format_span(ends_in_ms - starts_in_ms))?;
            // A run that may cross a booking accepts being stopped for it, so it needs only more time than its grace period.
            match (may_cross, expected_ms) {
                (true, _) => write!(f, "that leaves the run no time beside its grace period"),
                (false, Some(time)) => {
                    write!(f, "the run is expected to take {}, and may not end in time", format_span(*time))
                }
                (false, None) => write!(
                    f,
                    "the run states no time, so it is assumed to take {}",
                    format_span(agreed::ASSUMED_RUN_TIME.0)
                ),
            }
        }
        Blocker::OwnBooking { booking, period, leaving, .. } => {
            // The booking is for this run. `leaving` has the other runs that still occupy it.
            match (period.starts_in_ms, leaving.is_empty()) {
                (starts_in @ 1.., _) => {
                    write!(f, "its booking {booking} begins in {}", format_span(starts_in))
                }
                (0, true) => write!(f, "its booking {booking} has too little free for it"),
                (0, false) => {
                    let runs = list_runs(&leaving.iter().map(String::as_str).collect::<Vec<_>>());
                    write!(f, "it waits for {runs} to leave its booking {booking}")
                }
            }
        }
        _ => Ok(()),
    }
}
