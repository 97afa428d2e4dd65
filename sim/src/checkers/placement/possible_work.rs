//! L3 and L7: checks that a run that fits on a node starts within some seconds, that a pool that may grow for waiting
//! runs does so, and that surplus nodes are released.
//!
//! Each pool is judged on its own, by a plain scan over its runs, nodes and limits. Only a reason that the scan itself
//! finds excuses a pool that does nothing.

use super::steady_pool::{WaitingRun, find_first, list_waiting};
use crate::naive::capacity::{NodeCounts, hosted, open};
use crate::naive::constraints::{NaiveConstraints, is_constrained};
use crate::naive::demand::{NaiveDemand, PassContext};
use crate::naive::elastic::count_kept_nodes;
use crate::naive::offers::{count_returning, find_asked_tier, find_cheapest, has_quota_for};
use crate::naive::quota::{NaiveQuota, over_quota};
use crate::naive::restrictions::is_restricted;
use crate::naive::run_quota::NaiveRunQuota;
use crate::naive::running::NaiveRunningLimit;
use crate::naive::runs;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::State;
use tidegate_scheduler::ids::{NodeId, PoolId, RunId};
use tidegate_scheduler::policy::Backfill;
use tidegate_scheduler::resources::{Need, Resources, Tier};
use tidegate_scheduler::state::nodes::{Node, NodePhase};
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::quota::Now;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_sim_base::Micros;

/// The maximum time for which an action may be possible without being taken.
const SOON: Micros = Micros::seconds(12);

/// How long quota may be held for nodes that are being released.
const QUOTA_HELD: Millis = Millis::seconds(300);

/// An action that the scheduler could take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Admissible {
    /// A run fits, and no run that may be ahead of it is blocked.
    Place(RunId),
    /// More elements wait than all nodes on their way could hold.
    Grow(RunId),
    /// The first run is short of nodes, and all missing ones could be requested.
    Complete(RunId),
    /// The time for which a failing node is set aside is over.
    Restore(NodeId),
    /// The pool has fewer nodes than its minimum.
    Refill,
    /// A node has been idle for too long, or has no attempts left and is draining or above a quota.
    GiveBack(NodeId),
}

/// A pool's newest attempt, newest node and number of waiting elements. As long as these change, the planner is working
/// on the pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct PoolProgress {
    attempt: u64,
    node: u64,
    waiting: u64,
}

#[derive(Default)]
pub(crate) struct PossibleWork {
    since: BTreeMap<PoolId, (PoolProgress, Micros)>,
}

/// The inputs of the scan besides the state.
pub(crate) struct ScanContext<'a> {
    /// Returns whether the leader has received nothing from a node's agent for a while, judged by the messages that
    /// really arrived.
    pub(crate) silent: &'a dyn Fn(NodeId) -> bool,
    pub(crate) now: Millis,
    pub(crate) wall: WallMicros,
    pub(crate) timeout: Millis,
}

fn waiting(state: &State, pool: PoolId) -> impl Iterator<Item = (RunId, &Run)> {
    state.runs().iter().filter(move |(_, run)| run.pool == pool && runs::startable(run) > 0)
}

fn nodes(state: &State, pool: PoolId) -> impl Iterator<Item = (NodeId, &Node)> {
    state.nodes().filter(move |(_, node)| node.pool == pool)
}

/// Returns the reason why `pool` may not grow now, or `None` if it may.
fn reason_not_to_grow(state: &State, id: PoolId, pool: &Pool, now: Millis) -> Option<String> {
    let all = nodes(state, id).count() as u32;
    let coming = nodes(state, id).filter(|(_, node)| node.is_coming()).count();
    if pool.deleting {
        return Some("it is being deleted".into());
    }
    if state.pool_drain(id).is_some() {
        return Some("a client drained it".into());
    }
    if all >= pool.settings.max_instances {
        return Some(format!("it has {all} of at most {} nodes", pool.settings.max_instances));
    }
    let available = NaiveQuota::of(state, |_| true).available(&pool.settings);
    if available < i64::from(pool.settings.size.capacity.vcpu) {
        return Some(format!("quota leaves it {available} vCPU"));
    }
    if quota_is_on_its_way(state, pool, now) {
        return Some("quota may be held for another run until released nodes are gone".into());
    }
    let failed = pool.boot_failures > 0 || state.scarce().of(pool).is_some();
    if failed && (state.retry_at(pool) > now || coming > 0) {
        return Some("its provider failed, and is only tried now and then".into());
    }
    None
}

