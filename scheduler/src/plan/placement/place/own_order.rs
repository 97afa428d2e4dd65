//! Keeps a person's own order at their limit.
//!
//! A run that waits for quota holds up no other person. Its user's later runs, however, could keep taking the quota as it
//! becomes free, so they start only if they do not delay it. Most users at a limit have no run that could start, so the
//! search for the waiting run's start is put off until one does.
//!
//! The run with the pool's first reservation waits for resources, and keeps its quota against everyone.

use super::PoolPlacement;
use crate::command::Place;
use crate::demand::Demand;
use crate::ids::RunId;
use crate::index::Lane;
use crate::plan::pass::Plan;
use crate::plan::placement::constraints::QuotaPromise;
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::reservation::{PlannedStart, ReservationRequest, StartSearch};
use crate::plan::placement::timeline::{PoolInPass, ReservationKind};
use crate::plan::scenario::FutureScenario;
use crate::state::run_quota::{QuotaCause, QuotaObstacle};

/// The maximum number of one user's runs for which a pass tries to keep quota.
const MAX_TRIES: usize = 4;

/// The waiting runs of one user that the walk has passed.
#[derive(Default)]
pub(super) struct OwnOrder {
    /// The runs that have not been tried yet, each with its start if it has a reservation in the pool's queue.
    untried: Vec<(RunId, Option<PlannedStart>)>,
    tries: usize,
    /// The run for which quota is kept.
    promised: Option<RunId>,
}

