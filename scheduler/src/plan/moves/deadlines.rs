//! Keeps runs with a deadline on low-priority VMs while they are on schedule. A run that falls behind without a VM
//! moves to a dedicated pool, and one that gets ahead there moves back. A run also moves once it has waited for the time
//! in its `dedicated_after`.

use super::routes::{Routes, waiting_since};
use super::run_moves::{
    MoveTarget, RunMoves, find_dedicated_pools, keep_permitted_pools, list_deadline_pools,
};
use crate::command::PlanCommand;
use crate::ids::{PoolId, RunId};
use crate::index::Index;
use crate::mutants::{self, Mutant};
use crate::plan::assertions::must_exist;
use crate::plan::pass::{Plan, PlanInput};
use crate::plan::scaling::node_count::elements_per_node;
use crate::plan::scaling::node_request::NodeRequest;
use crate::plan::scaling::pool_growth::count_lost_nodes;
use crate::resources::Tier;
use crate::state::deadline::Deadline;
use crate::state::pools::Pool;
use crate::state::runs::Run;
use crate::time::Millis;
use std::collections::BTreeMap;

/// The maximum number of runs with a deadline that one pass checks. The next pass starts with a different run.
const RUNS_PER_PASS: usize = 1024;

/// The dedicated pools to which the runs of each pool may move.
type DedicatedPools<'a> = BTreeMap<PoolId, PoolList<'a>>;
pub(super) type PoolList<'a> = Vec<(PoolId, &'a Pool)>;

/// A run with a deadline, its pool, and the dedicated pools to which it may move.
struct DeadlineRun<'a> {
    id: RunId,
    run: &'a Run,
    pool: &'a Pool,
    others: &'a [(PoolId, &'a Pool)],
}

/// Moves runs with a deadline between low-priority and dedicated pools, according to their progress.
pub(super) fn keep_deadlines(moves: &mut RunMoves<'_>, plan: &mut Plan) {
    let input = moves.input;
    let mut runs_with_deadline = moves.index.runs_with_deadline(input.now).take(RUNS_PER_PASS).peekable();
    if runs_with_deadline.peek().is_none() {
        return;
    }

    let decided = plan.decided_runs();
    let mut dedicated: DedicatedPools<'_> = BTreeMap::new();
    for id in runs_with_deadline.filter(|id| !decided.contains(id)) {
        let Some(run) = must_exist(input.state.run(id)) else { continue };
        let Some(pool) = input.state.pool(run.pool) else { continue };
        let all = dedicated.entry(run.pool).or_insert_with(|| find_dedicated_pools(input.state, pool));
        let others = &keep_permitted_pools(input.state, id, all);

        match pool.settings.tier {
            // The serverless queue chooses the tier of its waiting runs.
            _ if run.startable() > 0 && input.state.has_offer_of(id, Tier::Dedicated) => {}
            // An unfinished pass may not have tried to place the run.
            _ if run.startable() > 0 && plan.unfinished.contains(&run.pool) => {}
            Tier::LowPriority if run.startable() > 0 => {
                wait_or_move(moves, DeadlineRun { id, run, pool, others }, plan);
            }
            Tier::Dedicated if run.startable() > 0 => {
                move_anywhere(moves, DeadlineRun { id, run, pool, others }, plan);
            }
            Tier::Dedicated => return_to_low_priority(input, id, run, pool, plan),
            Tier::LowPriority => {}
        }
    }
}

