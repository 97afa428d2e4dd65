//! Checks whether a run would be better off without an obstacle, so that a stated reason is one whose removal helps.
//!
//! The obstacle is taken out of the pool, and the planner's own filter then counts the places that the run has.

use super::unavailable_nodes::list_unavailable_nodes;
use crate::forecast::blocker::Blocker;
use crate::forecast::fork::IndexedFork;
use crate::forecast::usable_capacity::UsableCapacity;
use crate::gpus::Gpus;
use crate::ids::{NodeId, RunId};
use crate::packing::free_capacity;
use crate::plan::{Eligibility, PoolTimeline, Window};
use crate::state::nodes::Node;

/// What the removal of a reason would do for a run, from the least to the most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Relief {
    /// The run would have no further place, or the reason only tells its history.
    None,
    /// The run would have further places, but would still wait for other runs.
    Partial,
    /// The run would start in its turn. That holds for the runs on the nodes, and for those ahead of it.
    InTurn,
    /// The run would start now, or cannot start at all with the obstacle.
    Decisive,
}

/// The obstacle that is taken out of a pool.
#[derive(Clone, Copy)]
enum RemovedObstacle<'a> {
    Nothing,
    /// These nodes take runs again.
    Outages(&'a [NodeId]),
    GpuOutages,
    Bookings,
    /// The run may use every machine.
    Requirements,
}

/// Whether the runs on the nodes are counted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NodeLoad {
    Present,
    Empty,
}

impl UsableCapacity<'_> {
    /// Returns whether the node `id` could take an element of the run if it were in service and empty.
    pub(super) fn could_use(&self, id: NodeId) -> bool {
        let who = self.who.with_blocked_gpus();
        let Some(node) = self.view.input.state.node(id) else { return false };
        self.count_places_on(id, node, &who, &PoolTimeline::default(), NodeLoad::Empty) > 0
    }

    fn count_places_on(
        &self,
        id: NodeId,
        node: &Node,
        who: &Eligibility,
        timeline: &PoolTimeline,
        load: NodeLoad,
    ) -> u32 {
        let input = self.view.input;
        if who.has_requirement && !input.state.fulfils(id, who.run) {
            return 0;
        }

        let window = match load {
            NodeLoad::Present => {
                Window::from_free(&free_capacity(&node.free, node.gpus), node.attempts.is_empty())
            }
            NodeLoad::Empty => {
                let size = node.capacity(self.view.pool);
                let gpus = Gpus::idle(size.gpu_milli as usize / 1000).unwrap_or_default();
                Window::from_free(&free_capacity(size, gpus), true)
            }
        };
        timeline.restrict(self.view, id, window, who, input.now).count_fitting(&self.demand.need)
    }

    /// Counts the elements of the run that fit in the pool without `obstacle`.
    fn count_places_without(&self, obstacle: RemovedObstacle<'_>, load: NodeLoad) -> u64 {
        let input = self.view.input;
        let unbooked = PoolTimeline::default();
        let mut timeline = &self.timeline;
        let mut who = self.who;
        let mut restored: &[NodeId] = &[];
        match obstacle {
            RemovedObstacle::Nothing => {}
            RemovedObstacle::Outages(nodes) => restored = nodes,
            RemovedObstacle::GpuOutages => who = who.with_blocked_gpus(),
            RemovedObstacle::Bookings => timeline = &unbooked,
            RemovedObstacle::Requirements => who.has_requirement = false,
        }

        let mut nodes = self.view.list_ready_nodes();
        nodes.retain(|node| !input.silent.contains(node));
        nodes.extend(restored);
        let nodes = nodes.into_iter().filter_map(|id| Some((id, input.state.node(id)?)));
        nodes.map(|(id, node)| u64::from(self.count_places_on(id, node, &who, timeline, load))).sum()
    }

    /// Rates the removal of `obstacle` for a run that has `ahead` others before it.
    fn rate_removal(&self, obstacle: RemovedObstacle<'_>, ahead: u64) -> Relief {
        let members = u64::from(self.demand.members);
        let at_best = self.count_places_without(RemovedObstacle::Nothing, NodeLoad::Empty);
        if self.count_places_without(obstacle, NodeLoad::Empty) <= at_best {
            // Maintenance closes a node whose GPU is broken, for example.
            return if at_best < members { Relief::Partial } else { Relief::None };
        }

        let places = self.count_places_without(obstacle, NodeLoad::Present);
        let starts_now = places / members > ahead
            && places > self.count_places_without(RemovedObstacle::Nothing, NodeLoad::Present);
        if starts_now || at_best < members { Relief::Decisive } else { Relief::Partial }
    }
}

/// Returns what the removal of `reason` would do for the run `id`.
fn rate_reason(present: &IndexedFork, id: RunId, reason: &Blocker) -> Option<Relief> {
    let input = present.fork.plan_input();
    let run = input.state.run(id)?;
    let pool = input.state.pool(run.pool)?;
    let rate = |obstacle: RemovedObstacle<'_>| {
        let capacity = UsableCapacity::new(&input, &present.index, (id, run), pool);
        capacity.rate_removal(obstacle, present.position(id).ahead)
    };
    let list_unavailable = || list_unavailable_nodes(present, run.pool);

    Some(match reason {
        Blocker::Silent { .. } => rate(RemovedObstacle::Outages(&list_unavailable().silent)),
        Blocker::NodesDrained { .. } => rate(RemovedObstacle::Outages(&list_unavailable().drained)),
        Blocker::Unfit { .. } => {
            let nodes = Vec::from_iter(list_unavailable().unfit.iter().map(|(node, ..)| *node));
            rate(RemovedObstacle::Outages(&nodes))
        }
        Blocker::GpuOutOfService { .. } => rate(RemovedObstacle::GpuOutages),
        Blocker::Booked { .. } => rate(RemovedObstacle::Bookings),
        Blocker::NamedMachines { leaves_none: false, .. } => rate(RemovedObstacle::Requirements),
        Blocker::Interrupted { .. } | Blocker::Yielded { .. } | Blocker::Moved { .. } => Relief::None,
        Blocker::OtherOffers { .. } | Blocker::PriceBound { .. } => Relief::Partial,
        Blocker::OwnBooking { period, .. } if period.starts_in_ms > 0 => Relief::None,
        Blocker::Capacity { .. } | Blocker::Queue { .. } | Blocker::Shortage { .. } => Relief::InTurn,
        // The other reasons are stated only if the planner or its solver has met them.
        _ => Relief::Decisive,
    })
}

/// Returns the one of the `reasons` of the run `id` whose removal would help it most. Of equally good ones it returns the
/// last, which is the most specific.
pub fn choose_main_reason<'a>(
    present: &IndexedFork,
    id: RunId,
    reasons: &'a [Blocker],
) -> Option<&'a Blocker> {
    reasons.iter().max_by_key(|reason| {
        // What the full nodes free goes to the runs ahead first.
        let is_capacity = matches!(reason, Blocker::Capacity { .. });
        (rate_reason(present, id, reason), !is_capacity)
    })
}
