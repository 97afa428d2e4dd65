//! Decides which demands a pass can skip: those that neither fit, nor get a reservation, nor provide information that a
//! later stage needs.
//!
//! Many demands are checked at once, using the minimum that any of them requests. A skipped demand stays skipped,
//! because free capacity only shrinks during a pass, and reservations only grow.

use super::PoolPlacement;
use crate::command::QueueOrder;
use crate::demand::Demand;
use crate::ids::{NodeId, RunId};
use crate::index::{DemandBounds, DemandClass};
use crate::plan::pass::Plan;
use crate::plan::placement::reservation::{ReservationRequest, StartSearch};
use crate::plan::placement::timeline::{Reservation, ReservationKind};
use crate::policy::{Backfill, Topology};
use crate::resources::Resources;
use crate::time::Millis;

/// The maximum number of failed demands that a `TooLarge` cache holds.
const TOO_LARGE: usize = 16;

/// A cache of the latest results of `may_fit` and `may_reserve`, which decide most further calls.
#[derive(Default)]
pub(super) struct KnownFits {
    /// The last node that had enough capacity.
    host: Option<NodeId>,
    too_large: TooLarge,
    /// The demands for which the known ends of attempts free too little capacity.
    without_start: TooLarge,
}

/// The latest demands that have failed a test which all larger demands fail too.
#[derive(Default)]
struct TooLarge(Vec<Demand>);

impl TooLarge {
    fn covers(&self, demand: &Demand) -> bool {
        self.0.iter().any(|known| is_at_least(demand, known))
    }

    fn add(&mut self, demand: Demand) {
        self.0.retain(|known| !is_at_least(known, &demand));
        self.0.truncate(TOO_LARGE - 1);
        self.0.insert(0, demand);
    }
}

fn is_at_least(demand: &Demand, other: &Demand) -> bool {
    let part = |demand: &Demand| demand.need.on(&Resources::default());
    part(demand).fits(&part(other))
        && demand.time >= other.time
        && demand.lead >= other.lead
        && demand.members >= other.members
        && DemandClass::of(demand) == DemandClass::of(other)
}

impl PoolPlacement<'_, '_> {
    /// Returns `true` if the workspace's limit on running elements allows none of `demands` now.
    pub(super) fn is_beyond_limit(&self, demands: &DemandBounds) -> bool {
        // In fair order, the first run has the highest band, so no later run may use more of the limit that is reserved
        // for a gang.
        let is_like_first = demands.min.members == 1 && self.pool.settings.order != QueueOrder::Strict;
        let state = self.input.state;
        let limit = if is_like_first { self.limit.of(state, demands.first.run()) } else { self.limit.all() };
        demands.min.members > limit
    }

    /// Returns `true` if any of `demands` may change the plan.
    pub(super) fn may_matter(&mut self, demands: &DemandBounds, plan: &mut Plan) -> bool {
        let run = demands.first.run();
        let min = &demands.min;

        // Nothing is skipped within a booking, without backfill, or before the first run that does not fit.
        if self.holder_turn.is_some()
            || self.pool.settings.policy.backfill == Backfill::None
            || !self.unplaced.has_blocked
        {
            return true;
        }

        // A reservation within a booking does not bind its own run, which may be anywhere in the branch.
        let has_booked_run = self.timeline.reservations().iter().any(|other| {
            other.kind == ReservationKind::Booked
                && self.input.state.run(other.run).is_some_and(|run| is_at_least(&run.demand(), min))
        });
        if has_booked_run && self.holds_booking(run) {
            return true;
        }

        // Scaling needs to know the first single run that lacks a node.
        if min.members == 1 && self.unplaced.first_single.is_none() {
            return true;
        }

        self.may_fit(run, min) || self.may_keep_nodes(run, min) || self.may_reserve(demands, plan)
    }

