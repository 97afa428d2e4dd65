//! Counts the booked GPUs that each user holds, for a booking that limits them.

use super::PlannedBooking;
use crate::access::principal;
use crate::command::Place;
use crate::ids::RunId;
use crate::plan::pass::PlanInput;
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::timeline::predict_end;
use crate::resources::Need;
use crate::state::State;
use crate::time::Millis;

/// Booked GPUs that a run holds or has claimed.
#[derive(Clone, Debug)]
pub(super) struct BookedHolding {
    run: RunId,
    gpu_milli: u64,
    until: Millis,
    is_claim: bool,
}

impl PlannedBooking {
    /// Counts the attempts and the claims of the state.
    pub(super) fn load_holdings(&mut self, input: &PlanInput<'_>) {
        let state = input.state;
        let nodes = Vec::from_iter(self.parts.keys().copied());
        for (_, attempt) in nodes.into_iter().flat_map(|node| state.attempts_on(node)) {
            let until = predict_end(attempt.stated_end(), input.now).max(input.now.after(Millis(1)));
            let place = Place { node: attempt.node, devices: attempt.devices };
            self.add_holding(state, attempt.slot.run, &[place], until, false);
        }
        for (run, claim) in state.claims() {
            self.add_holding(state, run, &claim.places, Millis::NEVER, true);
        }
    }

    /// Counts a start of this pass, which replaces the claim of its run.
    pub(crate) fn record_start(&mut self, state: &State, run: RunId, places: &[Place]) {
        if self.stored.booking.gpus_per_user.is_some() {
            for own in self.holdings.values_mut() {
                own.retain(|held| !held.is_claim || held.run != run);
            }
            self.add_holding(state, run, places, Millis::NEVER, false);
        }
    }

    fn add_holding(&mut self, state: &State, run: RunId, places: &[Place], until: Millis, is_claim: bool) {
        let each = match state.run(run).map(|run| run.need) {
            Some(Need::Part(part)) => part.gpu_milli.min(1000),
            _ => 1000,
        };
        let count = |place: &Place| {
            Some(self.parts.get(&place.node)?.devices.intersection(place.devices).count() as u64)
        };
        let gpu_milli = places.iter().filter_map(count).sum::<u64>() * u64::from(each);
        let own = self.holdings.entry(principal::user_of(state.owner(run)).to_owned()).or_default();
        own.push(BookedHolding { run, gpu_milli, until, is_claim });
    }

    /// Returns whether the run `who` would take its user beyond the limit, if it started on booked GPUs at `start`. A run
    /// that starts before a window counts if it lasts into that window.
    pub(crate) fn exceeds_user_limit(&self, state: &State, who: &Eligibility, start: Millis) -> bool {
        let Some(max) = self.stored.booking.gpus_per_user else { return false };
        if !state.is_booking_holder(who.run, &self.stored.booking) {
            return false;
        }
        let Some(run) = state.run(who.run) else { return false };

        // A holder's run is not stopped when the window begins, so it does not matter whether it may cross bookings.
        let end = start.after(if who.may_cross { run.assumed_time() } else { who.lead });
        let Some(period) = self.periods.iter().find(|period| start < period.end && period.start < end) else {
            return false;
        };

        let each = self.parts.values().map(|part| who.need.on(&part.resources).gpu_milli).max().unwrap_or(0);

        // A gang that starts again has given up its members.
        let is_replaced = |held: &BookedHolding| {
            held.run == who.run && (held.is_claim || (run.gang().is_some() && !who.is_started))
        };
        let own = self.holdings.get(principal::user_of(state.owner(who.run))).into_iter().flatten();
        let kept = own.filter(|held| held.until > start.max(period.start) && !is_replaced(held));

        let total = kept.map(|held| held.gpu_milli).sum::<u64>() + u64::from(each) * u64::from(who.members);
        each > 0 && total > u64::from(max) * 1000
    }
}
