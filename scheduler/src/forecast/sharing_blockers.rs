//! Finds and formats the blockers that come from sharing a pool: the shares of people, owners and borrowers, protected
//! runs, yields, and the CPUs and memory that are reserved for GPUs.
//!
//! At a checkpoint, a run may *yield* its resources to one that has had less time, *move* to other nodes to make room, or
//! *shrink* if it is elastic.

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
use crate::state::State;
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
) -> Vec<Blocker> {
    let state = present.state();
    let mut blockers = Vec::new();

    if let Some(first) = position.first_owner
        && let Some(owner) = state.run(first)
    {
        let team = state.charged_team(first).to_owned();
        blockers.push(Blocker::OwnerFirst {
            pool: pool.settings.name.clone(),
            team,
            run: owner.name.to_string(),
        });
    }
    if position.by_person {
        blockers.push(compare_people(present, id, run, pool));
    }
    blockers
}

/// Returns a blocker if the planner keeps quota that the run would take for an earlier run.
pub(super) fn find_own_run_first(
    present: &mut IndexedFork,
    id: RunId,
    run: &Run,
    pool: &Pool,
) -> Option<Blocker> {
    let input = present.fork.plan_input();
    let state = input.state;
    if !state.run_quota().covers(&pool.settings) {
        return None;
    }

    // Plan the pool again to learn which of the earlier runs have been promised quota.
    let crate::plan::Plan { promised, kept, .. } =
        crate::plan::plan_unrehearsed(&input, &mut present.index, &BTreeSet::from([run.pool]));
    let shares = PoolShares::new(&input, pool);
    let mut ahead = promised.into_iter().filter(|first| shares.is_ahead(*first, id));

    let is_own = |first: RunId| principal::user_of(state.owner(first)) == principal::user_of(state.owner(id));
    if let Some(first) = ahead.clone().find(|first| is_own(*first)) {
        return Some(Blocker::OwnRunFirst { run: state.run(first)?.name.to_string() });
    }

    // Another user's run is named only if it has a reservation.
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

/// Returns a `Blocker::PersonalShare` with the shares of the people in the run's team who are waiting.
fn compare_people(present: &IndexedFork, id: RunId, run: &Run, pool: &Pool) -> Blocker {
    let team = run.team();
    let own = principal::user_of(present.state().owner(id));

    // Each person competes with their first waiting run.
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

    // Name the lowest shares and that of the run's user, as rounded percentages of the sum of all.
    let total = shares.iter().map(|(share, _)| share.over / share.under.max(1)).sum::<u128>().max(1);
    let named = shares.into_iter().enumerate().filter(|(at, (_, user))| *at < NAMED || **user == own);
    let shares = named.map(|(_, (share, user))| PersonShare {
        user: (*user).to_owned(),
        percent: ((share.over / share.under.max(1) * 100 + total / 2) / total) as u32,
    });

    let pool = pool.settings.name.clone();
    Blocker::PersonalShare { pool, team: team.to_owned(), user: own.to_owned(), shares: shares.collect() }
}

/// Returns a `Blocker::KeptForGpus` or a rule if `run` would fit, except for the CPUs and memory that the pool
/// reserves for its GPUs.
pub(super) fn find_gpu_reserve(present: &IndexedFork, id: RunId, run: &Run, pool: &Pool) -> Option<Blocker> {
    let state = present.state();
    let input = present.fork.plan_input();
    // The exits below mean that no reserve applies: the run takes whole nodes, the pool reserves nothing, or this need may
    // use the reserve. `share` is the reserve for one GPU, and `spare` what each node has beyond its reserve.
    let Need::Part(need) = run.need else { return None };
    let no_run_class = None;
    let share = state.find_run_rules(run.pool, no_run_class).find_share_of_gpu()?;
    let constraints = PoolConstraints::find(&input, run.pool, state.run_quota())?;
    let spare = constraints.find_spare(run.need)?;

    // Count the elements that fit despite the reserve, and note what it leaves on the nodes where it is in the way.
    let mut allowed_elements = 0;
    let mut left_on_restricted_nodes = Vec::new();
    let hosts = present.index.pool_nodes(run.pool)?.hosts(&run.need);
    for (node, fitting) in hosts.into_iter().filter(|(node, _)| state.fulfils(*node, id)) {
        if let Some(left) = spare.get(&node)
            && left.count_fits(&need) < fitting
        {
            allowed_elements += u64::from(left.count_fits(&need));
            left_on_restricted_nodes.push(left.find_left());
        } else {
            allowed_elements += u64::from(fitting);
        }
    }
    if allowed_elements >= u64::from(run.members()) {
        return None;
    }
    let best = left_on_restricted_nodes.iter().max()?;

    // `KeptForGpus` is worded for a run without GPUs. One with a fraction of a GPU gets a sentence of its own.
    if need.gpu_milli > 0 {
        let pool = &pool.settings.name;
        let share = amount(&share);
        let rule = format!(
            "it asks for more than its fraction of the {share} that pool {pool} keeps for each GPU, and what is free is kept for other GPUs"
        );
        return Some(Blocker::LimitRule { rule });
    }
    Some(Blocker::KeptForGpus {
        pool: pool.settings.name.clone(),
        need: amount(&need),
        per_gpu: amount(&share),
        nodes: left_on_restricted_nodes.len() as u64,
        best_spare: format_free(best, &need),
    })
}

/// Returns blockers that name the runs which will give way to `run`, and those that it could preempt if they were not
/// protected. This is for a run that does not fit in a pool that cannot grow.
pub(super) fn find_stop_blockers(present: &IndexedFork, id: RunId, run: &Run, pool: &Pool) -> Vec<Blocker> {
    let state = present.state();
    let input = present.fork.plan_input();
    let constraints = PoolConstraints::find(&input, run.pool, &copy_ledger(present, id));
    let capacity = UsableCapacity::new(&input, &present.index, (id, run), pool);
    // The scenario is the pool as it will be once the attempts that are stopping have ended.
    let scenario = capacity.to_scenario(constraints.as_ref());

    // Find the stops that would make room, assuming that runs save their next checkpoints (`Later`). If there are none, ask
    // again as if no run were protected from preemption, to see whether protections are the cause.
    let Some(stops) = list_prospective_stops(&scenario, id, StopOutlook::Later) else {
        let stops = list_prospective_stops(&scenario, id, StopOutlook::Unprotected).unwrap_or_default();
        return describe_protections(state, pool, &stops);
    };

    // Each rule that stops a run gets one blocker, with the time of its first stop.
    let mut blockers = Vec::new();
    for rule in [StopRule::Guarantee, StopRule::Shrink, StopRule::Yield, StopRule::Move] {
        let stops = Vec::from_iter(stops.iter().filter(|stop| stop.rule == rule));
        let Some(first) = stops.iter().map(|stop| stop.from).min() else { continue };
        let left_ms = first.since(input.now).0;
        let pool = pool.settings.name.clone();
        // A few runs are named, and `others` counts the rest.
        let (runs, others) = name_stopped_runs(state, &stops);

        blockers.push(match rule {
            StopRule::Yield => Blocker::AwaitsYield { pool, runs, others, left_ms },
            StopRule::Move => Blocker::AwaitsMove { pool, runs, others },
            StopRule::Shrink => Blocker::AwaitsShrink { pool, runs, others, left_ms },
            // `StopRule::Guarantee`: the run's team reclaims what it has lent.
            _ => {
                let team = state.charged_team(id).to_owned();
                let teams =
                    BTreeSet::from_iter(stops.iter().map(|stop| state.charged_team(stop.run).to_owned()));
                Blocker::Reclaims { pool, team, borrowers: Vec::from_iter(teams), left_ms }
            }
        });
    }
    blockers
}

/// Returns blockers that name the runs among `stops` which are protected, by their jobs or by the number of their stops.
fn describe_protections(state: &State, pool: &Pool, stops: &[ProspectiveStop]) -> Vec<Blocker> {
    let mut blockers = Vec::new();

    let is_protected = |stop: &&ProspectiveStop| state.run(stop.run).is_some_and(Run::is_protected);
    let (runs, others) = name_stopped_runs(state, &Vec::from_iter(stops.iter().filter(is_protected)));
    if !runs.is_empty() {
        blockers.push(Blocker::Protected { pool: pool.settings.name.clone(), runs, others });
    }

    let (runs, others) =
        name_stopped_runs(state, &Vec::from_iter(stops.iter().filter(|stop| stop.is_exhausted)));
    if !runs.is_empty() {
        let runs = format_runs(&runs, others);
        let rule = format!(
            "it cannot preempt {runs}, because a run that was stopped ten times no longer gives way for a fair share"
        );
        blockers.push(Blocker::LimitRule { rule });
    }
    blockers
}

/// Returns the names of the first runs that `stops` affect, and the number of the others.
fn name_stopped_runs(state: &State, stops: &[&ProspectiveStop]) -> (Vec<String>, u64) {
    let runs = BTreeSet::from_iter(stops.iter().map(|stop| stop.run));
    let names = runs.iter().take(NAMED).filter_map(|run| Some(state.run(*run)?.name.to_string()));
    (Vec::from_iter(names), runs.len().saturating_sub(NAMED) as u64)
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
