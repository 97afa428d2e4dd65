//! Keeps a person's own order at their limit.
//!
//! A run that waits for quota holds up no other person. Its user's later runs, however, could keep taking the quota as it
//! becomes free, so they start only if they do not delay it. Most users at a limit have no run that could start, so the
//! search for the waiting run's start is put off until one does.
//!
//! The run with the pool's first reservation waits for resources, and keeps its quota against everyone.

use super::PoolPlacement;
use crate::access::principal;
use crate::demand::Demand;
use crate::ids::RunId;
use crate::index::Lane;
use crate::plan::assertions::must_exist;
use crate::plan::pass::Plan;
use crate::plan::placement::constraints::QuotaPromise;
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::reservation::{PlannedStart, ReservationRequest, StartSearch};
use crate::plan::placement::timeline::{PoolInPass, ReservationKind};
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

/// The runs against which a waiting run's quota is kept.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PromiseScope {
    /// The later runs of its user.
    OwnRuns,
    /// All later runs, because it has the pool's first reservation.
    AllRuns,
}

impl<'q> PoolPlacement<'_, 'q> {
    /// Records a run that waits for quota, or for the reserved `start`.
    pub(super) fn note_waiting(&mut self, lane: &'q Lane, run: RunId, start: Option<PlannedStart>) {
        // A claim keeps its own quota, and a holder's run is met again in the walk over the whole queue.
        if self.holder_turn.is_some() || self.constraints().is_none() || self.input.state.claim(run).is_some()
        {
            return;
        }

        let reservations = self.timeline.reservations().iter();
        let is_first = reservations.filter(|other| other.kind == ReservationKind::Queue).count() == 1;
        match start {
            Some(start) if is_first => self.first_start = Some((run, start)),
            _ => {
                let order = self.own_orders.entry(lane.user()).or_default();
                if order.tries < MAX_TRIES {
                    order.untried.push((run, start));
                }
                order.tries += 1;
            }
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
        if constraints.count_allowed(run, min) == 0 {
            self.note_waiting(lane, run, None);
            self.unplaced.has_limited = true;
            return true;
        }

        // The quota that is left may be kept for an earlier run of the same user, or for the pool's first run.
        self.make_promises(lane, run, min);
        let own = self.own_orders.get(lane.user()).and_then(|order| order.promised);
        let has_promises = own.is_some() || self.first_promised.is_some();
        if !has_promises || self.has_unkept_quota(run, min) {
            return false;
        }

        plan.promised.extend([own, self.first_promised].into_iter().flatten());
        self.unplaced.has_limited = true;
        true
    }

    /// Returns whether the quota that is not kept allows `demand` on a new node, or beside the fractions of its accounts.
    fn has_unkept_quota(&self, run: RunId, demand: &Demand) -> bool {
        let who = Eligibility::new(run, demand);
        let scenario = self.to_scenario();
        if !self.constraints().is_some_and(|pool| pool.may_share_device(demand.need)) {
            return scenario.has_quota(&who, demand);
        }
        scenario.has_quota_on_new_nodes(&who, demand)
            || scenario.fit(who, demand, &self.view().list_ready_nodes()).is_ok()
    }

    /// Keeps the quota of the waiting runs that `run` could delay, if it may fit.
    fn make_promises(&mut self, lane: &'q Lane, run: RunId, min: &Demand) {
        let has_untried = self.own_orders.get(lane.user()).is_some_and(|order| !order.untried.is_empty());
        if !(has_untried || self.first_start.is_some()) || !self.may_fit(run, min) {
            return;
        }
        self.keep_waiting_quota(lane.user());
    }

    /// Keeps the quota of the waiting runs that the run `id` could delay by taking resources after the walk over the queue.
    pub(super) fn keep_quota_ahead_of(&mut self, id: RunId) {
        let state = self.input.state;
        let user = if state.tells_people_apart(self.id) { principal::user_of(state.owner(id)) } else { "" };
        self.keep_waiting_quota(user);
    }

    /// Keeps the quota of the pool's first run, and of a waiting run of `user`.
    fn keep_waiting_quota(&mut self, user: &str) {
        if let Some((first, start)) = self.first_start.take() {
            self.first_promised =
                self.promise_quota(first, Some(start), PromiseScope::AllRuns).then_some(first);
        }

        // Of the user's own runs, only the first for which quota can be kept gets a promise.
        let Some((user, mut order)) = self.own_orders.remove_entry(user) else { return };
        for (waiting, start) in std::mem::take(&mut order.untried) {
            if self.promise_quota(waiting, start, PromiseScope::OwnRuns) {
                order.promised.get_or_insert(waiting);
                break;
            }
        }
        if order.promised.is_some() {
            order.tries = MAX_TRIES;
        }
        self.own_orders.insert(user, order);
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
        let state = self.input.state;
        let who = Eligibility::new(run, demand);
        let nodes = self.view().list_ready_nodes();

        // A holder's run that fits in its empty booking waits for room there.
        if self.timeline.is_holder(state, run, self.input.now)
            && self.to_scenario().stop_all().fit(who.keep_to_bookings(state), demand, &nodes).is_ok()
        {
            return false;
        }

        let vacant = self.to_scenario().vacate();
        if vacant.fit(who, demand, &nodes).is_ok() {
            return false;
        }

        // Quota is to blame if it forbids the run on any node, or if the run fits without it.
        !vacant.has_quota(&who, demand) || vacant.ignore_quota().fit(who, demand, &nodes).is_ok()
    }

    /// Returns whether the pool has, or can get, nodes on which a run fits once the runs that can end have ended.
    fn can_ever_fit(&self, run: RunId, demand: &Demand) -> bool {
        let empty = self.to_scenario().outwait();
        let who = Eligibility::new(run, demand);
        if self.growth > 0 {
            return empty.has_quota(&who, demand);
        }
        empty.fit(who, demand, &self.view().list_ready_nodes()).is_ok()
    }

    /// Keeps the quota that the run `id` needs for its `reserved` start, or else for its earliest one. If that start is
    /// unknown and the run has waited too long, the quota is kept as it becomes free. Returns whether any is kept.
    fn promise_quota(&mut self, id: RunId, reserved: Option<PlannedStart>, scope: PromiseScope) -> bool {
        let input = self.input;
        let state = input.state;
        let Some(run) = must_exist(state.run(id)) else { return false };
        let demand = run.demand();
        let has_reservation = reserved.is_some();
        let start = reserved.or_else(|| self.find_start_with_quota(id, &demand));

        let promise = QuotaPromise::draft(state, self.to_scenario(), (id, run), start.as_ref());

        // Without a start, keep quota only for a run that is overdue, and that can start once other runs have ended.
        if start.is_none() {
            let subject = state.find_subject(id, self.pool);
            let obstacles = promise.ledger.list_obstacles(&subject, &promise.holdings, input.moment());
            let can_pass = |obstacle: &QuotaObstacle| matches!(obstacle.cause, QuotaCause::Limit(limit) if obstacle.needed <= limit);
            let is_overdue = run.queued.after(input.limits.patience) <= input.now;
            if !is_overdue || !obstacles.iter().all(can_pass) || !self.can_ever_fit(id, &demand) {
                return false;
            }
        }

        // The user's later runs must leave the places of the start too.
        if let Some(start) = &start
            && !has_reservation
        {
            let view = PoolInPass { input, id: self.id, pool: self.pool, nodes: self.nodes };
            self.timeline.reserve(view, &demand, start, ReservationKind::Personal, self.is_owners_round);
            self.openings.clear();
        }

        let Some(constraints) = must_exist(self.unplaced.constraints.as_mut()) else { return false };
        constraints.add_promise(QuotaPromise { is_first: scope == PromiseScope::AllRuns, ..promise });
        true
    }

    /// Returns the earliest known start at which the run `id` has both room and quota.
    fn find_start_with_quota(&self, id: RunId, demand: &Demand) -> Option<PlannedStart> {
        let scenario = self.to_scenario();
        let request = ReservationRequest {
            demand,
            who: Eligibility::new(id, demand),
            without: &self.without_labels(id, demand),
            growth: Some(self.growth),
            scenario: Some(&scenario),
        };
        StartSearch::new(&self.timeline, self.view(), request).find_start(false)
    }
}
