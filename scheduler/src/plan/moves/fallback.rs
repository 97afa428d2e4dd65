//! Moves waiting runs out of a pool that can get no node: to the pool's fallbacks, back to the runs' home pool, or to a
//! dedicated pool if their low-priority VMs were evicted too often.

use super::routes::{FallbackRoute, Routes, fallback_delay};
use super::run_moves::{
    MoveObstacle, find_dedicated_pools, find_obstacle, is_settled, keep_permitted_pools, may_take, move_run,
};
use crate::ids::{PoolId, RunId};
use crate::index::{Index, Queue, Rank, ShapeQueue};
use crate::plan::assertions::must_exist;
use crate::plan::bookings::list_planned;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::probe::can_start_in;
use crate::plan::placement::timeline::{PoolInPass, PoolTimeline};
use crate::plan::placement::unplaced::Unplaced;
use crate::plan::queue::queue_walk::QueueWalk;
use crate::plan::scaling::pool_growth::is_served_by_new_nodes;
use crate::plan::scaling::pool_growth::{Growth, PoolsView};
use crate::plan::scenario::PoolScenario;
use crate::resources::Tier;
use crate::state::pools::Pool;
use crate::state::run_quota::{Holding, QuotaSubject};
use crate::state::runs::Run;
use crate::time::Millis;
use std::collections::BTreeSet;

/// The maximum number of a pool's runs that move in one pass, and also of runs with the same demand that are tried.
const MOVES_PER_PASS: usize = 256;
/// The maximum number of a pool's runs that one pass tries to move.
const TRIES_PER_PASS: usize = 1024;
/// The maximum number of waiting guests that one pass checks. The next pass starts with a different guest.
const GUESTS_PER_PASS: usize = 128;

/// Moves the runs that a pool could not place to its fallbacks, in queue order.
pub(crate) fn fall_back(
    input: &PlanInput<'_>,
    id: PoolId,
    pool: &Pool,
    pools: PoolsView<'_>,
    unplaced: &Unplaced<'_>,
    growth: &mut Growth<'_>,
    plan: &mut Plan,
) {
    let Some(queue) = unplaced.queue else { return };

    // Runs that were evicted too often go to dedicated VMs. Changes in other pools do not mark this pool as dirty, so replan
    // it periodically.
    if pool.settings.tier == Tier::LowPriority {
        for run in queue.evicted_too_often().take(MOVES_PER_PASS) {
            plan.waits = true;
            let dedicated = keep_permitted_pools(input.state, run, &find_dedicated_pools(input.state, pool));
            move_run(input, run, &dedicated, pools, growth, plan);
        }
    }

    // Single runs stay while the pool gets nodes. Those may not be enough for a gang, and do not help a run at a limit.
    if pool.settings.policy.fallbacks.is_empty() || (unplaced.is_empty() && !unplaced.has_limited) {
        return;
    }
    if !unplaced.has_limited && unplaced.first_gang.is_none() && gets_nodes(id, pool, pools, growth) {
        return;
    }
    plan.waits = true;

    // While the moves are chosen, keep the quota that recently moved runs will need in other pools.
    let decided = plan.decided_runs();
    let arrivals = Vec::from_iter(growth.arrivals.iter().copied().filter(|run| !decided.contains(run)));
    for (subject, holding) in list_charges(input, &arrivals, id) {
        growth.quota.charge(&subject, &[holding], input.moment());
    }

    // Without backfill, new nodes help no run while the first one cannot start on them.
    let is_stuck = unplaced.head.is_some_and(|(head, _)| !awaits_nodes(input, head, pools, growth));
    Mover::new(input, pools, growth, plan).move_queue(id, pool, queue, is_stuck);

    for (subject, holding) in list_charges(input, &arrivals, id) {
        growth.quota.refund(&subject, &[holding], input.moment());
    }
}

/// Moves waiting guests, which are runs outside the pool that they were submitted to, back to their home pool or on to
/// another of its fallbacks.
///
/// Every pass does this, since the capacity that guests wait for appears in pools other than the one that they are in.
pub(crate) fn move_guests(input: &PlanInput<'_>, index: &Index, growth: &mut Growth<'_>, plan: &mut Plan) {
    let state = input.state;
    let find = |id| {
        let run = state.run(id)?;
        let host = state.pool(run.pool)?;
        Some((Rank::of(id, run, &host.settings), run))
    };
    let mut guests: Vec<_> = index.waiting_guests(input.now).take(GUESTS_PER_PASS).filter_map(find).collect();
    if guests.is_empty() {
        return;
    }
    guests.sort_unstable_by_key(|(rank, _)| *rank);
    plan.waits = true;
    let mut mover = Mover::new(input, PoolsView::of(index), growth, plan);
    for (rank, run) in guests {
        mover.move_guest(rank.run(), run);
    }
}

/// Lists the runs that have just moved to another pool, and have not started there yet. They matter only to run quotas.
pub(crate) fn list_arrivals(input: &PlanInput<'_>, index: &Index) -> Vec<RunId> {
    let state = input.state;
    if state.run_quota().is_empty() {
        return Vec::new();
    }

    let has_just_arrived = |id: &RunId| {
        must_exist(state.run(*id))
            .is_some_and(|run| run.elements.counts().placed == 0 && !is_settled(input, *id, run))
    };
    index.waiting_guests(input.now).take(GUESTS_PER_PASS).filter(has_just_arrived).collect()
}

