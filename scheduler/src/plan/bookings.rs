//! Turns the bookings of a pool into periods on its timeline, and tells which runs they keep out.
//!
//! A booking outranks every run but its holder's. Before a window, other runs start on the booked resources only if they end
//! in time or may be stopped. During a window, what the holder leaves idle is lent to the runs that may be stopped.

mod assignment;
mod notices;

use super::pass::{Plan, PlanInput};
use super::placement::eligibility::Eligibility;
use crate::command::PlanCommand;
use crate::ids::{NodeId, PoolId};
use crate::mutants::{self, Mutant};
use crate::state::State;
use crate::state::bookings::{BookedPart, StoredBooking};
use crate::time::Millis;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// How many windows of a booking a pass looks at. A run that starts now meets the first before any other, so later ones
/// matter only to reservations.
const WINDOWS_PLANNED: usize = 4;

/// A booking that has windows to come, as one pass sees it.
#[derive(Clone, Debug)]
pub(crate) struct PlannedBooking {
    pub(crate) stored: Arc<StoredBooking>,
    /// The next windows in the cluster's time. There is at least one, and it may have begun.
    pub(crate) periods: Vec<Range<Millis>>,
    pub(crate) parts: BTreeMap<NodeId, BookedPart>,
    /// Whether a run of the holder waits for what is lent, so that nothing more is.
    pub(crate) is_recalled: bool,
    /// Whether the pass has chosen other GPUs than those in the state.
    is_reassigned: bool,
}

/// Lists the bookings of a pool that have windows to come, by the start of the next one.
pub(crate) fn list_planned(input: &PlanInput<'_>, pool: PoolId) -> Vec<PlannedBooking> {
    let plan_booking = |stored: &Arc<StoredBooking>| {
        let windows = stored.booking.list_windows_from(input.wall).iter().take(WINDOWS_PLANNED);
        let periods: Vec<_> = windows
            .map(|window| input.to_cluster_time(window.from)..input.to_cluster_time(window.until))
            .collect();
        let key = (periods.first()?.start, stored.booking.name.clone());
        let (stored, parts) = (Arc::clone(stored), input.state.list_booked_parts(stored));
        Some((key, PlannedBooking { stored, periods, parts, is_recalled: false, is_reassigned: false }))
    };
    let sorted: BTreeMap<_, _> = input.state.list_pool_bookings(pool).filter_map(plan_booking).collect();
    let mut bookings: Vec<PlannedBooking> = sorted.into_values().collect();
    assignment::assign_gpus(input, &mut bookings);
    bookings
}

/// Stores newly chosen GPUs, gives notice to the runs that must leave, and asks for a pass when a window begins or ends.
pub(super) fn enforce(input: &PlanInput<'_>, bookings: &[PlannedBooking], plan: &mut Plan) {
    for booking in bookings {
        if booking.is_reassigned {
            let StoredBooking { pool, revision, ref gpus, .. } = *booking.stored;
            let name = booking.stored.booking.name.clone();
            plan.commands.push(PlanCommand::AssignBooking { pool, name, revision, gpus: gpus.clone() });
        }
        let Range { start, end } = booking.periods[0];
        plan.look_again_at(if start > input.now { start } else { end });
    }
    notices::give_notice(input, bookings, plan);
}

impl PlannedBooking {
    pub(crate) fn is_active(&self, now: Millis) -> bool {
        self.periods[0].contains(&now)
    }

    /// Returns whether a run may not start on the booked resources at `start`.
    pub(crate) fn excludes(&self, state: &State, who: &Eligibility, start: Millis) -> bool {
        let booking = &self.stored.booking;
        let is_excluded_by = |period: &Range<Millis>| {
            if start < period.start {
                start.after(who.lead) > period.start && !mutants::is(Mutant::CrossBookings)
            } else if booking.is_maintenance() {
                start < period.end && !mutants::is(Mutant::IgnoreMaintenance)
            } else {
                start < period.end && (self.is_recalled || !who.may_cross)
            }
        };
        self.periods.iter().any(is_excluded_by) && !state.is_booking_holder(who.run, booking)
    }
}
