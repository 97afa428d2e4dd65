//! Finds and formats the blockers that come from sharing a pool: the shares of people, owners and borrowers, protected
//! runs, yields, and the CPUs and memory that are reserved for GPUs.

use super::blocker::{Blocker, PersonShare};
use super::fork::IndexedFork;
use super::queue_position::QueuePosition;
use super::quota_blockers::copy_ledger;
use super::usable_capacity::UsableCapacity;
use super::wording::{amount, count, format_free, list_runs};
use crate::access::principal;
use crate::command::StopRule;
use crate::duration::format_span;
use crate::ids::RunId;
use crate::index::{Queue, Rank};
use crate::plan::{PoolConstraints, PoolShares, ProspectiveStop, StopOutlook, list_prospective_stops};
use crate::resources::Need;
use crate::sorting::CompactSort;
use crate::state::pools::Pool;
use crate::state::runs::Run;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The maximum number of other people or runs that a blocker names.
const NAMED: usize = 4;

/// Returns the reasons, other than the shares of teams, why later runs come before `run`.
pub(super) fn find_order_blockers(
    present: &IndexedFork,
    (id, run): (RunId, &Run),
    pool: &Pool,
    position: QueuePosition,
) -> impl Iterator<Item = Blocker> + use<> {
    let state = present.state();
    let owner = position.first_owner.and_then(|first| {
        let (run, team) = (state.run(first)?.name.to_string(), state.charged_team(first).to_owned());
        Some(Blocker::OwnerFirst { pool: pool.settings.name.clone(), team, run })
    });
    owner.into_iter().chain(position.by_person.then(|| compare_people(present, id, run, pool)))
}

/// Returns a blocker if the planner keeps quota that the run would take for an earlier run.
pub(super) fn find_own_run_first(
    present: &mut IndexedFork,
    id: RunId,
    run: &Run,
    pool: &Pool,
) -> Option<Blocker> {
    let input =
        Some(present.fork.plan_input()).filter(|input| input.state.run_quota().covers(&pool.settings))?;
    let crate::plan::Plan { promised, kept, .. } =
        crate::plan::plan(&input, &mut present.index, &BTreeSet::from([run.pool]));
    let (state, shares) = (input.state, PoolShares::new(&input, pool));
    let is_own = |first: RunId| principal::user_of(state.owner(first)) == principal::user_of(state.owner(id));
    let mut ahead = promised.into_iter().filter(|first| shares.is_ahead(*first, id));
    if let Some(first) = ahead.clone().find(|first| is_own(*first)) {
        return Some(Blocker::OwnRunFirst { run: state.run(first)?.name.to_string() });
    }
    let first = ahead.find(|first| kept.iter().any(|kept| kept.run == *first))?;
    let name = &state.run(first)?.name;
    Some(Blocker::LimitRule {
        rule: format!("it may not take the quota that {name} needs for its reservation"),
    })
}

/// Returns a blocker if `run` is backfilled by its time limit instead of its expected time.
pub(super) fn find_overrun_rule(run: &Run) -> Option<Blocker> {
    let limit = format_span(run.backfill_time()?.0);
    let rule = format!(
        "it is backfilled by its time limit of {limit}, because a run of its user exceeded its `expected_time`"
    );
    Some(Blocker::LimitRule { rule })
}

fn compare_people(present: &IndexedFork, id: RunId, run: &Run, pool: &Pool) -> Blocker {
    let (team, own) = (run.team(), principal::user_of(present.state().owner(id)));
    let mut first_runs: BTreeMap<&str, Rank> = BTreeMap::new();
    let lanes = present.index.queue(run.pool).into_iter().flat_map(Queue::lanes);
    for lane in lanes.filter(|lane| lane.team() == team) {
        if let Some((rank, _)) = lane.order().runs().next() {
            first_runs.entry(lane.user()).and_modify(|first| *first = rank.min(*first)).or_insert(rank);
        }
    }
    let people: Vec<(&str, RunId)> = first_runs.iter().map(|(user, rank)| (*user, rank.run())).collect();
    let input = present.fork.plan_input();
    let shares = PoolShares::new(&input, pool).list_personal_shares(team, &people);
    let mut shares: Vec<_> = shares.into_iter().zip(first_runs.keys()).collect();
    shares.compact_sort_by_key(|(share, _)| *share);
    let all = shares.iter().map(|(share, _)| share.over / share.under.max(1)).sum::<u128>().max(1);
    let named = shares.into_iter().enumerate().filter(|(at, (_, user))| *at < NAMED || **user == own);
    let shares = named.map(|(_, (share, user))| PersonShare {
        user: (*user).to_owned(),
        percent: ((share.over / share.under.max(1) * 100 + all / 2) / all) as u32,
    });
    let pool = pool.settings.name.clone();
    Blocker::PersonalShare { pool, team: team.to_owned(), user: own.to_owned(), shares: shares.collect() }
}

