//! Moves waiting runs out of a pool that can get no node: to the pool's fallbacks, back to the runs' home pool, or to a
//! dedicated pool if their low-priority VMs were evicted too often.

use super::deadlines::PoolList;
use super::routes::{FallbackRoute, Routes, fallback_delay};
use super::run_moves::{MoveObstacle, MoveTarget, RunMoves, find_dedicated_pools, keep_permitted_pools};
use crate::ids::{PoolId, RunId};
use crate::index::{Index, Nodes, Queue, Rank, ShapeQueue};
use crate::plan::assertions::must_exist;
use crate::plan::bookings::list_planned;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::timeline::{PoolInPass, PoolTimeline};
use crate::plan::placement::unplaced::Unplaced;
use crate::plan::queue::queue_walk::QueueWalk;
use crate::plan::scaling::pool_growth::{Growth, count_lost_nodes, is_served_by_new_nodes};
use crate::plan::scaling::scale::must_probe;
use crate::plan::scenario::PoolScenario;
use crate::policy::Topology;
use crate::resources::Tier;
use crate::state::pools::Pool;
use crate::state::runs::Run;
use crate::time::Millis;

/// The maximum number of a pool's runs that move in one pass, and also of runs with the same demand that are tried.
const MOVES_PER_PASS: usize = 256;
/// The maximum number of a pool's runs that one pass tries to move.
const TRIES_PER_PASS: usize = 1024;
/// The maximum number of waiting guests that one pass checks. The next pass starts with a different guest.
const GUESTS_PER_PASS: usize = 128;
/// The time for which a guest that has not started since its move stays in its pool. A provider that keeps failing would
/// otherwise send it back and forth.
const SETTLE_TIME: Millis = Millis::seconds(30);

/// A pool that has runs which may have to leave it.
pub(super) struct Overflow {
    pool: PoolId,
    leaving: LeavingRuns,
}

/// Which runs may use the fallbacks of their pool.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LeavingRuns {
    None,
    /// Those that new nodes of the pool will not serve.
    Unserved,
    /// Those that a trial does not start, because a reservation or a claim counts on the new nodes.
    Unstarted,
    /// Without backfill, new nodes help no run while the first one cannot start on them.
    All,
}

impl Overflow {
    pub(super) fn find(
        view: PoolInPass<'_>,
        unplaced: &Unplaced<'_>,
        growth: &mut Growth<'_>,
    ) -> Option<Overflow> {
        let PoolInPass { input, id, pool, nodes } = view;
        let queue = unplaced.queue?;

        // Single runs stay while the pool gets nodes. Those may not be enough for a gang, do not help a run at a limit, and may
        // come after the end of a budget.
        let has_budget = || input.state.run_quota().has_budget();
        let has_fallbacks = !pool.settings.policy.fallbacks.is_empty();
        let is_claimed =
            has_fallbacks && unplaced.list_rented_gangs().next().is_some() && growth.nodes(id, pool) == 0;
        let may_fall_back = has_fallbacks
            && (unplaced.has_limited
                || is_claimed
                || unplaced.first_gang.is_some()
                || (!unplaced.is_empty() && (has_budget() || !gets_nodes(input, (id, pool), nodes, growth))));
        let leaving = match unplaced.head {
            _ if !may_fall_back => LeavingRuns::None,
            Some((head, _)) if !waits_for_nodes(input, head, nodes, growth) => LeavingRuns::All,
            _ if is_claimed || unplaced.reserves_new_nodes(input.state) => LeavingRuns::Unstarted,
            _ => LeavingRuns::Unserved,
        };

        let has_evicted =
            pool.settings.tier == Tier::LowPriority && queue.evicted_too_often().next().is_some();
        (may_fall_back || has_evicted).then_some(Overflow { pool: id, leaving })
    }
}

/// Moves the runs that a pool could not place to its fallbacks, in queue order.
pub(super) fn fall_back(moves: &mut RunMoves<'_>, Overflow { pool: id, leaving }: Overflow, plan: &mut Plan) {
    let state = moves.input.state;
    let Some((pool, queue)) = state.pool(id).zip(moves.index.queue(id)) else { return };

    // Changes in other pools do not mark this pool as dirty, so replan it periodically.
    plan.waits = true;

    for (run, _, dedicated) in list_evicted_runs(moves.input, moves.index, id) {
        moves.move_run(run, &dedicated, MoveTarget::AnyNodes, plan);
    }

    if leaving != LeavingRuns::None {
        Mover::new(moves, plan).move_queue(id, pool, queue, leaving);
    }
}

