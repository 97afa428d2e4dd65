//! Checks that nothing starts during maintenance, and that a run starts on resources booked for others only if it is
//! expected to end before the next window, or has the right to cross it.

use crate::checkers::placement::steady_pool::list_starts;
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::bookings::{NaiveBooking, list_upcoming, measure_span};
use crate::naive::demand::ASSUMED_TIME;
use std::collections::BTreeSet;
use tidegate_scheduler::command::Place;
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::time::Millis;

#[derive(Default)]
pub(crate) struct BookingsAreRespected {
    checkpointed: BTreeSet<RunId>,
}

impl BookingsAreRespected {
    /// Returns the title and the description of the violation if a planned start violates a booking, and otherwise
    /// `None`.
    fn judge(
        &self,
        at: &AppliedEntry<'_>,
        bookings: &[NaiveBooking<'_>],
        (id, Place { node, devices }): (RunId, Place),
        coverage: &mut Coverage,
    ) -> Option<(&'static str, String)> {
        let run = at.before.run(id)?;
        let choice = at.before.settings(id).and_then(|settings| settings.crosses_bookings);
        let choice = if at.before.starts_once(id) { Some(false) } else { choice };
        let is_sheltered = bookings.iter().any(|booking| booking.shelters(id, node, devices));
        // A holder's run within its own booking may cross later bookings.
        let may_cross =
            is_sheltered || choice.unwrap_or(self.checkpointed.contains(&id) && !run.is_protected());
        let time = Some(run.expected_time()).filter(|time| *time != Millis::NEVER).unwrap_or(ASSUMED_TIME);
        for booking in
            bookings.iter().filter(|booking| booking.is_used_by(node, devices) && !booking.is_held_by(id))
        {
            let (name, left) =
                (&booking.booking.name, measure_span(at.after.wall(), booking.windows[0].from));
            if booking.is_active && booking.is_maintenance() {
                return Some(("maintenance is kept", format!("{id} starts on {node} during {name}")));
            }
            if time > left && !may_cross {
                return Some((
                    "bookings are respected",
                    format!("{id} takes {time} on {node}, which {name} needs in {left}"),
                ));
            }
            coverage.mark(match (booking.is_active, time > left) {
                (true, _) => Mark::BookingLent,
                (false, true) => Mark::BookingCrossed,
                (false, false) => Mark::StartedBeforeBooking,
            });
        }
        None
    }
}

impl Checker for BookingsAreRespected {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let bookings = list_upcoming(at.before, at.after.wall(), at.commands);
        for start in list_starts(at).into_iter().filter(|_| !bookings.is_empty()) {
            let wrong = self.judge(at, &bookings, start, coverage);
            problems.extend(wrong.map(|(title, what)| format!("{title}: entry {}: {what}", at.index)));
        }
        for event in &at.changes.events {
            if let What::Checkpointed { slot, .. } = event.what {
                self.checkpointed.insert(slot.run);
            }
        }
    }
}
