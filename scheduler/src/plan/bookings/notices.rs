//! Finds the attempts that occupy the resources of a booking, and stops them in time.

use super::PlannedBooking;
use crate::command::PlanCommand;
use crate::ids::{Fence, NodeId};
use crate::message::StopCause;
use crate::mutants::{self, Mutant};
use crate::plan::pass::{Plan, PlanInput};
use crate::state::State;
use crate::state::runs::Attempt;
use crate::time::Millis;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// How much the start of a window may differ between two passes, each of which converts it from the wall clock.
const CLOCK_JITTER: Millis = Millis::seconds(1);

pub(super) fn give_notice(input: &PlanInput<'_>, bookings: &[PlannedBooking], plan: &mut Plan) {
    let mut victims = BTreeSet::new();
    for booking in bookings.iter().filter(|_| !mutants::is(Mutant::KeepIntruders)) {
        for (fence, attempt) in
            booking.parts.keys().flat_map(|node| booking.list_intruders(input.state, *node))
        {
            let times =
                booking.periods.iter().filter_map(|period| booking.find_notice_time(input, period, attempt));
            match times.min() {
                Some(at) if at <= input.now => drop(victims.insert(fence)),
                Some(at) => plan.look_again_at(at),
                None => {}
            }
        }
    }
    if !victims.is_empty() {
        let victims = victims.into_iter().collect();
        plan.commands.push(PlanCommand::Displace { by: None, victims, cause: StopCause::Booked });
    }
}

impl PlannedBooking {
    /// Lists the attempts on `node` that use the booked part, are not stopping, and do not belong to the booking's
    /// holder.
    ///
    /// In addition to the attempts on booked GPUs, the list has as many others as are needed to free the part's CPUs
    /// and memory: first those that end before the next window anyway, and then the newest.
    pub(crate) fn list_intruders<'a>(&self, state: &'a State, node: NodeId) -> Vec<(Fence, &'a Attempt)> {
        let size = state.node(node).and_then(|node| Some(node.capacity(state.pool(node.pool)?)));
        let Some((size, part)) = size.zip(self.parts.get(&node)) else { return Vec::new() };
        let of_others = state.attempts_on(node).filter(|(_, attempt)| {
            attempt.stopping.is_none() && !state.is_booking_holder(attempt.slot.run, &self.stored.booking)
        });
        let (mut intruders, beside): (Vec<_>, Vec<_>) =
            of_others.partition(|(_, attempt)| part.overlaps(attempt.granted_devices()));
        let order = |fence, attempt: &Attempt| (attempt.stated_end() > self.periods[0].start, Reverse(fence));
        let beside: BTreeMap<_, _> =
            beside.into_iter().map(|(fence, attempt)| (order(fence, attempt), attempt)).collect();
        let mut left = size.minus(&part.resources).unwrap_or_default();
        for ((_, Reverse(fence)), attempt) in beside.into_iter().rev() {
            match left.minus(&attempt.resources) {
                Some(rest) => left = rest,
                None => intruders.push((fence, attempt)),
            }
        }
        intruders
    }

    /// Returns the time at which the intruding `attempt` must be requested to stop for `period`, or `None` if it is a
    /// borrower that may stay.
    fn find_notice_time(
        &self,
        input: &PlanInput<'_>,
        period: &Range<Millis>,
        attempt: &Attempt,
    ) -> Option<Millis> {
        let run = input.state.run(attempt.slot.run)?;
        if input.now < period.start {
            // A child that borrows its parent's place would restart there immediately if stopped early, so let it run
            // until the window starts.
            let may_finish = attempt.stated_end() <= period.start || attempt.loan.is_some();
            return Some(if may_finish { period.start } else { period.start.since(run.grace) });
        }
        let is_borrower = !self.stored.booking.is_maintenance()
            && (run.may_cross_bookings() || attempt.loan.is_some())
            && attempt.placed.after(CLOCK_JITTER) >= period.start;
        (!is_borrower).then_some(input.now)
    }

    /// Lists the attempts that are stopped for the next window, unless they end earlier than expected.
    pub(crate) fn list_displaced(&self, input: &PlanInput<'_>) -> Vec<Fence> {
        let period = &self.periods[0];
        let intruders = self.parts.keys().flat_map(|node| self.list_intruders(input.state, *node));
        let displaced = intruders.filter(|(_, attempt)| {
            let ends_in_time = input.now < period.start && attempt.stated_end() <= period.start;
            !ends_in_time && self.find_notice_time(input, period, attempt).is_some()
        });
        displaced.map(|(fence, _)| fence).collect()
    }
}