/// Lists the runs of the pool `id` that were evicted too often, each with that pool and the dedicated pools to which it may
/// move.
pub(super) fn list_evicted_runs<'a>(
    input: &PlanInput<'a>,
    index: &Index,
    id: PoolId,
) -> Vec<(RunId, PoolId, PoolList<'a>)> {
    let state = input.state;
    let pool = state.pool(id).filter(|pool| pool.settings.tier == Tier::LowPriority);
    let Some((pool, queue)) = pool.zip(index.queue(id)) else { return Vec::new() };

    let runs = queue.evicted_too_often().take(MOVES_PER_PASS);
    runs.filter(|run| !state.has_offer_of(*run, Tier::Dedicated))
        .map(|run| (run, id, keep_permitted_pools(state, run, &find_dedicated_pools(state, pool))))
        .collect()
}

/// Moves waiting guests, which are runs outside the pool that they were submitted to, back to their home pool or on to
/// another of its fallbacks.
///
/// Every pass does this, since the capacity that guests wait for appears in pools other than the one that they are in.
pub(super) fn move_guests(moves: &mut RunMoves<'_>, plan: &mut Plan) {
    let guests = list_waiting_guests(moves.input, moves.index);
    plan.waits |= !guests.is_empty();
    let mut mover = Mover::new(moves, plan);
    for (id, run) in guests {
        mover.move_guest(id, run);
    }
}

/// Moves the `guests` that can start in their home pool at once.
pub(super) fn bring_home(moves: &mut RunMoves<'_>, guests: &[(RunId, &Run)], plan: &mut Plan) {
    let mut mover = Mover::new(moves, plan);
    for &(id, run) in guests {
        if mover.may_leave(id, run) {
            mover.move_home(id, run);
        }
    }
}

/// Lists the waiting guests that this pass checks, in queue order.
pub(super) fn list_waiting_guests<'a>(input: &PlanInput<'a>, index: &Index) -> Vec<(RunId, &'a Run)> {
    let PlanInput { state, now, .. } = *input;
    let find = |id| {
        let run = state.run(id)?;
        let host = state.pool(run.pool)?;
        Some((Rank::of(id, run, &host.settings), run))
    };
    let mut guests = Vec::from_iter(index.waiting_guests(now).take(GUESTS_PER_PASS).filter_map(find));
    guests.sort_unstable_by_key(|(rank, _)| *rank);
    guests.into_iter().map(|(rank, run)| (rank.run(), run)).collect()
}

/// Returns `true` if `run` has started since its last move, has waited for [`SETTLE_TIME`] since then, or has never
/// moved.
fn is_settled(input: &PlanInput<'_>, id: RunId, run: &Run) -> bool {
    let moved = input.state.guests.get(&id).map(|guest| guest.moved);
    moved.is_none_or(|moved| run.waits_since > moved || moved.after(SETTLE_TIME) <= input.now)
}

/// Returns `true` if `pool` has requested nodes that are not ready yet, or can request some now or soon.
fn gets_nodes(
    input: &PlanInput<'_>,
    (id, pool): (PoolId, &Pool),
    nodes: &Nodes,
    growth: &mut Growth<'_>,
) -> bool {
    nodes.pool(id).is_some_and(|nodes| nodes.coming().next().is_some())
        || growth.nodes(id, pool) > 0
        || count_replacements(input, (id, pool), nodes) > 0
}

/// Counts the low-priority VMs that `pool` can request as soon as those that it has just lost are gone. An evicted run
/// waits for that, because a fallback may cost several times as much.
fn count_replacements(input: &PlanInput<'_>, (id, pool): (PoolId, &Pool), nodes: &Nodes) -> u64 {
    if pool.settings.tier == Tier::Dedicated { 0 } else { count_lost_nodes(input, (id, pool), nodes) }
}

