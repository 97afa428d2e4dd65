//! Finds the waiting runs for which others may yield or move, and searches for their victims.

use super::victim_search::{VictimChoice, VictimLimit, VictimSearch};
use super::victims::{NODES_CONSIDERED, Victim};
use crate::demand::Demand;
use crate::ids::{NodeId, RunId};
use crate::index::Demands;
use crate::plan::pass::Plan;
use crate::plan::placement::constraints::PoolConstraints;
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::timeline::PoolInPass;
use crate::plan::placement::unplaced::Unplaced;
use crate::plan::queue::queue_walk::QueueWalk;
use crate::resources::Resources;
use crate::state::runs::Run;
use std::collections::BTreeSet;

/// The maximum number of branches of the queue that one search visits.
const MAX_STEPS: usize = 1024;

/// A query that selects the waiting runs for which it is worth searching for victims.
pub(super) struct ChallengerQuery {
    /// The largest need that stopping others can satisfy. Runs whose elements need more are skipped.
    pub(super) max_need: Resources,
    /// A key that orders the demands of one band and share, or `None` for the order of the queue.
    pub(super) sort_key: Option<fn(&&Demands) -> u64>,
    pub(super) max_runs: usize,
}

impl ChallengerQuery {
    /// Lists the first run of each person and size that may start and has no claim, in the order of bands and shares.
    pub(super) fn list_runs<'a>(
        &self,
        view: PoolInPass<'a>,
        unplaced: &Unplaced<'_>,
        plan: &mut Plan,
    ) -> Vec<(RunId, &'a Run)> {
        let (state, decided) = (view.input.state, plan.decided_runs());
        let roots = unplaced.queue.into_iter().flat_map(|queue| queue.demands());
        let mut walk =
            QueueWalk::new(view.input, view.pool, roots.map(|(lane, root)| (lane, root.bounds.first, root)));
        self.sort_key.into_iter().for_each(|key| walk.sort_by(key));
        let (mut runs, mut seen) = (Vec::new(), BTreeSet::new());
        for _ in 0..MAX_STEPS {
            let Some((lane, first, demands)) = walk.next().filter(|_| runs.len() < self.max_runs) else {
                break;
            };
            plan.steps += 1;
            let min @ Demand { need, members, require, service_level, .. } = demands.bounds.min;
            let is_limited =
                unplaced.constraints.as_ref().is_some_and(|pool| pool.count_allowed(first.run(), &min) == 0);
            if is_limited || !self.max_need.fits(&need.on(&Resources::default())) {
                continue;
            }
            if let Some(sides) = demands.sides() {
                sides.iter().for_each(|side| walk.push(lane, side.bounds.first, side));
                continue;
            }
            let is_open = |run: &RunId| state.claim(*run).is_none() && !decided.contains(run);
            let found = lane.shape(&min).and_then(|shape| shape.list_by_priority(first).find(is_open));
            if let Some(id) = found.filter(|id| members <= unplaced.limit.of(state, *id))
                && seen.insert((lane.team(), lane.user(), need, members, require, service_level))
            {
                runs.extend(state.run(id).map(|run| (id, run)));
            }
        }
        runs
    }
}

/// Chooses victims for the waiting run `id` on some of `nodes`, leaving the reservations of all other runs intact.
/// Returns `None` if stopping victims does not help, or if nothing needs to stop.
pub(super) fn search_victims(
    view: PoolInPass<'_>,
    unplaced: &Unplaced<'_>,
    id: RunId,
    nodes: &mut dyn Iterator<Item = NodeId>,
    list_victims: &dyn Fn(NodeId) -> Vec<Victim>,
    limit: Option<VictimLimit<'_>>,
) -> Option<VictimChoice> {
    let (constraints, need) = (unplaced.constraints.as_ref(), view.input.state.run(id)?.need);
    let choice = search_places(view, unplaced, constraints, id, nodes, list_victims, limit)?;
    let is_admitted = constraints.is_none_or(|pool| pool.admits(id, need, &choice.nodes));
    (is_admitted && !choice.victims.is_empty()).then_some(choice)
}

/// Chooses places for a waiting run among these nodes, with the attempts that must stop there, which may be none. Nodes that
/// `constraints` forbid are left out, but the caller must check that they admit the whole choice.
pub(super) fn search_places(
    view: PoolInPass<'_>,
    unplaced: &Unplaced<'_>,
    constraints: Option<&PoolConstraints<'_>>,
    id: RunId,
    nodes: &mut dyn Iterator<Item = NodeId>,
    list_victims: &dyn Fn(NodeId) -> Vec<Victim>,
    limit: Option<VictimLimit<'_>>,
) -> Option<VictimChoice> {
    let (state, timeline) = (view.input.state, &unplaced.timeline);
    let demand = state.run(id)?.demand();
    let honoured: Vec<bool> = timeline.reservations().iter().map(|other| other.run != id).collect();
    let forbidden = constraints.map(|pool| pool.find_forbidden(id, demand.need)).unwrap_or_default();
    let is_usable = |node: &NodeId| {
        !unplaced.excluded.contains(node) && !forbidden.contains(node) && state.fulfils(*node, id)
    };
    let nodes: Vec<NodeId> = nodes.filter(is_usable).take(NODES_CONSIDERED).collect();
    let who = Eligibility::new(id, &demand);
    VictimSearch { view, timeline, who, demand, honoured: &honoured, list_victims, limit }.choose(&nodes)
}
