//! Defragments a pool: moves runs that have a checkpoint to other nodes, if that frees enough capacity for a waiting
//! run.
//!
//! Every moved run claims its new place in the same entry, so it starts again as soon as it has stopped.

use super::challengers::{ChallengerQuery, search_victims};
use super::preempt::cooldown_ends;
use super::victim_search::VictimChoice;
use super::victims::{self, Protection};
use super::yielding::is_interruptible;
use crate::command::PlanCommand;
use crate::gpus::Devices;
use crate::ids::{Fence, NodeId, RunId};
use crate::index::PoolNodes;
use crate::message::StopCause;
use crate::mutants::{self, Mutant};
use crate::plan::pass::Plan;
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::timeline::PoolInPass;
use crate::plan::placement::unplaced::Unplaced;
use crate::policy::Topology;
use crate::resources::{Need, Resources};
use crate::state::runs::{Attempt, Run};
use crate::time::Millis;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The maximum number of waiting runs for which one pass considers moves.
const RUNS_PER_PASS: usize = 4;
/// The maximum number of sets of nodes that are tried for one waiting run.
const CHOICES_PER_RUN: usize = 4;
/// The time that a moved run is assumed to need before it makes progress again.
const RESTART_TIME: Millis = Millis::seconds(60);

/// The search for moves that let one waiting run start.
struct MoveSearch<'a> {
    view: PoolInPass<'a>,
    unplaced: &'a Unplaced<'a>,
    nodes: &'a PoolNodes,
    id: RunId,
    run: &'a Run,
}

/// The new place of a moved run.
struct Relocation {
    run: RunId,
    node: NodeId,
    resources: Resources,
    devices: Devices,
}

pub(super) fn defragment(view: PoolInPass<'_>, unplaced: &Unplaced<'_>, plan: &mut Plan) {
    let Some(nodes) = view.nodes.pool(view.id) else { return };
    if cooldown_ends(view.pool) > view.input.now {
        return plan.look_again_at(cooldown_ends(view.pool));
    }
    // Moves free no capacity, so they help only a run that would fit if all free capacity were on one node.
    let free = nodes.free().fold(Resources::default(), |sum, (free, _)| sum.plus(&free));
    let query = ChallengerQuery { max_need: free, sort_key: None, max_runs: RUNS_PER_PASS };
    for (id, run) in query.list_runs(view, unplaced, plan) {
        let search = MoveSearch { view, unplaced, nodes, id, run };
        let Some((choice, moves)) = search.find_moves(&free) else { continue };
        plan.commands.push(PlanCommand::Displace {
            by: Some(id),
            victims: choice.victims,
            cause: StopCause::Relocated,
        });
        plan.commands.push(PlanCommand::Claim { run: id, nodes: choice.nodes });
        for Relocation { run, node, .. } in
            moves.into_iter().filter(|_| !mutants::is(Mutant::MoveWithoutClaim))
        {
            plan.commands.push(PlanCommand::Claim { run, nodes: vec![(node, 1)] });
        }
        return;
    }
}

