//! Converts the bookings of a pool into periods on its timeline, and determines which runs they exclude.
//!
//! A booking outranks every run but its holder's. Before a window, other runs start on the booked resources only if
//! they end in time or may be stopped. During a window, resources that the holder leaves idle are lent to the runs that
//! may be stopped.

mod assignment;
mod intruders;
mod user_limit;

use super::pass::{Plan, PlanInput};
use super::placement::eligibility::Eligibility;
use crate::command::PlanCommand;
use crate::ids::{NodeId, PoolId};
use crate::message::StopCause;
use crate::mutants::{self, Mutant};
use crate::state::State;
use crate::state::bookings::{BookedPart, StoredBooking};
use crate::time::Millis;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The number of a booking's windows that a pass considers. A run that starts now reaches the first window before any
/// other, so later windows matter only to reservations.
const WINDOWS_PLANNED: usize = 4;

/// A booking that has current or future windows, in the form that one planning pass uses.
#[derive(Clone, Debug)]
pub(crate) struct PlannedBooking {
    pub(crate) stored: Arc<StoredBooking>,
    /// The next windows, in cluster time. There is at least one, and the first may have started already.
    pub(crate) periods: Vec<Range<Millis>>,
    pub(crate) parts: BTreeMap<NodeId, BookedPart>,
    /// Whether a run of the holder is waiting for resources that are lent out, in which case no more are lent.
    pub(crate) is_recalled: bool,
    /// Whether the pass has chosen other GPUs than those in the state.
    is_reassigned: bool,
    /// What each user holds, if the booking limits that.
    holdings: BTreeMap<String, Vec<user_limit::BookedHolding>>,
}

/// Lists the bookings of `pool` that have current or future windows, ordered by the start of the next window.
pub(crate) fn list_planned(input: &PlanInput<'_>, pool: PoolId) -> Vec<PlannedBooking> {
    let mut sorted = BTreeMap::new();
    for stored in input.state.list_pool_bookings(pool) {
        if let Some(booking) = PlannedBooking::new(input, stored) {
            sorted.insert((booking.periods[0].start, &stored.booking.name), booking);
        }
    }
    let mut bookings = Vec::from_iter(sorted.into_values());

    assignment::assign_gpus(input, &mut bookings);
    for booking in bookings.iter_mut().filter(|booking| booking.stored.booking.gpus_per_user.is_some()) {
        booking.load_holdings(input);
    }
    bookings
}

/// Adds commands to `plan` that store newly chosen GPUs, and schedules a pass for when a window starts or ends.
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
}

/// Returns whether a borrower of `parts` is stopping for the booking. A gang may be stopping for another booking, whose holder
/// has claimed a part of this one as a borrower, and a claim ends only by a takeover.
fn has_recall(state: &State, stored: &StoredBooking, parts: &BTreeMap<NodeId, BookedPart>) -> bool {
    let has_stop = parts.iter().any(|(node, part)| {
        let mut attempts = state.attempts_on(*node);
        attempts
            .any(|(_, attempt)| attempt.stopping == Some(StopCause::Booked) && part.overlaps(attempt.devices))
    });
    let of_borrowers = state.claims().filter(|(run, _)| !state.is_booking_holder(*run, &stored.booking));
    let mut claimed = of_borrowers.flat_map(|(_, claim)| &claim.places);
    has_stop && !claimed.any(|place| parts.get(&place.node).is_some_and(|part| part.overlaps(place.devices)))
}

impl PlannedBooking {
    /// Converts `stored` for a pass. Returns `None` if its last window has ended.
    fn new(input: &PlanInput<'_>, stored: &Arc<StoredBooking>) -> Option<PlannedBooking> {
        let windows = stored.booking.list_windows_from(input.wall).iter().take(WINDOWS_PLANNED);
        let periods = Vec::from_iter(
            windows.map(|window| input.to_cluster_time(window.from)..input.to_cluster_time(window.until)),
        );
        let is_active = periods.first()?.contains(&input.now);

        let parts = input.state.list_booked_parts(stored);
        let is_recalled = is_active && has_recall(input.state, stored, &parts);

        Some(PlannedBooking {
            stored: Arc::clone(stored),
            periods,
            parts,
            is_recalled,
            is_reassigned: false,
            holdings: BTreeMap::new(),
        })
    }
    pub(crate) fn is_active(&self, at: Millis) -> bool {
        self.periods.iter().any(|period| period.contains(&at))
    }

    /// Returns `true` if the booking forbids the run `who` to start on the booked resources at `start`.
    pub(crate) fn excludes(&self, state: &State, who: &Eligibility, start: Millis) -> bool {
        let is_in_the_way = self.periods.iter().any(|period| self.is_in_the_way(period, who, start));
        (is_in_the_way && !state.is_booking_holder(who.run, &self.stored.booking))
            || self.exceeds_user_limit(state, who, start)
    }

    /// Returns whether the window `period` keeps the run `who` from starting at `start`, unless it is a holder.
    fn is_in_the_way(&self, period: &Range<Millis>, who: &Eligibility, start: Millis) -> bool {
        // Before the window, the run must start far enough ahead.
        if start < period.start {
            if mutants::is(Mutant::CrossBookings) {
                return false;
            }
            return start.after(who.lead) > period.start;
        }

        // During the window, only a run that may be stopped can borrow, and only from a holder that is not waiting.
        let is_maintenance = self.stored.booking.is_maintenance();
        if mutants::is(Mutant::IgnoreMaintenance) && is_maintenance {
            return false;
        }
        start < period.end && (is_maintenance || self.is_recalled || !who.may_cross)
    }
}