    /// Returns the form of `demand` under which a result is cached for the runs of all lanes. Returns `None` if `run`
    /// is the holder of a booking, is bound by other reservations than most runs, or if the result depends on its user.
    fn generalize(&self, run: RunId, demand: &Demand) -> Option<Demand> {
        if self.input.state.separates_users(self.id) {
            return None;
        }

        // Most runs are bound by all reservations but the personal ones.
        let is_unusual = |other: &Reservation| {
            other.binds(self.input.state, run) == (other.kind == ReservationKind::Personal)
        };
        if self.timeline.reservations().iter().any(is_unusual) || self.holds_booking(run) {
            return None;
        }

        let lead = if self.timeline.bookings.is_empty() { Millis(0) } else { demand.lead };
        Some(Demand { lead, ..*demand })
    }

    /// Returns `true` if there is capacity for all members of `demand`, ignoring topology, without delaying a
    /// reservation.
    pub(super) fn may_fit(&mut self, run: RunId, demand: &Demand) -> bool {
        let shared = self.generalize(run, demand);
        if shared.is_some_and(|shared| self.known.too_large.covers(&shared)) {
            return false;
        }

        let key = self.load_openings(&self.find_eligibility(run, demand), demand);
        let Some(nodes) = self.nodes.pool(self.id) else { return false };
        let openings = &self.openings[&key];

        // The last node that had capacity often has some for this demand too.
        let has_capacity =
            |host| !openings.barred.contains(&host) && nodes.has_capacity_on(host, &demand.need);
        if demand.members == 1 && self.known.host.is_some_and(has_capacity) {
            return true;
        }

        // Count the members that fit on the nodes of which the run can use only a part.
        let limited: u64 = openings.list_limited_hosts(&demand.need).map(|(_, count)| u64::from(count)).sum();
        let missing = u64::from(demand.members).saturating_sub(limited);
        if missing == 0 {
            return true;
        }

        // Ask the index for the remaining members, and cache its answer.
        if let Some(host) = nodes.last_host(&demand.need, missing, &openings.barred) {
            self.known.host = Some(host);
            return true;
        }
        if let Some(shared) = shared {
            self.known.too_large.add(Demand { time: key.time, ..shared });
        }
        false
    }

    /// Returns `true` if a gang that must be in one domain may be scattered across domains, or may keep idle nodes
    /// while other nodes are being added or released.
    fn may_keep_nodes(&self, run: RunId, demand: &Demand) -> bool {
        if demand.topology != Topology::Required {
            return false;
        }
        let without = self.without_labels(run, demand);
        self.nodes.pool(self.id).is_some_and(|nodes| {
            (nodes.idle().len() > 0 && nodes.is_changing())
                || nodes.last_host(&demand.need, demand.members.into(), &without).is_some()
        })
    }

    /// Returns `true` if any of `demands` may get a reservation now. If one could get a reservation later, schedules
    /// another pass for that time.
    fn may_reserve(&mut self, demands: &DemandBounds, plan: &mut Plan) -> bool {
        if !self.timeline.takes_reservations(self.pool.settings.policy.backfill) {
            return false;
        }
        let run = demands.first.run();
        let demand = Demand { topology: Topology::Any, ..demands.min };
        let reserve_at = demands.queued.after(self.input.limits.patience);
        let is_overdue = self.is_overdue(reserve_at);

        // Until it is overdue, a run needs a known start. It has none if a smaller demand had none.
        let shared = self.generalize(run, &demand);
        if !is_overdue && shared.is_some_and(|shared| self.known.without_start.covers(&shared)) {
            plan.look_again_at(reserve_at);
            return false;
        }

        let scenario = self.holds_booking(run).then(|| self.to_scenario());
        let request = ReservationRequest {
            demand: &demand,
            who: self.find_eligibility(run, &demand),
            without: &self.without_labels(run, &demands.min),
            growth: Some(self.count_reservable_nodes()),
            scenario: scenario.as_ref(),
        };
        let search = StartSearch::new(&self.timeline, self.view(), request);
        if is_overdue {
            return search.has_enough_nodes();
        }
        if search.find_known().is_some() {
            return true;
        }

        // A run's duration matters only for fitting between reservations. Without any, the failure holds for every duration.
        if let Some(shared) = shared {
            let time = if self.timeline.reservations().is_empty() { Millis(0) } else { demand.time };
            self.known.without_start.add(Demand { time, ..shared });
        }
        plan.look_again_at(reserve_at);
        false
    }
}
