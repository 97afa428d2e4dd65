//! Takes the borrowed members of [elastic runs](crate::state::elastic) back for a waiting run.
//!
//! Any waiting run may have them, whatever its priority and the pool's `preemption`. It may need their places, or only the
//! quota that they use.

use super::challengers::{ChallengerQuery, search_places};
use super::victims;
use crate::command::PlanCommand;
use crate::ids::{Fence, NodeId, RunId};
use crate::index::PoolNodes;
use crate::plan::pass::Plan;
use crate::plan::placement::gang;
use crate::plan::placement::timeline::PoolInPass;
use crate::plan::placement::unplaced::Unplaced;
use crate::plan::scaling::node_count::elements_per_node;
use crate::policy::Backfill;
use crate::state::runs::{Attempt, Run};
use std::collections::BTreeSet;

/// For how many waiting runs one pass checks whether borrowed members are in their way.
const RUNS_PER_PASS: usize = 16;

/// The elastic runs of one pool that could shrink, and the queue for which they might have to.
pub(super) struct ShrinkSearch<'a, 'q> {
    view: PoolInPass<'a>,
    unplaced: &'a Unplaced<'q>,
    borrowers: BTreeSet<RunId>,
    /// How many nodes the pool has on their way or can request.
    supply: u64,
    /// Whether a resize is under way, which may already free the quota that a run waits for.
    is_resizing: bool,
}

impl<'a, 'q> ShrinkSearch<'a, 'q> {
    /// Returns `None` if no run waits, or if none of the `running` elastic runs has members that could be taken back now.
    pub(super) fn find(
        view: PoolInPass<'a>,
        unplaced: &'a Unplaced<'q>,
        running: &[RunId],
        growth: u64,
        plan: &mut Plan,
    ) -> Option<ShrinkSearch<'a, 'q>> {
        unplaced.queue.filter(|queue| queue.runs() > 0)?;
        let state = view.input.state;
        let (mut borrowers, mut is_resizing) = (BTreeSet::new(), false);
        for (id, run) in running.iter().filter_map(|id| Some((*id, state.run(*id)?))) {
            is_resizing |= state.is_resizing(run);
            // Do not shrink a run with unfinished children, which may be running in its members' places.
            let borrows = run.list_borrowed_members().next().is_some() && state.trees.open_children(id) == 0;
            let Some(members) = state.list_steady_members(run).filter(|_| borrows) else { continue };
            let stoppable_at = members[0].placed.after(view.pool.settings.policy.min_run_time);
            if stoppable_at > view.input.now {
                plan.look_again_at(stoppable_at);
            } else {
                borrowers.insert(id);
            }
        }
        let supply = growth.saturating_add(view.nodes.pool(view.id)?.coming().len() as u64);
        (!borrowers.is_empty()).then_some(ShrinkSearch { view, unplaced, borrowers, supply, is_resizing })
    }

    /// Shrinks the runs that are in the way of the first waiting run for which that is enough. Returns whether there is one.
    pub(super) fn take_back(&self, plan: &mut Plan) -> bool {
        let is_strict = self.view.pool.settings.policy.backfill == Backfill::None;
        let query = ChallengerQuery {
            max_need: *self.view.pool.capacity(),
            sort_key: None,
            max_runs: if is_strict { 1 } else { RUNS_PER_PASS },
        };
        let relieved = self.unplaced.without_borrowed_members(self.view.input.state, &self.borrowers);
        let waiting = query.list_runs(self.view, &relieved, plan);
        waiting.into_iter().any(|(id, run)| self.make_room(id, run, &relieved, plan).is_some())
    }

