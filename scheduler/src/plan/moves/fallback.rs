//! Moves runs from a pool that can get no node: to the pool's fallbacks, or to a dedicated pool if their low-priority
//! VMs were evicted too often.

use super::deadlines::behind_at;
use super::run_moves::{MoveResult, find_dedicated_pools, find_destination, move_run};
use crate::ids::{PoolId, RunId};
use crate::index::Queue;
use crate::mutants::{self, Mutant};
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::placement::unplaced::Unplaced;
use crate::plan::scaling::pool_growth::{Growth, PoolsView};
use crate::resources::Tier;
use crate::state::State;
use crate::state::pools::Pool;

/// How many runs of a pool move in one pass.
const MOVES_PER_PASS: usize = 256;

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
    let evicted =
        queue.evicted_too_often().filter(|_| pool.settings.tier == Tier::LowPriority).take(MOVES_PER_PASS);
    for run in evicted {
        // Changes in the other pools do not mark this one, so it must be planned again before long.
        plan.waits = true;
        move_run(input, run, &find_dedicated_pools(input.state, pool), pools, growth, plan);
    }
    let fallbacks = &pool.settings.policy.fallbacks;
    let coming = pools.nodes.pool(id).is_some_and(|nodes| nodes.coming().next().is_some());
    // Nodes on their way are for the runs that wait: only runs that are left after that may move.
    if unplaced.is_empty()
        || fallbacks.is_empty()
        || coming
        || (growth.nodes(id, pool) > 0 && !mutants::is(Mutant::LeaveHome))
    {
        return;
    }
    let named = fallbacks.iter().filter_map(|name| input.state.find_pool(pool.workspace, name));
    let others: Vec<(PoolId, &Pool)> = named.collect();
    let decided = plan.decided_runs();
    let cheap: Vec<(PoolId, &Pool)> =
        others.iter().copied().filter(|(_, other)| other.settings.tier == Tier::LowPriority).collect();
    let mut moves_left = MOVES_PER_PASS;
    let mut must_check_capacity = true;
    for (_, _, shape) in queue.shapes() {
        // The fallbacks are usually full, or fill up after a few moves, so check that before walking the rest of the queue.
        if must_check_capacity && !any_can_move(input, queue, &others, pools, growth, plan) {
            return;
        }
        must_check_capacity = false;
        plan.steps += 1;
        let runs = shape.runs().map(|(rank, _)| rank.run()).filter(|run| !decided.contains(run));
        for run in runs.take(MOVES_PER_PASS) {
            // A run that is on schedule for its deadline waits for a low-priority VM.
            let waits = input.state.run(run).and_then(|run| behind_at(run, &others));
            let in_time = waits.is_some_and(|until| until > input.now);
            let candidates = if in_time { &cheap } else { &others };
            let suitable = suitable_for(input.state, run, candidates);
            let candidates = suitable.as_ref().unwrap_or(candidates);
            let result = move_run(input, run, candidates, pools, growth, plan);
            if result == MoveResult::Moved {
                moves_left -= 1;
                must_check_capacity = true;
            }
            if moves_left == 0 {
                return;
            }
            // The runs behind it have the same demand, and no more candidates.
            if result == MoveResult::NoPool && !in_time && candidates.len() == others.len() {
                break;
            }
        }
    }
}

/// The fallbacks that suit a serverless run, in its own order; `None` if all do. Another run may have added sizes with
/// another GPU model. The pools that an operator has added come first.
fn suitable_for<'a>(
    state: &State,
    run: RunId,
    all: &[(PoolId, &'a Pool)],
) -> Option<Vec<(PoolId, &'a Pool)>> {
    let suitable = &state.settings(run)?.suitable_pools;
    let own = suitable.iter().filter_map(|wanted| all.iter().find(|(id, _)| id == wanted));
    let of_operator = all.iter().filter(|(_, pool)| !pool.is_serverless());
    (!suitable.is_empty()).then(|| of_operator.chain(own).copied().collect())
}

/// Whether one of these pools can get the nodes for any demand in the queue.
fn any_can_move(
    input: &PlanInput<'_>,
    queue: &Queue,
    to: &[(PoolId, &Pool)],
    pools: PoolsView<'_>,
    growth: &mut Growth<'_>,
    plan: &mut Plan,
) -> bool {
    let mut is_found = false;
    plan.steps += queue.search(|_, demands| {
        let may_move = !is_found && find_destination(input, &demands.bounds.min, to, pools, growth).is_some();
        is_found |= may_move && demands.is_item();
        may_move
    });
    is_found
}