/// Lists the runs that cannot afford to wait for a low-priority VM, each with its pool and the dedicated pools to which it may
/// move. Where `requests` are about to rent VMs, that includes the runs whose slack would end while those boot.
pub(super) fn list_late_runs<'a>(
    input: &PlanInput<'a>,
    index: &Index,
    requests: &[NodeRequest],
) -> Vec<(RunId, PoolId, PoolList<'a>)> {
    let state = input.state;
    let mut dedicated: DedicatedPools<'_> = BTreeMap::new();
    let mut late = Vec::new();
    let runs = index.runs_with_deadline(input.now).take(RUNS_PER_PASS);
    for id in runs.filter(|id| !state.has_offer_of(*id, Tier::Dedicated)) {
        let Some(run) = must_exist(state.run(id)).filter(|run| run.startable() > 0) else { continue };
        let Some(pool) = state.pool(run.pool).filter(|pool| pool.settings.tier == Tier::LowPriority) else {
            continue;
        };
        let all = dedicated.entry(run.pool).or_insert_with(|| find_dedicated_pools(state, pool));
        let others = keep_permitted_pools(state, id, all);
        let Some(deadline) = move_time(&others).and_then(|change| deadline(run, change)) else { continue };

        let mut passed = input.now.since(run.queued);
        if requests.iter().any(|request| request.pool == run.pool) {
            passed = passed.after(pool.usual_boot_time());
        }
        if deadline.is_last(worked(run), passed) && !mutants::is(Mutant::MissDeadline) {
            late.push((id, run.pool, others));
        }
    }
    late
}

/// Returns the `Deadline` of `run`, given that moving to another VM takes `change`, or `None` if the run has no
/// deadline or no expected time.
///
/// At least 1/40 of the work is counted for a move, so that long runs do not change VMs all the time.
fn deadline(run: &Run, change: Millis) -> Option<Deadline> {
    let settings = run.terms.as_deref()?;
    let work = settings.expected_time?;
    Some(Deadline { work, span: settings.deadline?, change: change.max(Millis(work.0 / 40)) })
}

fn worked(run: &Run) -> Millis {
    run.terms.as_ref().map_or(Millis::default(), |settings| settings.worked)
}

/// Returns the time until which `run` may wait for a low-priority VM, given that it can then move to one of the
/// `dedicated` pools. Returns `None` if the run has no deadline or `dedicated` is empty.
pub(crate) fn behind_at(run: &Run, dedicated: &[(PoolId, &Pool)]) -> Option<Millis> {
    let deadline = deadline(run, move_time(dedicated)?)?;
    Some(run.queued.after(deadline.behind_after(worked(run))).after(Millis(1)))
}

/// Returns the time that a run may need to resume in one of the `dedicated` pools, which is their longest boot time.
fn move_time(dedicated: &[(PoolId, &Pool)]) -> Option<Millis> {
    dedicated.iter().map(|(_, other)| other.usual_boot_time()).max()
}

/// How much a run that waits for a low-priority VM needs a dedicated one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    None,
    /// The run takes one unless a low-priority VM is coming.
    Behind,
    /// A low-priority VM that is not booting yet would be too late.
    Tight,
    /// Booting nodes may go to other runs, so a run with no slack before its deadline does not wait for them.
    Last,
}

/// Returns the urgency of the waiting run `id`, which could move to `pools`, and schedules a pass for when that rises.
pub(crate) fn find_urgency(
    input: &PlanInput<'_>,
    (id, run): (RunId, &Run),
    pools: &[(PoolId, &Pool)],
    plan: &mut Plan,
) -> Urgency {
    let mut urgency = Urgency::None;
    if let Some(time) = input.state.find_spot_timeout(id) {
        let due = waiting_since(run).after(time);
        if due <= input.now {
            urgency = Urgency::Behind;
        } else {
            plan.look_again_at(due);
        }
    }

    let Some(deadline) = move_time(pools).and_then(|change| deadline(run, change)) else { return urgency };
    let done = worked(run);
    let passed = input.now.since(run.queued);
    let boot_time = input.state.pool(run.pool).map_or(Millis(0), Pool::usual_boot_time);
    if mutants::is(Mutant::MissDeadline) {
        return urgency;
    }
    if deadline.is_behind(done, passed) {
        urgency = Urgency::Behind;
    } else {
        plan.look_again_at(run.queued.after(deadline.behind_after(done)).after(Millis(1)));
    }

    if deadline.is_last(done, passed) {
        Urgency::Last
    } else if urgency == Urgency::Behind && deadline.is_last(done, passed.after(boot_time)) {
        Urgency::Tight
    } else {
        urgency
    }
}

