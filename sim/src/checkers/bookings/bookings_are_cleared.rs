//! Checks that a run gets its notice one grace period before maintenance, or at the window's start if the run should
//! have ended by then, and that no booking stops a run repeatedly. The explorer checks the stops for holders.

use crate::checkers::overdue::{OverdueDecisions, is_clock_step};
use crate::checkers::placement::steady_pool::list_starts;
use crate::checkers::planned_stops::list_stops;
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::bookings::{NaiveBooking, list_upcoming, measure_span};
use std::collections::BTreeMap;
use tidegate_scheduler::booking::BookingWindow;
use tidegate_scheduler::command::Command;
use tidegate_scheduler::ids::Slot;
use tidegate_scheduler::message::StopCause;
use tidegate_scheduler::state::runs::{Attempt, Run};
use tidegate_scheduler::time::Millis;

/// The tolerance for rounding between the cluster's time and the wall clock.
const MARGIN: Millis = Millis::seconds(1);
/// The maximum number of times that an element may be stopped while nothing else changes. This allows for two bookings
/// whose windows are about to start.
const MAX_STOPS: u32 = 2;

#[derive(Default)]
pub(crate) struct BookingsAreCleared {
    overdue: OverdueDecisions,
    /// The number of times that each element was stopped since the bookings, or the demand of their holders, last
    /// changed.
    stops: BTreeMap<Slot, u32>,
}

/// Returns whether `attempt`, which is in the way of maintenance, must have received its notice for `window` by now.
fn is_notice_due(at: &AppliedEntry<'_>, window: &BookingWindow, attempt: &Attempt, run: &Run) -> bool {
    if window.from <= at.after.wall() {
        return true;
    }
    let left = measure_span(at.after.wall(), window.from);
    left < run.grace && attempt.placed.after(run.expected_time()) > at.after.now().after(left).after(MARGIN)
}

/// Returns whether an entry gives a new reason to stop an element for a booking.
fn is_disturbed(at: &AppliedEntry<'_>, bookings: &[NaiveBooking<'_>]) -> bool {
    let earlier = list_upcoming(at.before, at.before.wall(), &[]);
    let is_same = |(one, other): (&NaiveBooking<'_>, &NaiveBooking<'_>)| {
        (one.is_active, &one.windows, &one.parts) == (other.is_active, &other.windows, &other.parts)
    };
    is_clock_step(at)
        || earlier.len() != bookings.len()
        || !earlier.iter().zip(bookings).all(is_same)
        || at.commands.iter().any(|command| matches!(command, Command::Client { .. }))
        || list_starts(at).iter().any(|(run, _)| bookings.iter().any(|booking| booking.is_held_by(*run)))
}

impl BookingsAreCleared {
    fn list_wrong_stops(
        &mut self,
        at: &AppliedEntry<'_>,
        bookings: &[NaiveBooking<'_>],
        coverage: &mut Coverage,
    ) -> Vec<String> {
        let mut wrong = Vec::new();
        for stop in list_stops(at).into_iter().filter(|stop| stop.cause == StopCause::Booked) {
            let Attempt { slot, node, .. } = *stop.attempt;
            if let Some(booking) = bookings
                .iter()
                .filter(|booking| booking.parts.contains_key(&node))
                .min_by_key(|booking| booking.windows[0].from)
            {
                coverage.mark(if booking.is_maintenance() {
                    Mark::StoppedForMaintenance
                } else {
                    Mark::StoppedForBooking
                });
            }
            let stops = self.stops.entry(slot).or_default();
            *stops += 1;
            wrong.extend((*stops > MAX_STOPS).then(|| format!("{slot:?} is stopped in a cycle")));
        }
        wrong
    }
}

impl Checker for BookingsAreCleared {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let bookings = list_upcoming(at.before, at.after.wall(), at.commands);
        if !self.stops.is_empty() && is_disturbed(at, &bookings) {
            self.stops.clear();
        }
        let wrong = self.list_wrong_stops(at, &bookings, coverage).into_iter();
        problems.extend(
            wrong.map(|what| format!("stops for bookings are justified: entry {}: {what}", at.index)),
        );
        let mut owed = Vec::new();
        for booking in bookings.iter().filter(|booking| booking.is_maintenance()) {
            for (fence, attempt) in at.after.attempts().filter(|(_, attempt)| attempt.stopping.is_none()) {
                if booking.is_used_by(attempt.node, attempt.devices)
                    && let Some(run) = at.before.run(attempt.slot.run)
                    && booking.windows.iter().any(|window| is_notice_due(at, window, attempt, run))
                {
                    owed.push(format!("{fence} should have had its notice for {}", booking.booking.name));
                }
            }
        }
        problems.extend(self.overdue.find(at, owed).map(|what| format!("bookings are cleared: {what}")));
    }
}