/// Returns `true` if nodes that count against a quota of `pool` are being released, and have been for less than
/// `QUOTA_HELD`.
fn quota_is_on_its_way(state: &State, pool: &Pool, now: Millis) -> bool {
    let of = &pool.settings;
    let is_limited = state
        .quota()
        .keys()
        .any(|key| key.region == of.region && key.tier == of.tier && state.quota().allowance(&key).is_some());
    let near = |node: &Node| {
        let other = state.pool(node.pool).map(|pool| &pool.settings);
        other.is_some_and(|other| other.region == of.region && other.tier == of.tier)
    };
    let leaves = |node: &Node| !node.serves() && !node.is_cordoned() && node.since.after(QUOTA_HELD) > now;
    is_limited && state.nodes().any(|(_, node)| leaves(node) && near(node))
}

/// Returns a waiting run if the pool's waiting elements, excluding gangs, could never all fit on `nodes` empty nodes.
fn overflows(state: &State, id: PoolId, pool: &Pool, nodes: u64) -> Option<RunId> {
    let size = pool.capacity();
    let mut vcpu = 0;
    let mut memory = 0;
    let mut gpu = 0;
    let startable: u32 = waiting(state, id).map(|(_, run)| runs::startable(run)).sum();
    if startable > runs::running_allowance(state, pool.workspace) {
        // It is unknown which of the waiting runs the workspace's limit admits, so check only that the pool has any
        // node.
        let alone = nodes == 0 && !waiting(state, id).any(|(_, run)| runs::is_gang(run));
        return waiting(state, id).next().map(|(run, _)| run).filter(|_| alone);
    }
    for (run, entry) in waiting(state, id).filter(|(_, run)| !runs::is_gang(run)) {
        let Resources { vcpu: v, memory_mib: m, gpu_milli: g } = match entry.need {
            Need::WholeNode => *size,
            Need::Part(part) => part,
        };
        let count = u64::from(runs::startable(entry));
        vcpu += u64::from(v) * count;
        memory += m * count;
        gpu += u64::from(g) * count;
        let has = |each: u64| each * nodes;
        if vcpu > has(size.vcpu.into()) || memory > has(size.memory_mib) || gpu > has(size.gpu_milli.into()) {
            return Some(run);
        }
    }
    None
}

/// Returns how many new nodes `run` needs beside the free `places`, or `None` if it could not use a new node.
fn count_missing_nodes(
    pool: &Pool,
    constraints: &NaiveConstraints<'_>,
    run: &Run,
    places: &NodeCounts,
) -> Option<u64> {
    let there: u64 = places.values().copied().map(u64::from).sum();
    let each = hosted(pool.capacity(), &run.need).min(constraints.count_spare_fits(None, run.need));
    (each > 0).then(|| u64::from(NaiveDemand::of(run).members).saturating_sub(there).div_ceil(each.into()))
}

/// Returns whether an idle node of the pool `id` may be waiting for a run that stops, or that returns at its next save.
fn is_kept_for_savings(state: &State, id: PoolId, pool: &Pool) -> bool {
    state.claims().any(|(_, claim)| claim.pool == id) || count_returning(state, pool) > 0
}

/// Returns a node of `pool` that should have been released by now (L7), if any.
fn surplus_node(state: &State, id: PoolId, pool: &Pool, context: &ScanContext<'_>) -> Option<NodeId> {
    let emptied = |node: &Node| matches!(node.phase, NodePhase::Draining { .. }) && node.attempts.is_empty();
    let over = over_quota(state, Now { time: context.now, wall: context.wall });
    let is_shed = |id: &NodeId, node: &Node| node.is_idle() && over.contains(id);
    if let Some((node, _)) = nodes(state, id).find(|(id, node)| emptied(node) || is_shed(id, node)) {
        return Some(node);
    }
    let serving = nodes(state, id).filter(|(_, node)| node.is_ready() || node.is_coming()).count() as u32;
    if waiting(state, id).next().is_some()
        || is_kept_for_savings(state, id, pool)
        || serving <= runs::nodes_to_keep(state, id, pool, &BTreeSet::new())
    {
        return None;
    }
    let is_due = |node: &Node| {
        node.is_idle() && node.since.after(pool.settings.idle_time_before_scale_down) <= context.now
    };
    let mut due = nodes(state, id).filter(|(id, node)| is_due(node) && !(context.silent)(*id));
    due.nth(count_kept_nodes(state, id, pool, context.now) as usize).map(|(node, _)| node)
}