    /// Shrinks as few runs as the waiting run needs. `relieved` has the limits that would apply if all of them shrank.
    fn make_room(&self, id: RunId, run: &Run, relieved: &Unplaced<'_>, plan: &mut Plan) -> Option<()> {
        let (view, state) = (self.view, self.view.input.state);
        let list_victims = |node| {
            let borrowed = state.attempts_on(node).filter(|(_, attempt)| self.may_take(id, attempt));
            victims::sort(
                borrowed.filter_map(|(fence, _)| victims::rate_victim(state, fence, view.input.now)),
            )
        };
        let is_limited = !self.unplaced.allows(state, id, run, &[]);
        let hosts: BTreeSet<NodeId> = self.list_borrowed_members().map(|attempt| attempt.node).collect();
        let ready = view.nodes.pool(view.id).into_iter().flat_map(PoolNodes::free).map(|(_, node)| node);
        // If a single run lacks only capacity, placement has already tried the nodes without borrowed members.
        let mut nodes = ready.filter(|node| is_limited || run.members() > 1 || hosts.contains(node));
        let constraints = relieved.constraints.as_ref();
        let choice = search_places(view, self.unplaced, constraints, id, &mut nodes, &list_victims, None)?;
        let find_run = |fence: &Fence| Some(state.attempt(*fence)?.slot.run);
        let in_the_way: BTreeSet<RunId> = choice.victims.iter().filter_map(find_run).collect();
        let is_allowed = self.unplaced.allows(state, id, run, &choice.nodes);
        let shrunk =
            if is_allowed { in_the_way } else { self.choose_for_quota(id, run, &choice.nodes, &in_the_way)? };
        let is_futile =
            if is_allowed { self.gets_new_nodes(run) } else { self.is_resizing || self.is_queue_closed() };
        if shrunk.is_empty() || is_futile {
            return None;
        }
        plan.commands.extend(shrunk.into_iter().map(|run| PlanCommand::Resize { run, by: Some(id) }));
        // A claim needs its quota immediately. Even without a claim, the run starts before any borrowed member.
        if is_allowed {
            plan.commands.push(PlanCommand::Claim { run: id, nodes: choice.nodes });
        }
        Some(())
    }

    /// Returns whether new nodes will make room for a waiting run, so that a lack of places is no reason to shrink.
    fn gets_new_nodes(&self, run: &Run) -> bool {
        let hosts = self
            .view
            .nodes
            .pool(self.view.id)
            .map(|nodes| gang::hosts(nodes, &run.need, &self.unplaced.excluded));
        let free = gang::members_that_fit(&hosts.unwrap_or_default());
        let on_new_nodes =
            self.supply.saturating_mul(elements_per_node(self.view.pool.capacity(), &run.need).into());
        on_new_nodes >= run.members().saturating_sub(free).max(1).into()
    }

    /// Returns whether a blocked owner may keep a run without a claim from its turn, whatever quota becomes free.
    fn is_queue_closed(&self) -> bool {
        self.view.pool.settings.policy.backfill == Backfill::None
            && self.unplaced.has_blocked
            && self.unplaced.constraints.as_ref().is_some_and(|constraints| constraints.has_owners())
    }

    /// Chooses the runs that must shrink so that quota allows a start on `nodes`. Those in `in_the_way` shrink in any case.
    fn choose_for_quota(
        &self,
        id: RunId,
        run: &Run,
        nodes: &[(NodeId, u32)],
        in_the_way: &BTreeSet<RunId>,
    ) -> Option<BTreeSet<RunId>> {
        let state = self.view.input.state;
        let is_enough = |shrunk: &BTreeSet<RunId>| {
            self.unplaced.without_borrowed_members(state, shrunk).allows(state, id, run, nodes)
        };
        let mut shrunk = Some(self.borrowers.clone()).filter(is_enough)?;
        for spared in self.borrowers.difference(in_the_way) {
            shrunk.remove(spared);
            if !is_enough(&shrunk) {
                shrunk.insert(*spared);
            }
        }
        Some(shrunk)
    }

    fn list_borrowed_members(&self) -> impl Iterator<Item = &'a Attempt> {
        let state = self.view.input.state;
        let fences =
            self.borrowers.iter().filter_map(|id| state.run(*id)).flat_map(Run::list_borrowed_members);
        fences.filter_map(|fence| state.attempt(fence))
    }

    /// Returns whether the waiting run `id` may have the place of an attempt. Within a booking, only its holder's runs may.
    fn may_take(&self, id: RunId, attempt: &Attempt) -> bool {
        let (state, owner) = (self.view.input.state, attempt.slot.run);
        let is_booked_for =
            |run| state.is_within_booking(run, attempt.node, attempt.devices, self.view.input.wall);
        self.borrowers.contains(&owner)
            && state.run(owner).is_some_and(|run| attempt.slot.element >= run.submitted_count())
            && (!is_booked_for(owner) || is_booked_for(id))
    }
}
