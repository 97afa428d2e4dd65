//! Decides which demands a pass need not look at: those that neither fit, nor get a reservation, nor tell a later stage
//! anything.
//!
//! Many demands are judged at once by the least that any of them asks for. What is skipped stays skipped, because free
//! capacity only shrinks during a pass, and reservations only grow.

use super::PoolPlacement;
use crate::command::QueueOrder;
use crate::demand::Demand;
use crate::ids::{NodeId, RunId};
use crate::index::{DemandBounds, DemandClass};
use crate::plan::pass::Plan;
use crate::plan::placement::reservation::ReservationRequest;
use crate::plan::stopping::preempt;
use crate::policy::Topology;
use crate::resources::Resources;
use crate::time::Millis;

/// How many demands that did not fit are remembered.
const TOO_LARGE: usize = 16;

/// Caches the latest results of `may_fit`, which settle most further calls.
#[derive(Default)]
pub(super) struct KnownFits {
    /// A node that had room.
    host: Option<NodeId>,
    too_large: Vec<Demand>,
}

fn is_at_least(demand: &Demand, other: &Demand) -> bool {
    let part = |demand: &Demand| demand.need.on(&Resources::default());
    part(demand).fits(&part(other))
        && demand.time >= other.time
        && demand.members >= other.members
        && DemandClass::of(demand) == DemandClass::of(other)
}

impl PoolPlacement<'_, '_> {
    /// Whether the workspace may run none of these demands now.
    pub(super) fn is_beyond_limit(&self, demands: &DemandBounds) -> bool {
        // In fair order no run has a higher band than the first, and so none may use more of what is kept for a gang.
        let is_like_first = demands.min.members == 1 && self.pool.settings.order == QueueOrder::Fair;
        let state = self.input.state;
        let limit = if is_like_first { self.limit.of(state, demands.first.run()) } else { self.limit.all() };
        demands.min.members > limit
    }

    /// Whether any of these demands may change the plan.
    pub(super) fn may_matter(&mut self, demands: &DemandBounds, plan: &mut Plan) -> bool {
        let run = demands.first.run();
        let min = &demands.min;
        self.unplaced.blocked.len() < preempt::candidates(self.pool)
            || (min.members == 1 && self.unplaced.first_single.is_none())
            || self.may_fit(run, min)
            || self.may_keep_nodes(run, min)
            || self.may_reserve(demands, plan)
    }

    /// Whether there is room for all members, near each other or not, without a delay for a reservation.
    fn may_fit(&mut self, run: RunId, demand: &Demand) -> bool {
        if self.known.too_large.iter().any(|known| is_at_least(demand, known)) {
            return false;
        }
        let key = self.bar_nodes(run, demand);
        let Some(nodes) = self.nodes.pool(self.id) else { return false };
        let barred = &self.barred[&key];
        let has_capacity = |host| !barred.contains(&host) && nodes.has_capacity_on(host, &demand.need);
        if demand.members == 1 && self.known.host.is_some_and(has_capacity) {
            return true;
        }
        let host = nodes.last_host(&demand.need, demand.members.into(), barred);
        self.known.host = host.or(self.known.host);
        if host.is_none() {
            let demand = Demand { time: key.0, ..*demand };
            self.known.too_large.retain(|known| !is_at_least(known, &demand));
            self.known.too_large.truncate(TOO_LARGE - 1);
            self.known.too_large.insert(0, demand);
        }
        host.is_some()
    }

    /// Whether a gang that must be in one domain may be scattered, or keep idle nodes while others come or leave.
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

    /// Whether any of these demands may get a reservation. If one does so later, the plan is told when.
    fn may_reserve(&self, demands: &DemandBounds, plan: &mut Plan) -> bool {
        if !self.reservations.are_open() {
            return false;
        }
        let reserve_at = demands.queued.after(self.input.limits.patience);
        let request = ReservationRequest {
            demand: &Demand { topology: Topology::Any, ..demands.min },
            without: &self.without_labels(demands.first.run(), &demands.min),
            growth: Some(self.growth),
            reserve_at,
        };
        let nodes = self.nodes.pool_or_empty(self.id);
        let earliest = self.reservations.not_before(self.input, self.pool, &nodes, &request);
        if earliest == Some(Millis::NEVER) && reserve_at > self.input.now {
            plan.look_again_at(reserve_at);
            return false;
        }
        earliest.is_some()
    }
}