impl MoveSearch<'_> {
    fn find_moves(&self, free: &Resources) -> Option<(VictimChoice, Vec<Relocation>)> {
        let (state, now) = (self.view.input.state, self.view.input.moment());
        let smallest =
            self.view.pool.sizes.iter().flatten().next().map_or(self.view.pool.capacity(), |(size, _)| size);
        if free.times(&self.run.need.on(smallest)) < self.run.members().into() {
            return None;
        }
        let list_victims = |node| {
            let movable = state.attempts_on(node).filter(|(_, attempt)| self.is_movable(attempt));
            let victims =
                movable.filter_map(|(fence, _)| victims::find_victim(state, self.view.pool, fence, now));
            victims::sort(victims.filter(|victim| victim.protection == Protection::None))
        };
        let (candidates, mut tried) = (self.list_candidate_nodes(), BTreeSet::new());
        for _ in 0..CHOICES_PER_RUN {
            let mut nodes = candidates.iter().copied().filter(|node| !tried.contains(node));
            let choice = search_victims(self.view, self.unplaced, self.id, &mut nodes, &list_victims, None)?;
            if let Some(moves) = self.is_worthwhile(&choice.victims).then(|| self.rehouse(&choice)).flatten()
            {
                return Some((choice, moves));
            }
            tried.extend(choice.victims.iter().filter_map(|fence| Some(state.attempt(*fence)?.node)));
        }
        None
    }

    /// Lists the emptiest nodes on which moves could free enough capacity. Nodes without a reservation or booking come first.
    ///
    /// Every checkpoint causes a pass, and a search for victims on every node would take most of its time.
    fn list_candidate_nodes(&self) -> Vec<NodeId> {
        let timeline = &self.unplaced.timeline;
        let is_claimed = |node: NodeId| {
            timeline.holds(node).iter().any(|hold| timeline.reservations()[hold.reservation].run != self.id)
                || timeline.bookings.iter().any(|booking| booking.parts.contains_key(&node))
        };
        let nodes =
            self.nodes.free().map(|(free, node)| (is_claimed(node), Reverse((free.gpu_milli, free)), node));
        // Do not cap the list for a gang that needs a single domain, because the emptiest nodes may all be in different
        // domains.
        let is_bounded = self.run.demand().topology != Topology::Required;
        let max = if is_bounded { self.run.members() as usize + CHOICES_PER_RUN } else { usize::MAX };
        let sorted = nodes.collect::<BTreeSet<_>>().into_iter().map(|(.., node)| node);
        sorted.filter(|node| self.could_host(*node)).take(max).collect()
    }

    /// Returns whether an element of the waiting run would fit on the node `id` alongside the attempts that cannot be
    /// moved.
    fn could_host(&self, id: NodeId) -> bool {
        let state = self.view.input.state;
        let Some(size) = state.node(id).map(|node| node.capacity(self.view.pool)) else { return false };
        let mut staying = state.attempts_on(id).filter(|(_, attempt)| {
            attempt.stopping.is_none() && attempt.loan.is_none() && !self.is_movable(attempt)
        });
        let spare = size.minus(&self.run.need.on(size));
        spare
            .and_then(|spare| staying.try_fold(spare, |spare, (_, attempt)| spare.minus(&attempt.resources)))
            .is_some()
            && !self.unplaced.excluded.contains(&id)
            && state.fulfils(id, self.id)
    }

    /// Returns whether an attempt may be moved for the waiting run, and would fit in the free capacity of another node.
    ///
    /// A run has only one claim, so arrays and gangs stay where they are.
    fn is_movable(&self, attempt: &Attempt) -> bool {
        let state = self.view.input.state;
        state.run(attempt.slot.run).is_some_and(|run| {
            run.elements.count() == 1
                && run.checkpoint(0).is_some()
                && run.priority <= self.run.priority
                && !run.elements.is_held()
                && attempt.loan.is_none()
                && is_interruptible(state, attempt.slot.run)
                && self.nodes.last_host(&run.need, 1, &BTreeSet::from([attempt.node])).is_some()
        })
    }

    /// Returns whether the waiting run gains more than the `victims` lose, both measured in resources multiplied by
    /// time.
    fn is_worthwhile(&self, victims: &[Fence]) -> bool {
        let (state, now, capacity) = (self.view.input.state, self.view.input.now, self.view.pool.capacity());
        let attempts = || victims.iter().filter_map(|fence| state.attempt(*fence));
        let measure = |resources: &Resources, time: Millis| {
            u128::from(resources.dominant_part(capacity)) * u128::from(time.0)
        };
        let lost: u128 = attempts()
            .map(|attempt| measure(&attempt.resources, now.since(attempt.saved).after(RESTART_TIME)))
            .sum();
        let reserved = self
            .unplaced
            .timeline
            .reservations()
            .iter()
            .find(|other| other.run == self.id && other.from > now);
        // Assume that an attempt without a known end is halfway done.
        let find_rest = |attempt: &Attempt| match attempt.until {
            until if until > now && until != Millis::NEVER => until.since(now),
            _ => now.since(attempt.placed),
        };
        let wait = attempts().map(find_rest).max().unwrap_or_default();
        let wait = reserved.map_or(wait, |reservation| reservation.from.since(now));
        measure(&self.run.need.on(capacity), wait) * u128::from(self.run.members()) > lost
    }

    /// Finds a new place for every victim outside the chosen nodes, the largest victim first, each on the fullest node.
    fn rehouse(&self, choice: &VictimChoice) -> Option<Vec<Relocation>> {
        let state = self.view.input.state;
        let attempts = choice.victims.iter().filter_map(|fence| Some((*fence, state.attempt(*fence)?)));
        let by_size: BTreeSet<_> = attempts
            .map(|(fence, attempt)| (Reverse(attempt.resources.gpu_milli), fence, attempt.slot.run))
            .collect();
        let mut moves = Vec::new();
        for (_, fence, run) in by_size {
            let demand = state.run(run)?.demand();
            let restricted = self.unplaced.constraints.as_ref().and_then(|pool| pool.find_spare(demand.need));
            let is_usable = |node: &NodeId| {
                choice.nodes.iter().all(|(chosen, _)| chosen != node)
                    && !self.unplaced.excluded.contains(node)
                    && restricted.is_none_or(|spare| !spare.contains_key(node))
                    && state.fulfils(*node, run)
                    && state.allows_start_after(run, Some(*node), &|other| other == fence)
            };
            let hosts: BTreeSet<_> =
                self.nodes.hosts(&demand.need).into_iter().map(|(node, times)| (times, node)).collect();
            let mut hosts = hosts.into_iter().map(|(_, node)| node).filter(is_usable);
            let found = hosts.find_map(|node| self.try_place(run, node, &moves))?;
            moves.push(found);
        }
        Some(moves)
    }

    /// Returns a placement of the moved `run` on `node` alongside the earlier `moves`, or `None` if it does not fit or
    /// would delay the reservation of a third run.
    fn try_place(&self, run: RunId, node: NodeId, moves: &[Relocation]) -> Option<Relocation> {
        let (state, now, timeline) = (self.view.input.state, self.view.input.now, &self.unplaced.timeline);
        let demand = state.run(run)?.demand();
        let resources = demand.need.on(state.node(node)?.capacity(self.view.pool));
        let holds = timeline
            .holds(node)
            .iter()
            .filter(|hold| timeline.reservations()[hold.reservation].run != self.id);
        let holds: Vec<_> = holds.copied().collect();
        let opening = timeline.load_node(self.view, node)?.find_opening(&holds, now, now.after(demand.time));
        let earlier = moves.iter().filter(|other| other.node == node);
        let opening = earlier.fold(opening, |window, other| window.subtract(&other.resources, other.devices));
        let devices =
            Eligibility::new(run, &demand).list_alternatives(self.view).into_iter().find_map(|who| {
                let window = timeline.restrict(self.view, node, opening, &who, now);
                let fits = demand.need != Need::WholeNode || window.is_empty();
                window.choose_devices(&resources, Devices::NONE).filter(|_| fits)
            })?;
        Some(Relocation { run, node, resources, devices })
    }
}