/// Returns an action that the scheduler could take for `pool` but has not taken, if any.
fn scan(state: &State, id: PoolId, pool: &Pool, context: &ScanContext<'_>) -> Option<Admissible> {
    if let Some(node) = surplus_node(state, id, pool, context) {
        return Some(Admissible::GiveBack(node));
    }
    let is_due = |node: &NodeId| state.set_aside_until(*node).is_some_and(|until| until <= context.now);
    if let Some(node) = nodes(state, id).map(|(node, _)| node).find(is_due) {
        return Some(Admissible::Restore(node));
    }
    let serving = nodes(state, id).filter(|(_, node)| node.is_ready() || node.is_coming()).count() as u32;
    if serving < pool.settings.min_instances && reason_not_to_grow(state, id, pool, context.now).is_none() {
        return Some(Admissible::Refill);
    }
    let has_claims = state.claims().any(|(_, claim)| claim.pool == id);
    if pool.deleting || has_claims || is_restricted(state, id, context.wall) {
        return None;
    }
    scan_queue(state, id, pool, context)
}

/// Returns `true` if the runs whose nodes boot in another pool may take the slots or the quota that a rental would need.
fn may_yield_to_booting_nodes(state: &State, id: PoolId, pool: &Pool) -> bool {
    let has_limit = state.workspace_of(pool.workspace).is_some_and(|own| own.limits.max_running.is_some());
    (has_limit || state.run_quota().covers(&pool.settings))
        && state.nodes().any(|(_, node)| node.pool != id && node.is_coming())
}

/// Returns `true` if a run of `queue` lacks quota by the time that a new node is ready, because a budget runs out.
fn is_limited_after_boot(
    state: &State,
    id: PoolId,
    pool: &Pool,
    queue: &[WaitingRun<'_>],
    context: &ScanContext<'_>,
) -> bool {
    let boot = pool.usual_boot_time();
    is_constrained(state, id) && {
        let ready = Now { time: context.now.after(boot), wall: context.wall.after(boot) };
        let constraints = NaiveConstraints::new(state, id, pool, &NaiveRunQuota::for_pass(state, ready));
        queue.iter().any(|one| constraints.is_limited(one.id, &NaiveDemand::of(one.run)))
    }
}

/// Returns a start or a request for nodes that the waiting runs of `pool` certainly call for.
fn scan_queue(state: &State, id: PoolId, pool: &Pool, context: &ScanContext<'_>) -> Option<Admissible> {
    let ScanContext { now, wall, timeout, .. } = *context;
    let mut queue = Some(list_waiting(state, id, pool)).filter(|queue| !queue.is_empty())?;
    let silent = nodes(state, id).map(|(node, _)| node).filter(|node| (context.silent)(*node)).collect();
    let seen = PassContext { silent: &silent, now, wall, reserve_after: timeout };
    let limit = Some(NaiveRunningLimit::of(state, pool.workspace, &seen)).filter(|limit| limit.is_exact)?;
    let quota = is_constrained(state, id)
        .then(|| NaiveRunQuota::for_pass(state, Now { time: now, ..state.moment() }));
    let constraints = NaiveConstraints::new(state, id, pool, &quota.unwrap_or_default());
    // The explorer judges which runs have to wait behind one that lacks quota.
    let may_lack_quota = |one: &WaitingRun<'_>| {
        constraints.depends_on_node(one.run.need) || constraints.is_limited(one.id, &NaiveDemand::of(one.run))
    };
    if queue.iter().any(may_lack_quota) {
        return None;
    }
    queue.retain(|one| NaiveDemand::of(one.run).members <= limit.for_run(state, one.id, one.run));
    let capacity = open(state, id, pool, &silent, Now { time: context.now, wall: context.wall });
    let list_places =
        |run: &Run| constraints.limit_to_spare(run.need, capacity.count_free(&run.need, &BTreeSet::new()));
    let (fitting, blocked): (Vec<WaitingRun<'_>>, Vec<_>) =
        queue.iter().partition(|one| capacity.is_enough(&NaiveDemand::of(one.run), &list_places(one.run)));
    let is_first = |one: &&WaitingRun<'_>| {
        blocked.iter().all(|other| !constraints.has_owners() && one.is_ahead_of(other))
    };
    if let Some(first) = fitting.iter().find(is_first) {
        return Some(Admissible::Place(first.id));
    }
    if may_yield_to_booting_nodes(state, id, pool) || is_limited_after_boot(state, id, pool, &queue, context)
    {
        return None;
    }
    if pool.offer.is_some() {
        return find_unserved_run(state, pool, now).map(Admissible::Grow);
    }
    if reason_not_to_grow(state, id, pool, now).is_some() {
        return None;
    }
    let coming = nodes(state, id).filter(|(_, node)| node.is_coming()).count() as u64;
    let certain = u64::from(runs::count_certain_nodes(state, id, now));
    let count_missing = |run: &Run| count_missing_nodes(pool, &constraints, run, &list_places(run));

    // Without backfill, runs behind a waiting gang have no use for nodes. With it, a gang that must also wait for busy
    // nodes may reserve all that the pool can get, and that the runs ahead of it leave. During its pause after a refusal, it
    // rents none itself.
    let is_behind_gang = blocked.iter().filter(|one| runs::is_gang(one.run)).any(|gang| {
        let ahead = blocked.iter().filter(|other| other.id != gang.id && !gang.is_ahead_of(other));
        let taken: u64 = ahead.map(|other| u64::from(other.elements)).sum();
        let rentable = if gang.run.gang_at() <= now { certain } else { 0 };
        pool.settings.policy.backfill == Backfill::None
            || count_missing(gang.run).is_some_and(|missing| missing + taken > rentable + coming)
    });
    if !is_constrained(state, id)
        && !is_behind_gang
        && let Some(run) = overflows(state, id, pool, coming)
        && queue.iter().any(|one| one.id == run)
    {
        return Some(Admissible::Grow(run));
    }
    // A gang that failed to get all its nodes backs off before it requests them again.
    let first = find_first(&queue)
        .filter(|first| first.run.gang_at() <= now && (queue.len() == 1 || !constraints.has_owners()))?;
    let is_possible = (1..=certain).contains(&count_missing(first.run)?.saturating_sub(coming));
    is_possible.then_some(Admissible::Complete(first.id))
}