/// Lists the quota that `arrivals` will need in pools other than `except`.
pub(crate) fn list_charges<'a>(
    input: &'a PlanInput<'_>,
    arrivals: &'a [RunId],
    except: PoolId,
) -> impl Iterator<Item = (QuotaSubject<'a>, Holding<'a>)> {
    let state = input.state;
    arrivals.iter().filter_map(move |id| {
        let run = state.run(*id).filter(|run| run.pool != except)?;
        let pool = state.pool(run.pool)?;
        Some((state.find_subject(*id, pool), state.find_holding(*id, pool, run.need, run.members(), None)))
    })
}

/// Returns `true` if `pool` has requested nodes that are not ready yet, or can request some.
fn gets_nodes(id: PoolId, pool: &Pool, pools: PoolsView<'_>, growth: &mut Growth<'_>) -> bool {
    pools.nodes.pool(id).is_some_and(|nodes| nodes.coming().next().is_some()) || growth.nodes(id, pool) > 0
}

/// Returns `true` if new nodes of its present pool will let the run `id` start, which therefore does not move.
fn awaits_nodes(input: &PlanInput<'_>, id: RunId, pools: PoolsView<'_>, growth: &mut Growth<'_>) -> bool {
    let Some(run) = must_exist(input.state.run(id)) else { return false };
    let Some(pool) = input.state.pool(run.pool) else { return false };
    if !gets_nodes(run.pool, pool, pools, growth) {
        return false;
    }
    let timeline = PoolTimeline::new(list_planned(input, run.pool));
    let demand = run.demand();
    let view = PoolInPass { input, id: run.pool, pool, nodes: pools.nodes };
    let mut scenario = PoolScenario::new(view, &timeline, input.silent, None);
    scenario.quota.clone_from(&growth.quota);
    is_served_by_new_nodes(&scenario, Eligibility::new(id, &demand), &demand, growth.nodes(run.pool, pool))
}

/// Decides the moves of one stage of a pass.
struct Mover<'a, 'g> {
    input: &'a PlanInput<'a>,
    pools: PoolsView<'a>,
    growth: &'a mut Growth<'g>,
    plan: &'a mut Plan,
    routes: Routes<'a>,
    /// The runs that earlier stages have started or moved, and those that stay because they have claimed what a
    /// preemption frees.
    decided: BTreeSet<RunId>,
    moves_left: usize,
    tries_left: usize,
}

impl<'a, 'g> Mover<'a, 'g> {
    fn new(
        input: &'a PlanInput<'a>,
        pools: PoolsView<'a>,
        growth: &'a mut Growth<'g>,
        plan: &'a mut Plan,
    ) -> Self {
        let routes = Routes::new(input);
        let mut decided = plan.decided_runs();
        decided.extend(input.state.claims().map(|(run, _)| run));
        Mover {
            input,
            pools,
            growth,
            plan,
            routes,
            decided,
            moves_left: MOVES_PER_PASS,
            tries_left: TRIES_PER_PASS,
        }
    }

    fn is_spent(&self) -> bool {
        self.moves_left == 0 || self.tries_left == 0
    }

    /// Moves runs from `queue` to the fallbacks of `pool`. Every branch of the queue whose runs have not waited long
    /// enough or are too large is skipped, so that the queue's length does not matter. If the queue `is_stuck`, no run
    /// stays for new nodes.
    fn move_queue(&mut self, id: PoolId, pool: &Pool, queue: &Queue, is_stuck: bool) {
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
            if !fallbacks.iter().any(|to| may_take(input, (min, first.run()), *to, self.pools, self.growth)) {
                continue;
            }

            // Descend to a single demand, whose runs move unless new nodes of this pool will serve them.
            if let Some(sides) = demands.sides() {
                for side in sides {
                    walk.push(lane, side.bounds.first, side);
                }
            } else if !is_stuck && awaits_nodes(input, first.run(), self.pools, self.growth) {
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
            if self.decided.contains(&id) {
                continue;
            }
            let Some(run) = must_exist(state.run(id)) else { continue };
            tries += 1;
            self.tries_left -= 1;

            // A run is never split between pools.
            if run.elements.counts().placed > 0 {
                continue;
            }
            let targets = self.find_due_pools(id, run);
            if move_run(self.input, id, &targets, self.pools, self.growth, self.plan) {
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

    fn move_guest(&mut self, id: RunId, run: &Run) {
        let input = self.input;
        let pools = self.pools;
        let state = input.state;
        self.plan.steps += 1;

        let is_limited =
            state.workspace_of(run.workspace).is_some_and(|workspace| workspace.room() < run.members());
        // An unfinished pass may not have tried to place the run.
        let is_untried = self.plan.unfinished.contains(&run.pool);
        if is_limited || is_untried || self.decided.contains(&id) || !is_settled(input, id, run) {
            return;
        }

        let mut to = self.find_due_pools(id, run);
        if awaits_nodes(input, id, pools, self.growth) {
            // A node is already on its way, so move the run only if it can start in its home pool.
            let home = state.home_pool(id);
            to.retain(|(to, _)| Some(*to) == home && can_start_in(input, *to, id, pools, self.growth));
        }
        move_run(input, id, &to, pools, self.growth, self.plan);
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
    let pools = PoolsView::of(index);
    let mut growth = Growth::of(input);
    let Some((run, pool)) = state.run(id).and_then(|run| Some((run, state.pool(run.pool)?))) else {
        return found;
    };
    if awaits_nodes(input, id, pools, &mut growth) {
        return found;
    }

    for FallbackRoute { to, due } in Routes::new(input).find(id, run) {
        let name = to.1.settings.name.clone();
        match find_obstacle(input, id, run, to, pools, &mut growth) {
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
