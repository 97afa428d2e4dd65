//! Walks the queue of a pool, and gives each group of equal runs its turn.
//!
//! If teams own a part of the pool, the walk has two rounds. The first serves only the runs that stay within their
//! team's guarantee, and defers all others. An owner therefore never waits behind a borrower, whatever their bands and
//! shares are.

use super::{KnownFits, PlaceResult, PoolPlacement};
use crate::demand::Demand;
use crate::ids::RunId;
use crate::index::{Demands, Lane, Rank, Ranked};
use crate::plan::assertions::must_exist;
use crate::plan::pass::Plan;
use crate::plan::placement::timeline::ReservationKind;
use crate::plan::placement::unplaced::BlockedGangs;
use crate::plan::queue::queue_walk::QueueWalk;
use crate::policy::Backfill;
use crate::state::State;
use crate::state::elements::Waiting;
use crate::time::Millis;
use std::ops::ControlFlow;

/// A part of the queue that waits for its turn.
enum WaitingPart<'q> {
    Demands(&'q Demands),
    Group(Box<RunGroup<'q>>),
}

impl WaitingPart<'_> {
    fn find_min_time(&self) -> Millis {
        match self {
            WaitingPart::Demands(demands) => demands.bounds.min.time,
            WaitingPart::Group(group) => group.demand.time,
        }
    }
}

type PlacementWalk<'q> = QueueWalk<'q, WaitingPart<'q>>;

/// The waiting runs of one lane with one demand, from the current run on.
pub(super) struct RunGroup<'q> {
    pub(super) lane: &'q Lane,
    pub(super) demand: Demand,
    /// The total number of waiting runs in the group.
    pub(super) count: u64,
    runs: Ranked<'q>,
    /// The number of the current run's elements that may still be placed.
    pub(super) remaining: u32,
    /// The indexes of the current run's waiting elements. They are looked up only once an element fits.
    elements: Option<Waiting<'q>>,
}