/// Returns `true` if new nodes of its present pool will let the run `id` start, which therefore does not move.
fn waits_for_nodes(input: &PlanInput<'_>, id: RunId, nodes: &Nodes, growth: &mut Growth<'_>) -> bool {
    let Some(run) = must_exist(input.state.run(id)) else { return false };
    let Some(pool) = input.state.pool(run.pool) else { return false };
    if !gets_nodes(input, (run.pool, pool), nodes, growth) {
        return false;
    }
    let timeline = PoolTimeline::new(list_planned(input, run.pool));
    let demand = run.demand();
    let view = PoolInPass { input, id: run.pool, pool, nodes };
    let mut scenario = PoolScenario::new(view, &timeline, input.silent, None);
    scenario.quota.clone_from(&growth.quota);
    let new_nodes = growth.nodes(run.pool, pool) + count_replacements(input, (run.pool, pool), nodes);
    is_served_by_new_nodes(&scenario, Eligibility::new(id, &demand), &demand, new_nodes)
}

/// Decides the moves of one stage of a pass.
struct Mover<'a, 'm> {
    input: &'a PlanInput<'a>,
    moves: &'m mut RunMoves<'a>,
    plan: &'m mut Plan,
    routes: Routes<'a>,
    moves_left: usize,
    tries_left: usize,
}

impl<'a, 'm> Mover<'a, 'm> {
    fn new(moves: &'m mut RunMoves<'a>, plan: &'m mut Plan) -> Self {
        let input = moves.input;
        let routes = Routes::new(input);
        Mover { input, moves, plan, routes, moves_left: MOVES_PER_PASS, tries_left: TRIES_PER_PASS }
    }

    /// Returns whether the run `id` has just started or moved, or stays because it has a claim.
    fn is_decided(&self, id: RunId) -> bool {
        self.moves.decided.contains(&id) || self.input.state.is_promised_start(id)
    }

    fn waits_for_nodes(&mut self, id: RunId) -> bool {
        if let Some(run) = self.input.state.run(id) {
            self.moves.growth.leave_kept_quota(self.moves.index, run.pool);
        }
        waits_for_nodes(self.input, id, self.moves.index.nodes(), &mut self.moves.growth)
    }

    fn is_spent(&self) -> bool {
        self.moves_left == 0 || self.tries_left == 0
    }

    /// Moves runs from `queue` to the fallbacks of `pool`. Every branch of the queue whose runs have not waited long
    /// enough or are too large is skipped, so that the queue's length does not matter.
    fn move_queue(&mut self, id: PoolId, pool: &Pool, queue: &Queue, leaving: LeavingRuns) {
        let input = self.input;
        let fallbacks = self.routes.find_fallbacks(id).to_vec();
        let delay = fallback_delay(input.state, id);
        let roots = queue.demands().map(|(lane, root)| (lane, root.bounds.first, root));
        let mut walk = QueueWalk::new(input, pool, roots);

        while !self.is_spent()
            && let Some((lane, first, demands)) = walk.next()
        {
            self.plan.steps += 1;
            let min = &demands.bounds.min;
            if !self.is_due(demands.bounds.queued.after(delay)) {
                continue;
            }
            if !fallbacks.iter().any(|to| self.moves.may_take((min, first.run()), *to, self.plan)) {
                continue;
            }
            if leaving == LeavingRuns::Unstarted {
                self.moves.prepare_trial(id, self.plan);
            }

            // Descend to a single demand, whose runs move unless new nodes of this pool will serve them.
            if let Some(sides) = demands.sides() {
                for side in sides {
                    walk.push(lane, side.bounds.first, side);
                }
            } else if leaving == LeavingRuns::Unserved && self.waits_for_nodes(first.run()) {
                self.tries_left -= 1;
            } else if let Some(shape) = lane.shape(min) {
                self.move_equal_runs(shape, fallbacks.len());
            }
        }
    }

    /// Moves the runs of one demand in queue order, from a pool that has this number of `fallbacks`.
    fn move_equal_runs(&mut self, shape: &ShapeQueue, fallbacks: usize) {
        let state = self.input.state;
        let mut tries = 0;
        for id in shape.runs().map(|(rank, _)| rank.run()) {
            if tries == MOVES_PER_PASS || self.is_spent() {
                return;
            }
            if self.is_decided(id) {
                continue;
            }
            let Some(run) = must_exist(state.run(id)) else { continue };
            tries += 1;
            self.tries_left -= 1;

            // A run is never split between pools.
            if run.elements.counts().placed > 0 {
                continue;
            }

            // A trial boots only the nodes that are requested, and cannot know their domains. A gang asks for its own after a probe
            // or a pause.
            let is_probing = state.pool(run.pool).is_some_and(|pool| must_probe(state, run.pool, pool));
            let asks_later = run.gang_at() > self.input.now
                || (is_probing && self.plan.kept.iter().any(|kept| kept.run == id));
            let is_untried = asks_later || run.demand().topology == Topology::Required;
            if run.members() > 1 && is_untried && self.waits_for_nodes(id) {
                continue;
            }
            let targets = self.find_due_pools(id, run);
            if self.moves.move_run(id, &targets, MoveTarget::AnyNodes, self.plan) {
                self.moves_left -= 1;
                continue;
            }

            // If this run could try every fallback, the remaining runs cannot move either: they have the same demand and
            // quota, and no additional candidate pools. Only their users may differ.
            let has_tried_all = targets.len() >= fallbacks
                && state.home_pool(id).is_none()
                && targets
                    .iter()
                    .all(|(to, _)| state.meets_limits_of(id, *to) && !state.separates_users(*to));
            if has_tried_all {
                return;
            }
        }
    }