/// Returns a `Blocker::KeptForGpus` or a rule if `run` would fit, except for the CPUs and memory that the pool
/// reserves for its GPUs.
pub(super) fn find_gpu_reserve(present: &IndexedFork, id: RunId, run: &Run, pool: &Pool) -> Option<Blocker> {
    let (state, input) = (present.state(), present.fork.plan_input());
    let Need::Part(need) = run.need else { return None };
    let share = state.find_run_rules(run.pool, None).find_share_of_gpu()?;
    let constraints = PoolConstraints::find(&input, run.pool, state.run_quota())?;
    let spare = constraints.find_spare(run.need)?;
    let (mut allowed, mut restricted) = (0, Vec::new());
    let hosts = present.index.pool_nodes(run.pool)?.hosts(&run.need);
    for (node, fitting) in hosts.into_iter().filter(|(node, _)| state.fulfils(*node, id)) {
        let left = spare.get(&node).filter(|left| left.count_fits(&need) < fitting);
        allowed += u64::from(left.map_or(fitting, |left| left.count_fits(&need)));
        restricted.extend(left.map(|left| left.find_left()));
    }
    let best = restricted.iter().max().filter(|_| allowed < u64::from(run.members()))?;
    if need.gpu_milli > 0 {
        let (pool, share) = (&pool.settings.name, amount(&share));
        let rule = format!(
            "it asks for more than its fraction of the {share} that pool {pool} keeps for each GPU, and what is free is kept for other GPUs"
        );
        return Some(Blocker::LimitRule { rule });
    }
    Some(Blocker::KeptForGpus {
        pool: pool.settings.name.clone(),
        need: amount(&need),
        per_gpu: amount(&share),
        nodes: restricted.len() as u64,
        best_spare: format_free(best, &need),
    })
}

/// Returns blockers that name the runs which will give way to `run`, and those that it could preempt if they were not
/// protected. This is for a run that does not fit in a pool that cannot grow.
pub(super) fn find_stop_blockers(present: &IndexedFork, id: RunId, run: &Run, pool: &Pool) -> Vec<Blocker> {
    let (state, input) = (present.state(), present.fork.plan_input());
    let constraints = PoolConstraints::find(&input, run.pool, &copy_ledger(present, id));
    let capacity = UsableCapacity::new(&input, &present.index, (id, run), pool);
    let (scenario, pool) = (capacity.to_scenario(constraints.as_ref()), || pool.settings.name.clone());
    let name_runs = |stops: &[&ProspectiveStop]| {
        let runs = BTreeSet::from_iter(stops.iter().map(|stop| stop.run));
        let names = runs.iter().take(NAMED).filter_map(|run| Some(state.run(*run)?.name.to_string()));
        (Vec::from_iter(names), runs.len().saturating_sub(NAMED) as u64)
    };
    let Some(stops) = list_prospective_stops(&scenario, id, StopOutlook::Later) else {
        let stops = list_prospective_stops(&scenario, id, StopOutlook::Unprotected).unwrap_or_default();
        let is_protected = |stop: &&ProspectiveStop| state.run(stop.run).is_some_and(Run::is_protected);
        let mut blockers = Vec::new();

        let (runs, others) = name_runs(&Vec::from_iter(stops.iter().filter(is_protected)));
        if !runs.is_empty() {
            blockers.push(Blocker::Protected { pool: pool(), runs, others });
        }
        let (runs, others) = name_runs(&Vec::from_iter(stops.iter().filter(|stop| stop.is_exhausted)));
        if !runs.is_empty() {
            let runs = format_runs(&runs, others);
            let rule = format!(
                "it cannot preempt {runs}, because a run that was stopped ten times no longer gives way for a fair share"
            );
            blockers.push(Blocker::LimitRule { rule });
        }
        return blockers;
    };
    let describe = |rule: StopRule| {
        let stops = Vec::from_iter(stops.iter().filter(|stop| stop.rule == rule));
        let left_ms = stops.iter().map(|stop| stop.from).min()?.since(input.now).0;
        let (pool, (runs, others)) = (pool(), name_runs(&stops));
        Some(match rule {
            StopRule::Yield => Blocker::AwaitsYield { pool, runs, others, left_ms },
            StopRule::Move => Blocker::AwaitsMove { pool, runs, others },
            StopRule::Shrink => Blocker::AwaitsShrink { pool, runs, others, left_ms },
            _ => {
                let teams =
                    BTreeSet::from_iter(stops.iter().map(|stop| state.charged_team(stop.run).to_owned()));
                Blocker::Reclaims {
                    pool,
                    team: state.charged_team(id).to_owned(),
                    borrowers: Vec::from_iter(teams),
                    left_ms,
                }
            }
        })
    };
    let rules = [StopRule::Guarantee, StopRule::Shrink, StopRule::Yield, StopRule::Move];
    rules.into_iter().filter_map(describe).collect()
}