impl<'q> PoolPlacement<'_, 'q> {
    /// Serves the lanes whose first run `is_served` selects.
    pub(super) fn walk_queue(&mut self, is_served: &dyn Fn(RunId) -> bool, plan: &mut Plan) {
        let roots = self.queue.demands().filter(|(_, root)| is_served(root.bounds.first.run()));
        let roots = roots.map(|(lane, root)| (lane, root.bounds.first, WaitingPart::Demands(root)));
        let mut walk = QueueWalk::new(self.input, self.pool, roots);

        let has_owners = self.constraints().is_some_and(|constraints| constraints.has_owners());
        self.is_owners_round = has_owners;
        let flow = self.walk_round(&mut walk, plan);
        self.is_owners_round = false;

        if has_owners && flow.is_continue() {
            walk.resume_deferred();
            // The second round is the last, so its result can be ignored.
            let _ = self.walk_round(&mut walk, plan);
        }

        // The step budget may have run out while the last run was being placed.
        if self.is_spent(plan) && self.unplaced.singles > 0 {
            plan.unfinished.insert(self.id);
        }
    }

    fn is_spent(&self, plan: &Plan) -> bool {
        plan.commands.len() >= self.input.limits.placements_per_pass
    }

    /// Gives every part its turn. Breaks if no further run of the pool may start in this pass.
    fn walk_round(&mut self, walk: &mut PlacementWalk<'q>, plan: &mut Plan) -> ControlFlow<()> {
        while let Some((lane, rank, part)) = walk.next() {
            if self.is_spent(plan) {
                plan.unfinished.insert(self.id);
                return ControlFlow::Break(());
            }
            if self.limit.all() == 0 || self.holder_turn.is_some_and(|turn| !turn.may_go_on()) {
                return ControlFlow::Break(());
            }

            let group = match part {
                WaitingPart::Demands(demands) => self.find_first_group(lane, demands, walk, plan),
                WaitingPart::Group(group) => Some(group),
            };
            if let Some(group) = group {
                self.take_turn(rank, group, walk, plan)?;
            }

            let backfill = self.pool.settings.policy.backfill;
            if backfill == Backfill::Predicted
                && !walk.is_sorted()
                && !self.timeline.takes_reservations(backfill)
            {
                // The first run has its reservation, so backfill the remaining runs, shortest first.
                walk.sort_by(|part| part.find_min_time().0);
            }
        }
        ControlFlow::Continue(())
    }

    /// Descends `demands` to the demand of its first run, and returns that demand's runs. The other branches go back
    /// into `walk` for their own turns. Returns `None` if the demand is skipped.
    fn find_first_group(
        &mut self,
        lane: &'q Lane,
        mut demands: &'q Demands,
        walk: &mut PlacementWalk<'q>,
        plan: &mut Plan,
    ) -> Option<Box<RunGroup<'q>>> {
        loop {
            plan.steps += 1;
            let first = demands.bounds.first;
            let min = &demands.bounds.min;

            // Skip the branch if the workspace's limit allows none of its runs.
            if self.is_beyond_limit(&demands.bounds) {
                plan.waits |= self.limit.unreserved() < self.limit.all();
                return None;
            }

            // Runs that can only borrow wait for the second round.
            if self.is_owners_round
                && self.constraints().is_some_and(|pool| !pool.may_be_guaranteed(first.run(), min))
            {
                walk.defer(lane, first, WaitingPart::Demands(demands));
                return None;
            }

            if self.is_beyond_quota(lane, first.run(), min, plan) {
                return None;
            }

            // Gangs that cannot change this stage's result may still get new nodes later.
            if !self.may_matter(&demands.bounds, plan) {
                if min.members > 1 {
                    self.unplaced.gangs.push((lane, first, BlockedGangs::Skipped(demands)));
                }
                return None;
            }

            // Descend towards the first run, unless this is a single demand.
            let Some([earlier, later]) = demands.in_order() else { break };
            walk.push(lane, later.bounds.first, WaitingPart::Demands(later));
            if walk.is_sorted() {
                // The branch with the first run may not contain the shortest run, so put both branches back.
                walk.push(lane, earlier.bounds.first, WaitingPart::Demands(earlier));
                return None;
            }
            demands = earlier;
        }

        let demand = demands.bounds.min;
        let shape = must_exist(lane.shape(&demand))?;
        let count = shape.waiting() / u64::from(demand.members);
        let mut group =
            Box::new(RunGroup { lane, demand, count, runs: shape.runs(), remaining: 0, elements: None });
        must_exist(group.next_run())?;
        Some(group)
    }

    /// Tries to start the current run of a group, and puts the group back if it has more to start.
    fn take_turn(
        &mut self,
        rank: Rank,
        mut group: Box<RunGroup<'q>>,
        walk: &mut PlacementWalk<'q>,
        plan: &mut Plan,
    ) -> ControlFlow<()> {
        plan.steps += 1;
        let run = rank.run();
        let lane = group.lane;
        let demand = group.demand;

        // A start on a claim was the run's turn.
        if self.started_claimants.remove(&run) {
            if let Some(next) = group.skip_start(self.input.state, rank) {
                walk.push(lane, next, WaitingPart::Group(group));
            }
            return ControlFlow::Continue(());
        }

        let limit = self.limit.of(self.input.state, run);
        if demand.members > limit {
            // The workspace's limit blocks this run, but may allow a smaller or more urgent run. The part that is
            // reserved for a gang also depends on other pools, so replan periodically.
            plan.waits |= limit < self.limit.all();
            return ControlFlow::Continue(());
        }

        // A run that has to borrow waits for the second round.
        if self.is_owners_round && !self.is_guaranteed(run, &demand) {
            walk.defer(lane, rank, WaitingPart::Group(group));
            return ControlFlow::Continue(());
        }
        if self.is_beyond_quota(lane, run, &demand, plan) {
            return ControlFlow::Continue(());
        }

        // Without shares or quota, the elements can be placed in one batch, because nothing needs rechecking between
        // them.
        let max = if walk.is_shared() || self.constraints().is_some() { 1 } else { limit };
        let is_gathering = self.is_gathering(run, plan);
        self.unplaced.has_gathering |= is_gathering;
        let must_wait = is_gathering
            || self.has_larger_claim(run, &demand)
            || self.is_holder_waiting_for_claim(run, &demand);
        let result =
            if must_wait { PlaceResult::Blocked(0) } else { self.place_elements(run, &mut group, max, plan) };

        let (PlaceResult::Placed(count) | PlaceResult::Blocked(count)) = result;
        self.count_placed(run, &mut group, count, walk);
        if let PlaceResult::Blocked(_) = result {
            return self.end_blocked_turn(rank, group, is_gathering, walk, plan);
        }

        // The run gets another turn for its remaining elements. Otherwise the next run of the group does.
        let next = if demand.members == 1 && group.remaining > 0 { Some(rank) } else { group.next_run() };
        if let Some(next) = next {
            walk.push(lane, next, WaitingPart::Group(group));
        }
        ControlFlow::Continue(())
    }

    /// Ends the turn of a run that cannot start, and puts its group back if the runs behind it still matter. Breaks if
    /// no run may pass it. `is_gathering` tells whether the run is only waiting for booting nodes.
    fn end_blocked_turn(
        &mut self,
        rank: Rank,
        mut group: Box<RunGroup<'q>>,
        is_gathering: bool,
        walk: &mut PlacementWalk<'q>,
        plan: &mut Plan,
    ) -> ControlFlow<()> {
        let run = rank.run();
        let RunGroup { lane, demand, .. } = *group;

        // A run that waits for quota holds up no other person.
        if self.is_blocked_by_quota(lane, run, &demand) {
            return ControlFlow::Continue(());
        }

        // An owner keeps its rights, and may still borrow other nodes in the borrowers' round.
        if self.list_borrowed_nodes(run, &demand).next().is_some() {
            self.record_blocked(rank, &group, plan);
            walk.defer(lane, rank, WaitingPart::Group(group));
            return ControlFlow::Continue(());
        }

        // Without backfill, no further reservation follows in the pool's queue, and no run may pass this one.
        let may_reserve_for_next = self.record_blocked(rank, &group, plan);
        if !may_reserve_for_next
            && self.pool.settings.policy.backfill == Backfill::None
            && self.holder_turn.is_none()
        {
            self.close_queue(run, &demand);
            return ControlFlow::Break(());
        }

        // The next run with the same demand does not fit either, but it gets a turn if it could get a reservation. It may
        // even fit if this run only waits for booting nodes.
        if (may_reserve_for_next || (is_gathering && self.may_fit(run, &demand)))
            && let Some(next) = group.next_run()
        {
            walk.push(lane, next, WaitingPart::Group(group));
        }
        ControlFlow::Continue(())
    }

    /// Returns whether an elastic run has claimed more than its minimum, so that it must not start with less.
    fn has_larger_claim(&self, run: RunId, demand: &Demand) -> bool {
        self.input.state.claim(run).is_some_and(|claim| claim.places.len() as u32 > demand.members)
    }

    /// Records that no run may pass the blocked `run`, because the pool does not backfill.
    fn close_queue(&mut self, run: RunId, demand: &Demand) {
        self.unplaced.head = Some((run, self.is_owners_round));
        if demand.members > 1 {
            // Request no nodes for the runs behind the gang, because those nodes would be idle.
            self.unplaced.singles = 0;
        }
    }

    /// Accounts for `count` placed elements of `run` in the workspace's limit, the shares, and the demand from which
    /// the pool's size is computed.
    fn count_placed(
        &mut self,
        run: RunId,
        group: &mut RunGroup<'q>,
        count: u32,
        walk: &mut PlacementWalk<'q>,
    ) {
        let Demand { need, members, .. } = group.demand;
        if count == 0 {
            return;
        }

        // A holder's run has got its reservation before its turn in the pool's queue, and may have started elsewhere.
        if self.has_reservation(run, ReservationKind::Booked) && (members > 1 || group.remaining == 0) {
            self.timeline.lift(run);
            self.known = KnownFits::default();
            self.openings.clear();
        }

        self.limit.take(run, count);
        walk.unpin(run);
        group.count -= u64::from(count / members);
        if members == 1 {
            self.unplaced.count_placed(group.lane, &group.demand, count);
        }
        if walk.is_shared() {
            let part = need.on(self.pool.capacity()).dominant_part(self.pool.capacity());
            walk.charge(part * u64::from(count));
        }
    }
}

impl<'q> RunGroup<'q> {
    /// Advances to the next run of the group, and returns its rank.
    fn next_run(&mut self) -> Option<Rank> {
        let (rank, startable) = self.runs.next()?;
        self.remaining = startable;
        self.elements = None;
        Some(rank)
    }

    /// Skips the start that the current run has already had on its claim. `rank` is the rank of that run.
    ///
    /// Returns the rank of the next run to place, or `None` if the group has no more runs.
    fn skip_start(&mut self, state: &'q State, rank: Rank) -> Option<Rank> {
        self.count -= 1;
        self.next_element(state, rank.run(), false);
        if self.demand.members == 1 && self.remaining > 0 { Some(rank) } else { self.next_run() }
    }

    /// Removes and returns the index of the current run's next waiting element.
    pub(super) fn next_element(
        &mut self,
        state: &'q State,
        run: RunId,
        is_node_suspect: bool,
    ) -> Option<u32> {
        self.remaining = self.remaining.checked_sub(1)?;
        if self.elements.is_none() {
            self.elements = Some(state.run(run)?.elements.waiting());
        }
        let waiting = self.elements.as_mut()?;
        if is_node_suspect { waiting.next_for_suspect_node() } else { waiting.next() }
    }
}
