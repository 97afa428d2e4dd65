//! Finds and formats the blockers that come from sharing a pool: the shares of people, owners and borrowers, protected
//! runs, yields, and the CPUs and memory that are reserved for GPUs.

use super::blocker::{Blocker, PersonShare};
use super::fork::IndexedFork;
use super::queue_position::QueuePosition;
use super::quota_blockers::{copy_ledger, list_suitable_nodes};
use super::usable_capacity::UsableCapacity;
use super::wording::{amount, count, format_free, list_runs};
use crate::access::principal;
use crate::duration::format_span;
use crate::ids::{NodeId, RunId};
use crate::index::{Queue, Rank};
use crate::plan::{
    Challenger, PoolConstraints, PoolShares, Protection, Tenure, Tenures, find_yielding_level, list_victims,
};
use crate::resources::Need;
use crate::sorting::CompactSort;
use crate::state::pools::Pool;
use crate::state::quota::Now;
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

/// Returns a `Blocker::KeptForGpus` if `run` uses no GPUs and would fit, except for the CPUs and memory that the pool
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
        let left = spare.get(&node).filter(|left| left.times(&need) < fitting.into());
        allowed += left.map_or(fitting.into(), |left| left.times(&need));
        restricted.extend(left.copied());
    }
    let best = restricted.iter().max().filter(|_| allowed < run.members().into())?;
    Some(Blocker::KeptForGpus {
        pool: pool.settings.name.clone(),
        need: amount(&need),
        per_gpu: amount(&share),
        nodes: restricted.len() as u64,
        best_spare: format_free(best, &need),
    })
}

/// Returns a blocker that names the borrowers that `run` will preempt, or else the runs that it could preempt if they
/// were not protected. This is for a run that does not fit in a pool that cannot grow.
pub(super) fn find_preemption_blocker(
    present: &IndexedFork,
    id: RunId,
    run: &Run,
    pool: &Pool,
) -> Option<Blocker> {
    let (state, input, demand) = (present.state(), present.fork.plan_input(), run.demand());
    let constraints = PoolConstraints::find(&input, run.pool, &copy_ledger(present, id, run, pool));
    let nodes = list_open_nodes(present, (id, run), pool, constraints.as_ref());
    let (challenger, tenures) = (Challenger::new(&input, pool, id, run), Tenures::new(state, pool));
    // `min_run_time` protects an attempt only temporarily, so the attempt still counts as a possible victim.
    let min_run_time = pool.settings.policy.min_run_time;
    let (mut exposed, mut protected, mut borrowers) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for &node in &nodes {
        let is_owner =
            constraints.as_ref().is_some_and(|pool| pool.is_guaranteed_on(id, &demand, Some(node)));
        for victim in
            list_victims(state, node, Now { time: present.now().after(min_run_time), wall: input.wall })?
        {
            let attempt = state.attempt(victim.fence)?;
            let tenure = tenures.find(attempt);
            if challenger.may_stop(attempt, tenure, victim.protection, is_owner) {
                exposed.insert(victim.fence);
                let is_guest = state.charged_team(attempt.slot.run) != state.charged_team(id);
                if is_owner && is_guest && matches!(tenure, Tenure::Borrowed(_)) {
                    borrowers.push(attempt);
                }
            } else if victim.protection == Protection::Requested
                && challenger.may_stop(attempt, tenure, Protection::None, is_owner)
            {
                protected.insert(victim.fence);
            }
        }
    }
    let capacity = UsableCapacity::new(&input, &present.index, (id, run), pool);
    let pool_name = pool.settings.name.clone();
    if capacity.fits_without(&nodes, &|fence| exposed.contains(&fence)) {
        let left = borrowers.iter().map(|attempt| attempt.placed.after(min_run_time)).min()?;
        let teams: BTreeSet<&str> =
            borrowers.iter().map(|other| state.charged_team(other.slot.run)).collect();
        return Some(Blocker::Reclaims {
            pool: pool_name,
            team: state.charged_team(id).to_owned(),
            borrowers: teams.into_iter().map(str::to_owned).collect(),
            left_ms: left.since(present.now()).0,
        });
    }
    capacity.fits_without(&nodes, &|fence| exposed.contains(&fence) || protected.contains(&fence)).then(
        || {
            let runs: BTreeSet<RunId> =
                protected.iter().filter_map(|fence| Some(state.attempt(*fence)?.slot.run)).collect();
            let names = runs.iter().take(NAMED).filter_map(|run| Some(state.run(*run)?.name.to_string()));
            let others = runs.len().saturating_sub(NAMED) as u64;
            Blocker::Protected { pool: pool_name, runs: names.collect(), others }
        },
    )
}