/// Formats the names in `runs`, followed by the number of `others` that are not named.
fn format_runs(runs: &[String], others: u64) -> String {
    match others {
        0 => list_runs(&runs.iter().map(String::as_str).collect::<Vec<_>>()),
        others => format!("runs {} and {}", runs.join(", "), count(others, "other")),
    }
}

/// Writes the sentence for a blocker that comes from sharing a pool.
pub(super) fn write_sharing_reason(f: &mut fmt::Formatter<'_>, blocker: &Blocker) -> fmt::Result {
    match blocker {
        Blocker::PersonalShare { pool, team, user, shares } => write_shares(f, pool, team, user, shares),
        Blocker::OwnerFirst { pool, team, run } => write!(
            f,
            "it would borrow in pool {pool}, so it comes after run {run}, which is within the guarantee of team {team}"
        ),
        Blocker::Reclaims { pool, team, borrowers, left_ms } => {
            let borrowers = borrowers.iter().map(|team| name_team(team)).collect::<Vec<_>>().join(" and ");
            write!(
                f,
                "it is within the guarantee of team {team}, which takes back what pool {pool} has lent to {borrowers}"
            )?;
            match left_ms {
                0 => Ok(()),
                left => write!(f, ", in {} at the earliest (`min_run_time`)", format_span(*left)),
            }
        }
        Blocker::Protected { runs, others, .. } => {
            let verb = if runs.len() == 1 { "has" } else { "have" };
            write!(f, "it cannot preempt {}, which {verb} `preemptible: false`", format_runs(runs, *others))
        }
        Blocker::LimitRule { rule } => f.write_str(rule),
        Blocker::OwnRunFirst { run } => {
            write!(f, "its user's quota is kept for run {run}, which is ahead of it")
        }
        Blocker::Preempting { runs } => {
            write!(f, "it waits for {} to stop; what that frees is kept for it", format_runs(runs, 0))
        }
        Blocker::Yielded { for_ms } => write!(
            f,
            "it yielded at a checkpoint {} ago to a run that has had less time, and keeps its place in the queue",
            format_span(*for_ms)
        ),
        Blocker::AwaitsYield { runs, others, left_ms, .. } => {
            write!(f, "{} may yield to it at ", format_runs(runs, *others))?;
            match left_ms {
                0 => write!(f, "the next checkpoint"),
                left => write!(f, "a checkpoint, in {} at the earliest (`yield_after`)", format_span(*left)),
            }
        }
        Blocker::AwaitsMove { runs, others, .. } => {
            write!(f, "{} may move for it at the next checkpoint (`defragment`)", format_runs(runs, *others))
        }
        Blocker::AwaitsShrink { runs, others, left_ms, .. } => {
            write!(f, "elastic {} can shrink for it", format_runs(runs, *others))?;
            match left_ms {
                0 => Ok(()),
                left => write!(f, ", at a checkpoint or else in {}", format_span(*left)),
            }
        }
        Blocker::KeptForGpus { pool, need, per_gpu, nodes, best_spare } => write!(
            f,
            "it needs {need} and no GPU, but pool {pool} keeps {per_gpu} for each GPU; on the {} with free capacity, \
             that leaves it {best_spare} at most",
            count(*nodes, "node")
        ),
        _ => Ok(()),
    }
}

fn write_shares(
    f: &mut fmt::Formatter<'_>,
    pool: &str,
    team: &str,
    user: &str,
    shares: &[PersonShare],
) -> fmt::Result {
    let format = |share: &PersonShare| format!("{} has {}%", share.user, share.percent);
    let (own, others): (Vec<_>, Vec<_>) = shares.iter().partition(|share| share.user == user);
    let group = if team.is_empty() { String::new() } else { format!(" of team {team}") };
    let others = others.into_iter().map(format).collect::<Vec<_>>().join(", ");
    write!(f, "in pool {pool}, the person{group} with the lowest share of its use goes next: {others}")?;
    own.into_iter().try_for_each(|own| write!(f, "; {}", format(own)))
}

fn name_team(team: &str) -> String {
    if team.is_empty() { "runs without a team".to_owned() } else { format!("team {team}") }
}
