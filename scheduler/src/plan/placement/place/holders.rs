//! Serves the holders of active bookings, before the rest of the queue.
//!
//! A holder's runs start on the booked resources without regard to quota, and backfill there as in any queue. If a run
//! does not fit only because of borrowers, nothing more is lent.

use super::{KnownFits, PoolPlacement};
use crate::demand::Demand;
use crate::ids::RunId;
use crate::plan::assertions::must_exist;
use crate::plan::bookings::PlannedBooking;
use crate::plan::pass::{Plan, ReservedNodes};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::reservation::{ReservationRequest, StartSearch};
use crate::plan::placement::timeline::{PoolInPass, ReservationKind};
use crate::plan::placement::unplaced::Unplaced;
use crate::policy::Backfill;
use crate::time::Millis;

/// The maximum number of one holder's demands that may fail to fit before the rest are left to the queue.
const MAX_BLOCKED_DEMANDS: usize = 64;

/// The state of the turn in which only the runs of one booking's holder are served.
#[derive(Clone, Copy)]
pub(super) struct HolderTurn {
    /// The index of the booking in the timeline's `bookings`.
    booking: usize,
    /// Whether the booking is personal, so that quota applies.
    pub(super) is_personal: bool,
    blocked_demands: usize,
    has_reservation: bool,
}

impl HolderTurn {
    pub(super) fn may_go_on(&self) -> bool {
        self.blocked_demands < MAX_BLOCKED_DEMANDS
    }
}

impl PoolPlacement<'_, '_> {
    /// Serves the holder of each active booking in turn, until one starts a run. Returns whether any run has started.
    pub(super) fn serve_holders(&mut self, plan: &mut Plan) -> bool {
        let taken_before = self.taken.len();
        for booking in 0..self.timeline.bookings.len() {
            if self.timeline.bookings[booking].is_active(self.input.now) {
                self.serve_holder(booking, plan);
            }
            if self.taken.len() > taken_before {
                return true;
            }
        }
        false
    }

    /// Walks the queue for the holder of the booking at the position `booking`.
    fn serve_holder(&mut self, booking: usize, plan: &mut Plan) {
        let state = self.input.state;
        let wall = self.input.wall;
        let stored = self.timeline.bookings[booking].stored.clone();
        let is_personal = stored.booking.is_personal;
        let Unplaced { singles, apart, first_single, .. } = self.unplaced;
        let started_claimants = self.started_claimants.clone();

        // A person who also holds another booking uses both in the turn of the personal one.
        let is_served = |run| {
            state.is_booking_holder(run, &stored.booking)
                && (is_personal || !state.has_personal_booking(run, wall))
        };
        self.holder_turn =
            Some(HolderTurn { booking, is_personal, blocked_demands: 0, has_reservation: false });
        self.walk_queue(&is_served, plan);
        self.holder_turn = None;

        // The walk over the whole queue meets the same runs again, so forget what this one has recorded about them.
        self.started_claimants = started_claimants;
        self.unplaced.singles = singles;
        self.unplaced.apart = apart;
        self.unplaced.first_single = first_single;
        self.unplaced.gangs.clear();

        // What was cached holds only within the booking.
        self.known = KnownFits::default();
        self.openings.clear();
    }

    /// Handles a holder's run that does not fit in its bookings. Returns whether the next equal run may get a reservation.
    pub(super) fn record_blocked_holder(
        &mut self,
        mut turn: HolderTurn,
        run: RunId,
        demand: &Demand,
        plan: &mut Plan,
    ) -> bool {
        let state = self.input.state;
        let backfill = self.pool.settings.policy.backfill;

        // A user at the booking's limit must not hold up its other holders.
        let who = Eligibility::new(run, demand);
        if self.timeline.bookings[turn.booking].exceeds_user_limit(state, &who, self.input.now) {
            return false;
        }

        // Lend no more of the booking while borrowers are in the run's way.
        if self.fits_without_intruders(&self.timeline.bookings[turn.booking], run, demand) {
            self.timeline.bookings[turn.booking].is_recalled = true;
        }

        // The first run that no claim provides for gets a reservation. With conservative backfill, each such run does.
        let is_claimed =
            state.claim(run).is_some() && state.run(run).is_some_and(|run| run.startable() <= demand.members);
        let mut is_reserved = false;
        if !is_claimed && (!turn.has_reservation || backfill == Backfill::Conservative) {
            is_reserved = self.has_reservation(run, ReservationKind::Booked)
                || self.reserve_in_booking(run, demand, plan);
        }
        turn.has_reservation |= is_reserved;

        // Without backfill, the turn ends at the first run that lacks room and not merely quota.
        turn.blocked_demands += 1;
        if backfill == Backfill::None && !self.is_at_limit(run, demand) {
            turn.blocked_demands = MAX_BLOCKED_DEMANDS;
        }
        self.holder_turn = Some(turn);

        turn.may_go_on() && (is_claimed || (is_reserved && backfill == Backfill::Conservative))
    }

    /// Returns whether `run` would fit within its bookings once the stopping attempts and the borrowers of `booking` are gone.
    fn fits_without_intruders(&self, booking: &PlannedBooking, run: RunId, demand: &Demand) -> bool {
        let nodes = Vec::from_iter(booking.parts.keys().copied());
        let mut cleared = self.to_scenario().finish_stops();
        for node in &nodes {
            cleared.stop_members(&booking.list_intruders(self.input.state, *node));
        }
        cleared.fit(self.find_eligibility(run, demand), demand, &nodes).is_ok()
    }

    /// Reserves the earliest start within the run's bookings. If the run can start sooner with other resources too, the
    /// booked part of that start is also reserved. It competes for the rest in the pool's queue.
    fn reserve_in_booking(&mut self, run: RunId, demand: &Demand, plan: &mut Plan) -> bool {
        let view = PoolInPass { input: self.input, id: self.id, pool: self.pool, nodes: self.nodes };
        let Some(waiting) = must_exist(self.input.state.run(run)) else { return false };

        // A later run that collected resources would take them before the first gets its turn in the pool's queue.
        let is_first = self.holder_turn.is_some_and(|turn| !turn.has_reservation);
        let is_overdue = is_first && self.is_overdue(waiting.queued.after(self.input.limits.patience));

        let scenario = self.to_scenario();
        let without = &self.without_labels(run, demand);
        let find_start = |who| {
            let request =
                ReservationRequest { demand, who, without, growth: None, scenario: Some(&scenario) };
            StartSearch::new(&self.timeline, view, request).find_start(is_overdue)
        };
        let within = find_start(self.find_eligibility(run, demand));
        let anywhere = find_start(Eligibility::new(run, demand));

        // Collecting resources is futile if the attempts in the way are known to outlast the booking.
        let has_known_start = anywhere.as_ref().is_some_and(|start| start.at != Millis::NEVER);
        let within = within.filter(|start| !(has_known_start && start.is_out_of_reach()));
        let sooner = anywhere.filter(|start| within.as_ref().is_none_or(|within| start.at < within.at));

        if let Some(start) = &within {
            self.timeline.reserve(view, demand, start, ReservationKind::Booked, false);
            plan.kept.push(ReservedNodes { pool: self.id, run, from: start.at, nodes: start.list_nodes() });
        }
        if let Some(start) = &sooner {
            self.timeline.reserve(view, demand, start, ReservationKind::Booked, false);
        }
        within.is_some() || sooner.is_some()
    }
}
