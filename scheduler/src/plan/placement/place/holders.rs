//! Serves the holders of active bookings, before the rest of the queue.
//!
//! A holder's runs start on the booked resources without regard to quota, and backfill there as in any queue. If a run
//! does not fit only because of borrowers, nothing more is lent.

use super::{KnownFits, PoolPlacement};
use crate::demand::Demand;
use crate::ids::RunId;
use crate::plan::pass::{Plan, ReservedNodes};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::reservation::{ReservationRequest, StartSearch};
use crate::plan::placement::timeline::{PoolInPass, ReservationKind};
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
        let state = self.input.state;
        let taken_before = self.taken.len();
        for booking in 0..self.timeline.bookings.len() {
            let planned = &self.timeline.bookings[booking];
            if !planned.is_active(self.input.now) || self.taken.len() > taken_before {
                continue;
            }
            let stored = planned.stored.clone();
            // The walk over the whole queue meets the same runs again, and records them for the later stages.
            let unplaced = &self.unplaced;
            let claimants = self.started_claimants.clone();
            let singles = unplaced.singles;
            let apart = unplaced.apart;
            let first_single = unplaced.first_single;
            let is_personal = stored.booking.is_personal;
            let wall = self.input.wall;
            self.holder_turn =
                Some(HolderTurn { booking, is_personal, blocked_demands: 0, has_reservation: false });
            // A person who also holds another booking uses both in the turn of the personal one.
            let is_served = |run| {
                state.is_booking_holder(run, &stored.booking)
                    && (is_personal || !state.has_personal_booking(run, wall))
            };
            self.walk_queue(&is_served, plan);
            (self.holder_turn, self.started_claimants, self.known) = (None, claimants, KnownFits::default());
            (self.unplaced.singles, self.unplaced.apart, self.unplaced.first_single) =
                (singles, apart, first_single);
            self.unplaced.gangs.clear();
            self.openings.clear();
        }
        self.taken.len() > taken_before
    }

    /// Handles a holder's run that does not fit in its bookings. Returns whether the next equal run is to be checked too.
    pub(super) fn record_blocked_holder(
        &mut self,
        mut turn: HolderTurn,
        run: RunId,
        demand: &Demand,
        plan: &mut Plan,
    ) -> bool {
        let state = self.input.state;
        let backfill = self.pool.settings.policy.backfill;
        let who = Eligibility::new(run, demand);
        if self.timeline.bookings[turn.booking].exceeds_user_limit(state, &who, self.input.now) {
            // A user at the booking's limit must not hold up its other holders.
            return false;
        }
        let booking = &self.timeline.bookings[turn.booking];
        let mut cleared = self.to_scenario().finish_stops();
        let nodes = Vec::from_iter(booking.parts.keys().copied());
        nodes
            .iter()
            .flat_map(|node| booking.list_intruders(state, *node))
            .for_each(|(fence, attempt)| cleared.stop(fence, attempt));
        let is_recalled = cleared.fit(self.find_eligibility(run, demand), demand, &nodes).is_ok();
        self.timeline.bookings[turn.booking].is_recalled |= is_recalled;
        let is_claimed =
            state.claim(run).is_some() && state.run(run).is_some_and(|run| run.startable() <= demand.members);
        let may_reserve = !is_claimed && (!turn.has_reservation || backfill == Backfill::Conservative);
        let is_reserved = may_reserve
            && (self.has_reservation(run, ReservationKind::Booked)
                || self.reserve_in_booking(run, demand, plan));
        turn.has_reservation |= is_reserved;
        turn.blocked_demands += 1;
        if backfill == Backfill::None && !self.is_at_limit(run, demand) {
            turn.blocked_demands = MAX_BLOCKED_DEMANDS;
        }
        self.holder_turn = Some(turn);
        turn.may_go_on() && (is_claimed || (is_reserved && backfill == Backfill::Conservative))
    }

    /// Reserves the earliest start within the run's bookings. If the run can start sooner with other resources too, the
    /// booked part of that start is also reserved. It competes for the rest in the pool's queue.
    fn reserve_in_booking(&mut self, run: RunId, demand: &Demand, plan: &mut Plan) -> bool {
        let view = PoolInPass { input: self.input, id: self.id, pool: self.pool, nodes: self.nodes };
        let scenario = self.to_scenario();
        let without = &self.without_labels(run, demand);
        let is_overdue = self
            .input
            .state
            .run(run)
            .is_some_and(|run| self.is_overdue(run.queued.after(self.input.limits.patience)));
        let [within, anywhere] =
            [self.find_eligibility(run, demand), Eligibility::new(run, demand)].map(|who| {
                let request =
                    ReservationRequest { demand, who, without, growth: None, scenario: Some(&scenario) };
                StartSearch::new(&self.timeline, view, request).find_start(is_overdue)
            });
        // Collecting resources is futile if the attempts in the way are known to outlast the booking.
        let is_known = anywhere.as_ref().is_some_and(|start| start.at != Millis::NEVER);
        let within = within.filter(|start| !(is_known && start.is_out_of_reach()));
        let sooner = anywhere.filter(|start| within.as_ref().is_none_or(|within| start.at < within.at));
        for start in within.iter().chain(&sooner) {
            self.timeline.reserve(view, demand, start, ReservationKind::Booked, false);
        }
        if let Some(start) = &within {
            let nodes = start.nodes.iter().map(|(node, _)| *node).collect();
            plan.kept.push(ReservedNodes { pool: self.id, run, from: start.at, nodes });
        }
        within.is_some() || sooner.is_some()
    }
}