    /// Returns whether the guest `id` may move in this pass.
    fn may_leave(&mut self, id: RunId, run: &Run) -> bool {
        self.plan.steps += 1;
        let workspace = self.input.state.workspace_of(run.workspace);
        let is_limited = workspace.is_some_and(|workspace| workspace.room() < run.members());

        // An unfinished pass may not have tried to place the run.
        let is_untried = self.plan.unfinished.contains(&run.pool);
        !is_limited && !is_untried && !self.is_decided(id) && is_settled(self.input, id, run)
    }

    fn move_guest(&mut self, id: RunId, run: &Run) {
        if !self.may_leave(id, run) {
            return;
        }

        // If a node is already on its way, the run moves only if it can start at home at once.
        if self.waits_for_nodes(id) {
            return self.move_home(id, run);
        }
        let to = self.find_due_pools(id, run);
        self.moves.move_run(id, &to, MoveTarget::AnyNodes, self.plan);
    }

    fn move_home(&mut self, id: RunId, run: &Run) {
        let mut to = self.find_due_pools(id, run);
        to.retain(|(to, _)| Some(*to) == self.input.state.home_pool(id));
        self.moves.move_run(id, &to, MoveTarget::ReadyNodes, self.plan);
    }

    fn find_due_pools(&mut self, id: RunId, run: &Run) -> Vec<(PoolId, &'a Pool)> {
        let routes = self.routes.find(id, run);
        routes.into_iter().filter(|route| self.is_due(route.due)).map(|route| route.to).collect()
    }

    /// Returns `true` if the time `due` has been reached. If it has not, schedules another pass for that time.
    fn is_due(&mut self, due: Millis) -> bool {
        if due > self.input.now {
            self.plan.look_again_at(due);
        }
        due <= self.input.now
    }
}

/// The reasons why a waiting run has not moved to other pools, which are given by name.
#[derive(Default)]
pub(crate) struct FallbackObstacles {
    /// The pools that the run may use only later, each with the time from which it may.
    pub(crate) delayed: Vec<(Millis, String)>,
    pub(crate) blocked: Vec<(MoveObstacle, String)>,
}

/// Returns what keeps the run `id` from moving to its home pool and its fallbacks. The result is empty while the run's
/// current pool can get nodes, since there is then nothing to explain.
pub(crate) fn find_fallback_obstacles(input: &PlanInput<'_>, index: &Index, id: RunId) -> FallbackObstacles {
    let state = input.state;
    let mut found = FallbackObstacles::default();
    let plan = Plan::default();
    let mut moves = RunMoves::new(input, index, state.quota().clone(), &plan);
    let Some((run, pool)) = state.run(id).and_then(|run| Some((run, state.pool(run.pool)?))) else {
        return found;
    };
    if waits_for_nodes(input, id, index.nodes(), &mut moves.growth) {
        return found;
    }

    for FallbackRoute { to, due } in Routes::new(input).find(id, run) {
        let name = to.1.settings.name.clone();
        match moves.find_arrival(id, to, &plan).err() {
            None | Some(MoveObstacle::Full) if due > input.now => found.delayed.push((due, name)),
            Some(obstacle) => found.blocked.push((obstacle, name)),
            None => {}
        }
    }

    // Do not report missing serverless pools: they are deleted while unused, and users do not manage them.
    if !pool.is_serverless() {
        let missing = pool
            .settings
            .policy
            .fallbacks
            .iter()
            .filter(|name| state.find_pool(pool.workspace, name).is_none());
        found.blocked.extend(missing.map(|name| (MoveObstacle::Closed, name.clone())));
    }
    found
}