/// Moves a run that waits for a low-priority VM to a dedicated pool, once its urgency calls for that.
fn wait_or_move(
    moves: &mut RunMoves<'_>,
    DeadlineRun { id, run, pool, others }: DeadlineRun<'_>,
    plan: &mut Plan,
) {
    if find_urgency(moves.input, (id, run), others, plan) == Urgency::None {
        return;
    }

    plan.waits = true;
    if !is_coming(moves, (id, run), pool, 0) {
        moves.move_run(id, others, MoveTarget::AnyNodes, plan);
    }
}

/// Returns `true` if `run` has a claim, or `pool` has requested enough nodes for it or can do so. `lost` further ones come soon.
fn is_coming(moves: &mut RunMoves<'_>, (id, run): (RunId, &Run), pool: &Pool, lost: u64) -> bool {
    let demand = run.demand();
    let needed = u64::from(demand.members.div_ceil(elements_per_node(pool.capacity(), &demand.need)));
    let coming = moves.index.pool_nodes(run.pool).map_or(0, |nodes| nodes.coming().len() as u64);
    moves.input.state.is_promised_start(id) || coming + lost + moves.growth.nodes(run.pool, pool) >= needed
}

/// Moves a run that waits for a dedicated VM to any other pool that has a VM for it, unless its own pool is getting
/// one.
fn move_anywhere(
    moves: &mut RunMoves<'_>,
    DeadlineRun { id, run, pool, others }: DeadlineRun<'_>,
    plan: &mut Plan,
) {
    let input = moves.input;
    let Some(cheaper) = run.terms.as_ref().and_then(|settings| settings.cheaper) else { return };
    let lost = count_lost_nodes(input, (run.pool, pool), moves.index.nodes());
    if is_coming(moves, (id, run), pool, lost) {
        return;
    }
    plan.waits = true;

    // A late run would leave the low-priority pool at once, so the pools that it would then take come first.
    let mut anywhere = others.to_vec();
    if let Some(from) = input.state.pool(cheaper) {
        anywhere = keep_permitted_pools(input.state, id, &find_dedicated_pools(input.state, from));
        anywhere.push((cheaper, from));
    }
    anywhere.retain(|(other, _)| *other != run.pool);
    moves.move_run(id, &anywhere, MoveTarget::AnyNodes, plan);
}

/// Sends `run` back to the low-priority pool from which it came, once it is far enough ahead of schedule.
fn return_to_low_priority(input: &PlanInput<'_>, id: RunId, run: &Run, pool: &Pool, plan: &mut Plan) {
    let Some(settings) = run.terms.as_deref() else { return };
    let first = run.elements.placed().next().and_then(|(_, fence)| input.state.attempt(fence));
    let Some(first) = first.filter(|first| first.stopping.is_none()) else { return };

    // Do not move back a run without checkpoints, which would restart from scratch, or a run that was evicted too
    // often.
    let was_evicted_too_often = settings.dedicated_after.is_some_and(|max| first.tries.evicted >= max);
    if !run.has_save() || run.is_protected() || was_evicted_too_often {
        return;
    }

    let state = input.state;
    let Some(from) = settings.cheaper.filter(|from| state.may_choose_pool(*from)) else { return };
    let Some(cheaper) = state.pool(from) else { return };
    if (1..cheaper.settings.size.hourly_price_micros).contains(&pool.settings.size.hourly_price_micros) {
        return;
    }

    // The run must not count as behind once it is back, so take the longest time with which any rule judges it there.
    let mut pools = find_dedicated_pools(state, cheaper);
    pools.extend(list_deadline_pools(state, id, cheaper));
    pools.extend(Routes::new(input).find_fallbacks(from));
    pools.extend([(from, cheaper), (run.pool, pool)]);
    let Some(change) = move_time(&pools) else { return };
    let Some(deadline) = deadline(run, change) else { return };

    // Only work up to the last checkpoint counts, because the move loses the rest.
    match deadline.ahead_in(settings.worked, input.now.since(run.queued)) {
        Some(Millis(0)) => plan.commands.push(PlanCommand::Postpone { run: id }),
        Some(more) => plan.look_again_at(input.now.after(more.max(Millis::seconds(1)))),
        None => {}
    }
}
