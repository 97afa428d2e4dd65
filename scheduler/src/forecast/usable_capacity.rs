//! Computes the capacity that one run may use on the nodes of its pool.
//!
//! The planner's timeline is queried, so that an explanation counts as free exactly what placement does.

use crate::demand::Demand;
use crate::ids::{NodeId, RunId};
use crate::index::Index;
use crate::packing::FreeCapacity;
use crate::plan::bookings::{self, PlannedBooking};
use crate::plan::{Eligibility, PlanInput, PoolInPass, PoolTimeline};
use crate::plan::{PoolConstraints, PoolScenario};
use crate::state::pools::Pool;
use crate::state::runs::Run;

/// The capacity of a pool that one run may use, ignoring the reservations of other runs.
pub(super) struct UsableCapacity<'a> {
    pub(super) view: PoolInPass<'a>,
    pub(super) who: Eligibility,
    pub(super) demand: Demand,
    pub(super) timeline: PoolTimeline,
}

/// Returns the total number of elements that fit on `hosts`.
pub(super) fn count_places(hosts: &[(NodeId, u32)]) -> u64 {
    hosts.iter().map(|(_, count)| u64::from(*count)).sum()
}

impl<'a> UsableCapacity<'a> {
    pub(super) fn new(
        input: &'a PlanInput<'a>,
        index: &'a Index,
        (id, run): (RunId, &Run),
        pool: &'a Pool,
    ) -> UsableCapacity<'a> {
        let timeline = PoolTimeline::new(bookings::list_planned(input, run.pool));
        let view = PoolInPass { input, id: run.pool, pool, nodes: index.nodes() };
        let demand = run.demand();
        UsableCapacity { view, who: Eligibility::new(id, &demand), demand, timeline }
    }

    /// Lists the pool's bookings that have current or future windows, ordered by the start of the next window.
    pub(super) fn list_bookings(&self) -> &[PlannedBooking] {
        &self.timeline.bookings
    }

    /// Returns the capacity that the run may use on `node` now, or `None` if the node is not ready or is booked as a
    /// whole.
    pub(super) fn find_free(&self, node: NodeId) -> Option<FreeCapacity> {
        self.timeline.find_opening(self.view, node, self.demand.time, &self.who)?.to_free()
    }

    /// Lists the nodes on which elements of the run fit now, each with the number of elements. The GPUs may be of
    /// several models.
    pub(super) fn list_hosts(&self) -> Vec<(NodeId, u32)> {
        let PoolInPass { input, id, nodes, .. } = self.view;
        let mut hosts = nodes.pool(id).map(|nodes| nodes.hosts(&self.demand.need)).unwrap_or_default();
        hosts.retain(|(node, _)| !input.silent.contains(node) && input.state.fulfils(*node, self.who.run));
        self.timeline.narrow_hosts(self.view, &self.who, &self.demand, &hosts)
    }

    /// Narrows `hosts` to the GPU model on which the most elements fit, if the run must use a single model.
    pub(super) fn keep_to_one_model(&self, hosts: &[(NodeId, u32)]) -> Vec<(NodeId, u32)> {
        let narrow = |who: Eligibility| self.timeline.narrow_hosts(self.view, &who, &self.demand, hosts);
        let alternatives = self.who.list_alternatives(self.view).into_iter();
        alternatives.map(narrow).max_by_key(|hosts| count_places(hosts)).unwrap_or_default()
    }

    /// Returns the pool as it will be once the attempts that are stopping have ended.
    pub(super) fn to_scenario<'s>(
        &'s self,
        constraints: Option<&'s PoolConstraints<'s>>,
    ) -> PoolScenario<'s> {
        PoolScenario::new(self.view, &self.timeline, self.view.input.silent, constraints).finish_stops()
    }
}
