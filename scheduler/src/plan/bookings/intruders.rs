//! Finds the attempts that occupy the resources of a booking.

use super::PlannedBooking;
use crate::ids::{Fence, NodeId};
use crate::plan::pass::PlanInput;
use crate::state::State;
use crate::state::runs::Attempt;
use crate::state::runs::Run;
use crate::time::Millis;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How much the start of a window may differ between two passes, each of which converts it from the wall clock.
const CLOCK_JITTER: Millis = Millis::seconds(1);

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

        // Of the attempts beside the booked GPUs, the oldest that outlast the window's start stay as long as there is room.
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

    /// Returns the time at which an intruding attempt must be requested to stop for the window that begins at `start`.
    pub(crate) fn find_notice_time(start: Millis, attempt: &Attempt, run: &Run) -> Millis {
        // A child that borrows its parent's place would restart there immediately if stopped early, so let it run
        // until the window starts.
        let may_finish = attempt.stated_end() <= start || attempt.loan.is_some();
        if may_finish { start } else { start.since(run.grace) }
    }

    /// Returns whether an attempt has started as a borrower, in the window that begins at `start`.
    pub(crate) fn has_started_within(start: Millis, attempt: &Attempt) -> bool {
        attempt.placed.after(CLOCK_JITTER) >= start
    }

    /// Lists the attempts that are in the way of the next window, unless they end earlier than expected.
    pub(crate) fn list_displaced(&self, input: &PlanInput<'_>) -> Vec<Fence> {
        let period = &self.periods[0];
        let intruders = self.parts.keys().flat_map(|node| self.list_intruders(input.state, *node));
        let displaced = intruders.filter(|(_, attempt)| {
            let ends_in_time = input.now < period.start && attempt.stated_end() <= period.start;
            let is_borrower = !self.stored.booking.is_maintenance()
                && (attempt.loan.is_some()
                    || input.state.run(attempt.slot.run).is_some_and(Run::may_cross_bookings))
                && PlannedBooking::has_started_within(period.start, attempt);
            !ends_in_time && !is_borrower
        });
        displaced.map(|(fence, _)| fence).collect()
    }
}