impl<'q> PoolPlacement<'_, 'q> {
    /// Records a run that waits for quota, or for the reserved `start`.
    pub(super) fn note_waiting(&mut self, lane: &'q Lane, run: RunId, start: Option<PlannedStart>) {
        if self.holder_turn.is_none() && self.constraints().is_some() && self.input.state.claim(run).is_none()
        {
            let reservations = self.timeline.reservations().iter();
            if reservations.filter(|other| other.kind == ReservationKind::Queue).count() == 1
                && start.is_some()
            {
                self.first_start = start.map(|start| (run, start));
                return;
            }
            let order = self.own_orders.entry(lane.user()).or_default();
            order.untried.extend((order.tries < MAX_TRIES).then_some((run, start)));
            order.tries += 1;
        }
    }

    /// Returns whether quota forbids all runs in the lane of `run` that demand at least `min`, and records that for the
    /// later stages.
    pub(super) fn is_beyond_quota(
        &mut self,
        lane: &'q Lane,
        run: RunId,
        min: &Demand,
        plan: &mut Plan,
    ) -> bool {
        let Some(constraints) = self.constraints() else { return false };
        let mut is_beyond = constraints.count_allowed(run, min) == 0;
        if is_beyond {
            self.note_waiting(lane, run, None);
        } else {
            self.make_promises(lane, run, min);
            let own = self.own_orders.get(lane.user()).and_then(|order| order.promised);
            if own.or(self.first_promised).is_some() {
                is_beyond = !self.to_scenario().has_quota(&Eligibility::new(run, min), min);
                plan.promised.extend(own.into_iter().chain(self.first_promised).filter(|_| is_beyond));
            }
        }
        self.unplaced.has_limited |= is_beyond;
        is_beyond
    }

    /// Keeps the quota of the waiting runs that `run` could delay, if it may fit.
    fn make_promises(&mut self, lane: &'q Lane, run: RunId, min: &Demand) {
        let has_untried = self.own_orders.get(lane.user()).is_some_and(|order| !order.untried.is_empty());
        if !(has_untried || self.first_start.is_some()) || !self.may_fit(run, min) {
            return;
        }
        if let Some((first, start)) = self.first_start.take() {
            self.first_promised = self.promise_quota(first, Some(start), true).map(|()| first);
        }
        if let Some(mut order) = self.own_orders.remove(lane.user()) {
            let found = order
                .untried
                .drain(..)
                .find_map(|(first, start)| self.promise_quota(first, start, false).map(|()| first));
            order.promised = order.promised.or(found);
            if order.promised.is_some() {
                order.tries = MAX_TRIES;
            }
            self.own_orders.insert(lane.user(), order);
        }
    }

    /// Returns whether a run that did not fit waits for a quota that depends on its places, and records that.
    pub(super) fn is_blocked_by_quota(&mut self, lane: &'q Lane, run: RunId, demand: &Demand) -> bool {
        let is_limited = self.constraints().is_some_and(|pool| pool.is_intricate(demand.need))
            && self.is_at_limit(run, demand);
        if is_limited {
            self.unplaced.has_limited = true;
            self.note_waiting(lane, run, None);
        }
        is_limited
    }

    /// Returns whether quota alone would keep a run waiting, even if all nodes were empty.
    pub(super) fn is_at_limit(&self, run: RunId, demand: &Demand) -> bool {
        let who = Eligibility::new(run, demand);
        let nodes = self.view().list_ready_nodes();
        let fits_booking = self.timeline.is_holder(self.input.state, run, self.input.now)
            && self
                .to_scenario()
                .stop_all()
                .fit(who.keep_to_bookings(self.input.state), demand, &nodes)
                .is_ok();
        let mut vacant = self.to_scenario().vacate();
        if fits_booking || vacant.fit(who, demand, &nodes).is_ok() {
            return false;
        }
        let has_quota = vacant.has_quota(&who, demand);
        vacant.quota = Default::default();
        !has_quota || vacant.fit(who, demand, &nodes).is_ok()
    }

    /// Returns whether the pool has, or can get, nodes on which a run fits once they are empty.
    fn can_ever_fit(&self, run: RunId, demand: &Demand) -> bool {
        let empty = self.to_scenario().stop_all().vacate();
        self.growth > 0
            || empty.fit(Eligibility::new(run, demand), demand, &self.view().list_ready_nodes()).is_ok()
    }

    /// Keeps the quota that the run `id` needs for its earliest start. If that start is unknown and the run has waited
    /// too long, the quota is kept as it becomes free.
    fn promise_quota(&mut self, id: RunId, reserved: Option<PlannedStart>, is_first: bool) -> Option<()> {
        let input = self.input;
        let pool = self.pool;
        let state = self.input.state;
        let run = state.run(id)?;
        let view = PoolInPass { input, id: self.id, pool, nodes: self.nodes };
        let demand = run.demand();
        let scenario = self.to_scenario();
        let has_reservation = reserved.is_some();
        let start = reserved.or_else(|| {
            let who = Eligibility::new(id, &demand);
            let without = &self.without_labels(id, &demand);
            let request = ReservationRequest {
                demand: &demand,
                who,
                without,
                growth: Some(self.growth),
                scenario: Some(&scenario),
            };
            StartSearch::new(&self.timeline, view, request).find_start(false)
        });
        let holdings = match start.as_ref().filter(|start| !start.places.is_empty()) {
            Some(start) => state.list_holdings_at(id, pool, run.need, &start.places),
            None => vec![state.find_holding(id, pool, run.need, demand.members, None)],
        };
        let from = start.as_ref().map_or(input.now, |start| start.at);
        let mut future = FutureScenario::new(scenario);
        future.advance_to(from);
        let ledger = future.scenario.quota;
        let obstacles = ledger.list_obstacles(&state.find_subject(id, pool), &holdings, input.moment());
        let can_pass = |obstacle: &QuotaObstacle| matches!(obstacle.cause, QuotaCause::Limit(limit) if obstacle.needed <= limit);
        let is_overdue = run.queued.after(input.limits.patience) <= input.now;
        if start.is_none()
            && !(is_overdue && obstacles.iter().all(can_pass) && self.can_ever_fit(id, &demand))
        {
            return None;
        }
        // A start within the run's own booking needs no quota.
        let is_booked = start.as_ref().is_some_and(|start| {
            let is_own = |place: &Place| {
                place.devices.is_subset(self.timeline.find_own_gpus(state, place.node, id, from))
            };
            self.timeline.is_holder(state, id, from) && start.places.iter().all(is_own)
        });
        if let Some(start) = start.filter(|_| !has_reservation) {
            self.timeline.reserve(view, &demand, &start, ReservationKind::Personal, self.is_owners_round);
            self.openings.clear();
        }
        let holdings = if is_booked { Vec::new() } else { holdings };
        self.unplaced.constraints.as_mut()?.add_promise(QuotaPromise {
            run: id,
            holdings,
            from,
            ledger,
            is_first,
        });
        Some(())
    }
}
