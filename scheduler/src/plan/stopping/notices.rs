//! Stops the runs that are in the way of a booking, in time for its window.
//!
//! Maintenance stops all of them. A holder's runs recall resources like any other challenger once the window has begun, so
//! only the runs that take long to stop get their notice before it.

use super::victims::StopUnit;
use crate::command::{PlanCommand, Rearrangement, StopRule};
use crate::message::EVICTION_LEAD;
use crate::mutants::{self, Mutant};
use crate::plan::bookings::PlannedBooking;
use crate::plan::pass::{Plan, PlanInput};
use crate::time::Millis;
use std::collections::BTreeMap;

/// The longest time for which a holder may have to wait for a run to stop. A run with a longer grace period gets its
/// notice before the window, even if the holder has submitted nothing.
const MAX_RECALL_TIME: Millis = Millis::seconds(300);

/// Gives the notices that are due, and returns whether there were any.
pub(crate) fn give_notices(input: &PlanInput<'_>, bookings: &[PlannedBooking], plan: &mut Plan) -> bool {
    if mutants::is(Mutant::KeepIntruders) {
        return false;
    }
    let PlanInput { state, now, .. } = *input;

    // A unit that is in the way of several bookings is stopped for the first.
    let mut stops = BTreeMap::new();
    for booking in bookings {
        let mut intruders = booking.parts.keys().flat_map(|node| booking.list_intruders(state, *node));
        let mut units = StopUnit::group(state, &mut intruders);
        if booking.stored.booking.is_announced_end() {
            // The VM's agent evicts the other runs when the window begins, which leaves them enough time.
            units.retain(|unit| unit.run.grace > EVICTION_LEAD);
        }
        for period in &booking.periods {
            for unit in units.iter().filter(|unit| is_stopped_ahead(booking, period.start, unit, now)) {
                let due = PlannedBooking::find_notice_time(period.start, unit.first(), unit.run);
                if due > now {
                    plan.look_again_at(due);
                    continue;
                }
                let rule = StopRule::Booking(booking.stored.booking.name.clone());
                stops.entry(unit.first_fence()).or_insert_with(|| unit.plan_stop(rule));
            }
        }
    }
    if stops.is_empty() {
        return false;
    }

    let decision = Rearrangement { stops: stops.into_values().collect(), ..Rearrangement::default() };
    plan.commands.push(PlanCommand::Rearrange(Box::new(decision)));
    true
}

/// Returns whether `unit` is stopped for the window of `booking` that begins at `start`, whatever the holder has submitted.
fn is_stopped_ahead(booking: &PlannedBooking, start: Millis, unit: &StopUnit<'_>, now: Millis) -> bool {
    booking.stored.booking.is_maintenance()
        || (unit.run.grace > MAX_RECALL_TIME
            && now < start.after(MAX_RECALL_TIME)
            && !PlannedBooking::has_started_within(start, unit.first()))
}