/// Returns a blocker that names the long-running runs that may yield to `run`. This is for a run that does not fit in a
/// pool that cannot grow.
pub(super) fn find_yield_blocker(
    present: &IndexedFork,
    id: RunId,
    run: &Run,
    pool: &Pool,
) -> Option<Blocker> {
    let (state, input, now) = (present.state(), present.fork.plan_input(), present.now());
    let share = state.pool_options.get(&run.pool)?.yield_after?;
    let constraints = PoolConstraints::find(&input, run.pool, &copy_ledger(present, id, run, pool));
    let nodes = list_open_nodes(present, (id, run), pool, constraints.as_ref());
    let (challenger, tenures) = (Challenger::new(&input, pool, id, run), Tenures::new(state, pool));
    let (own_level, min_run_time) =
        (run.service().find_waiting_level(now), pool.settings.policy.min_run_time);
    let later = Now { time: now.after(min_run_time), wall: input.wall };
    let victims = nodes.iter().filter_map(|node| list_victims(state, *node, later)).flatten();
    let mut yielding = BTreeMap::new();
    for victim in victims.filter(|victim| victim.protection == Protection::None) {
        let attempt = state.attempt(victim.fence)?;
        let (slot, due) = (attempt.slot, attempt.placed.after(share.max(min_run_time)).max(now));
        // Expect a yield only from a run that has already saved a checkpoint, and that will not end before its turn is
        // over.
        let may_yield = state.run(slot.run)?.checkpoint(slot.element).is_some()
            && !(now..=due).contains(&attempt.stated_end())
            && find_yielding_level(state, attempt, share, due).is_some_and(|level| level > own_level)
            && challenger.may_take_turn_from(attempt, tenures.find(attempt));
        yielding.extend(may_yield.then_some((victim.fence, (due, slot.run))));
    }
    let (first, _) = *yielding.values().min()?;
    let capacity = UsableCapacity::new(&input, &present.index, (id, run), pool);
    capacity.fits_without(&nodes, &|fence| yielding.contains_key(&fence)).then(|| {
        let runs: BTreeSet<RunId> = yielding.values().map(|(_, run)| *run).collect();
        let names = runs.iter().take(NAMED).filter_map(|run| Some(state.run(*run)?.name.to_string()));
        Blocker::AwaitsYield {
            pool: pool.settings.name.clone(),
            runs: names.collect(),
            others: runs.len().saturating_sub(NAMED) as u64,
            left_ms: first.since(now).0,
        }
    })
}

/// Lists the nodes on which `run` could start if they were empty.
fn list_open_nodes(
    present: &IndexedFork,
    (id, run): (RunId, &Run),
    pool: &Pool,
    constraints: Option<&PoolConstraints<'_>>,
) -> Vec<NodeId> {
    let forbidden = constraints.map(|pool| pool.find_forbidden(id, run.need)).unwrap_or_default();
    let mut nodes = list_suitable_nodes(present.state(), id, run, pool);
    nodes.retain(|node| !forbidden.contains(node) && !present.fork.silent.contains(node));
    nodes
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
        Blocker::PersonalShare { pool, team, user, shares } => {
            let format = |share: &PersonShare| format!("{} has {}%", share.user, share.percent);
            let (own, others): (Vec<_>, Vec<_>) = shares.iter().partition(|share| share.user == *user);
            let group = if team.is_empty() { String::new() } else { format!(" of team {team}") };
            let others = others.into_iter().map(format).collect::<Vec<_>>().join(", ");
            write!(
                f,
                "in pool {pool}, the person{group} with the lowest share of its use goes next: {others}"
            )?;
            own.into_iter().try_for_each(|own| write!(f, "; {}", format(own)))
        }
        Blocker::OwnerFirst { pool, team, run } => write!(
            f,
            "it would borrow in pool {pool}, so it comes after run {run}, which is within the guarantee of team {team}"
        ),
        Blocker::Reclaims { pool, team, borrowers, left_ms } => {
            let name = |team: &String| {
                if team.is_empty() { "runs without a team".to_owned() } else { format!("team {team}") }
            };
            let borrowers = borrowers.iter().map(name).collect::<Vec<_>>().join(" and ");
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
        Blocker::KeptForGpus { pool, need, per_gpu, nodes, best_spare } => write!(
            f,
            "it needs {need} and no GPU, but pool {pool} keeps {per_gpu} for each GPU; on the {} with free capacity, \
             that leaves it {best_spare} at most",
            count(*nodes, "node")
        ),
        _ => Ok(()),
    }
}