/// Returns a serverless run of the workspace of `pool`, if no VM is on its way although each waiting run could rent its
/// cheapest offer.
fn find_unserved_run(state: &State, pool: &Pool, now: Millis) -> Option<RunId> {
    let is_of_queue = |id: PoolId| {
        state.pool(id).is_some_and(|other| other.offer.is_some() && other.workspace == pool.workspace)
    };
    let could_rent = |id: RunId, run: &Run| {
        let (offer, cheapest) = find_cheapest(state, id, find_asked_tier(state, id)?)?;
        let team = state.find_renting_team(run.workspace, run.team());
        let (own, held) = state.find_offer_pool(run.workspace, offer, team)?;

        let is_plain = !runs::is_gang(run) && !is_constrained(state, own) && state.claim(id).is_none();
        let is_free =
            reason_not_to_grow(state, own, held, now).is_none() && has_quota_for(state, run, cheapest, 1);
        Some(
            is_plain
                && is_free
                && find_cheapest(state, id, Tier::Dedicated).is_none_or(|(other, _)| other == offer),
        )
    };

    let is_idle = !state.nodes().any(|(_, node)| node.is_coming() && is_of_queue(node.pool));
    let waiting = state.runs().iter().filter(|(_, run)| runs::startable(run) > 0 && is_of_queue(run.pool));
    let waiting = Vec::from_iter(waiting);
    let is_unlimited = runs::running_allowance(state, pool.workspace) == u32::MAX;
    let first = waiting.first().map(|(id, _)| *id);
    first.filter(|_| {
        is_idle && is_unlimited && waiting.iter().all(|(id, run)| could_rent(*id, run) == Some(true))
    })
}

impl PossibleWork {
    /// Clears the record of possible actions, for example while no leader is planning.
    pub(crate) fn reset(&mut self) {
        self.since.clear();
    }

    /// Scans all pools, and describes an action that has been possible for longer than `SOON` without being taken, if
    /// any.
    pub(crate) fn look(&mut self, now: Micros, state: &State, context: &ScanContext<'_>) -> Option<String> {
        let there: BTreeSet<PoolId> = state.pools().map(|(id, _)| id).collect();
        self.since.retain(|id, _| there.contains(id));
        let mut overdue = None;
        for (id, pool) in state.pools() {
            let Some(admissible) = scan(state, id, pool, context) else {
                self.since.remove(&id);
                continue;
            };
            // Restart the timer whenever runs start or nodes are requested, because the planner is then making progress
            // in this pool.
            let progress = progress(state, id);
            let (known, since) = self.since.get(&id).copied().unwrap_or((progress, now));
            let since = if known == progress { since } else { now };
            self.since.insert(id, (progress, since));
            if now.since(since) > SOON && overdue.is_none() {
                overdue = Some(format!(
                    "L3 admissible: {admissible:?} has been possible for {id} since {since:?} and is not done; {} elements wait",
                    progress.waiting
                ));
            }
        }
        overdue
    }
}

fn progress(state: &State, id: PoolId) -> PoolProgress {
    let attempts = nodes(state, id).flat_map(|(_, node)| node.attempts.iter());
    PoolProgress {
        attempt: attempts.map(|fence| fence.0).max().unwrap_or_default(),
        node: nodes(state, id).map(|(node, _)| node.0).max().unwrap_or_default(),
        waiting: waiting(state, id).map(|(_, run)| u64::from(runs::startable(run))).sum(),
    }
}

#[cfg(test)]
mod tests;
