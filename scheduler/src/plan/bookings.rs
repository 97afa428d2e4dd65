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
    let plan_booking = |stored: &Arc<StoredBooking>| {
        let windows = stored.booking.list_windows_from(input.wall).iter().take(WINDOWS_PLANNED);
        let periods: Vec<_> = windows
            .map(|window| input.to_cluster_time(window.from)..input.to_cluster_time(window.until))
            .collect();
        let key = (periods.first()?.start, stored.booking.name.clone());
        let parts = input.state.list_booked_parts(stored);
        let stored = Arc::clone(stored);
        let is_recalled = periods[0].contains(&input.now)
            && parts.iter().any(|(node, part)| {
                input.state.attempts_on(*node).any(|(_, attempt)| {
                    attempt.stopping == Some(StopCause::Booked) && part.overlaps(attempt.devices)
                })
            });
        Some((
            key,
            PlannedBooking {
                stored,
                periods,
                parts,
                is_recalled,
                is_reassigned: false,
                holdings: BTreeMap::new(),
            },
        ))
    };
    let sorted: BTreeMap<_, _> = input.state.list_pool_bookings(pool).filter_map(plan_booking).collect();
    let mut bookings: Vec<PlannedBooking> = sorted.into_values().collect();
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

impl PlannedBooking {
    pub(crate) fn is_active(&self, at: Millis) -> bool {
        self.periods.iter().any(|period| period.contains(&at))
    }

    /// Returns `true` if the booking forbids the run `who` to start on the booked resources at `start`.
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
        (self.periods.iter().any(is_excluded_by) && !state.is_booking_holder(who.run, booking))
            || self.exceeds_user_limit(state, who, start)
    }
}
