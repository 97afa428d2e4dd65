//! Checks that a pool never grows beyond `max_instances`, while it is being deleted, while its provider backs off, or
//! without need. Also checks that a pool releases no node that it needs, that is busy, or that has not been idle for
//! long enough.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::constraints::is_constrained;
use crate::naive::demand::{NaiveDemand, PassContext};
use crate::naive::elastic::count_missing_members;
use crate::naive::offers::{count_returning, list_takers};
use crate::naive::quota::over_quota;
use crate::naive::run_quota::{NaiveRunQuota, group_attempts};
use crate::naive::running::NaiveRunningLimit;
use crate::naive::runs;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::State;
use tidegate_scheduler::command::{Command, PlanCommand, ReleaseReason};
use tidegate_scheduler::ids::{NodeId, PoolId, RunId, WorkspaceId};
use tidegate_scheduler::policy::Preemption;
use tidegate_scheduler::run_quota::QuotaHolder;
use tidegate_scheduler::state::nodes::{Draining, Node, NodePhase};
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::quota::Now;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::{Millis, WallMicros};

pub(crate) struct PoolsKeepTheirBounds;

/// The decisions of one pass for one pool.
#[derive(Default)]
struct PoolDecisions {
    starts: u64,
    /// How many of the starts are borrowed members, which did not wait.
    borrowed: u64,
    /// Nodes on which a run starts.
    busy: BTreeSet<NodeId>,
    requests: u32,
    /// The number of commands that make those requests. A gang's nodes take one.
    batches: u32,
    releases: Vec<(NodeId, ReleaseReason)>,
}

impl PoolDecisions {
    fn add_batch(&mut self, nodes: u32) {
        self.requests += nodes;
        self.batches += 1;
    }
}

fn collect_decisions(commands: &[Command], state: &State) -> BTreeMap<PoolId, PoolDecisions> {
    let mut decided: BTreeMap<PoolId, PoolDecisions> = BTreeMap::new();
    for command in commands {
        let Command::Plan(plan) = command else { continue };
        match plan {
            PlanCommand::Start { slot, node, .. } => {
                if let Some(run) = state.run(slot.run) {
                    decided.entry(run.pool).or_default().starts += 1;
                    let host = state.node(*node).map_or(run.pool, |node| node.pool);
                    decided.entry(host).or_default().busy.insert(*node);
                }
            }
            PlanCommand::StartGang { run, places } => {
                if let Some(run) = state.run(*run) {
                    let of_pool = decided.entry(run.pool).or_default();
                    of_pool.starts += places.len() as u64;
                    of_pool.borrowed += (places.len() as u64).saturating_sub(run.submitted_count().into());
                    of_pool.busy.extend(places.iter().map(|place| place.node));
                }
            }
            PlanCommand::RequestNode { pool } => decided.entry(*pool).or_default().add_batch(1),
            PlanCommand::RequestNodes { pool, count } => decided.entry(*pool).or_default().add_batch(*count),
            PlanCommand::ReleaseNode { node, reason } => {
                // A quarantined node is replaced regardless of its pool's size. Another checker verifies the
                // quarantine.
                let is_replaced =
                    *reason == ReleaseReason::Unusable && state.quarantine_evidence(*node).is_some();
                if let Some(entry) = state.node(*node).filter(|_| !is_replaced) {
                    decided.entry(entry.pool).or_default().releases.push((*node, *reason));
                }
            }
            _ => {}
        }
    }
    decided
}

fn serves(node: &Node) -> bool {
    node.is_ready() || node.is_coming()
}

/// The state of a pool at the time one of its nodes is released.
struct PoolAtRelease<'a> {
    pool: &'a Pool,
    /// The number of nodes that are ready or on their way.
    serving: u32,
    /// Number of nodes that the pool keeps in any case.
    min_nodes: u32,
    /// The number of waiting elements that start one by one and fit on any idle node.
    left: u64,
    now: Millis,
}

/// Returns an objection to releasing `node` for `reason`, or `None` if the release is allowed.
fn release(node: &Node, reason: ReleaseReason, at: &PoolAtRelease<'_>) -> Option<&'static str> {
    let idle = node.is_idle() || (at.pool.deleting && node.is_cordoned() && node.attempts.is_empty());
    let settings = &at.pool.settings;
    let drained = |reason| node.phase == NodePhase::Draining { why: reason } && node.attempts.is_empty();
    match reason {
        ReleaseReason::Unusable if !matches!(node.phase, NodePhase::Unusable { .. }) => {
            Some("the node is usable")
        }
        ReleaseReason::Unusable => None,
        ReleaseReason::Idle | ReleaseReason::Incomplete { .. } if !idle => Some("the node is not idle"),
        ReleaseReason::Idle | ReleaseReason::Incomplete { .. }
            if node.since.after(settings.idle_time_before_scale_down) > at.now =>
        {
            Some("the node has not been idle for long enough")
        }
        ReleaseReason::Idle | ReleaseReason::Incomplete { .. } if at.left > 0 => {
            Some("a run waits for its pool")
        }
        ReleaseReason::Idle | ReleaseReason::Incomplete { .. }
            if !at.pool.deleting && at.serving <= at.min_nodes =>
        {
            Some("its pool has no more nodes than it keeps")
        }
        ReleaseReason::PoolShrunk if !at.pool.deleting && at.serving <= settings.max_instances => {
            Some("its pool is not larger than its maximum")
        }
        ReleaseReason::PoolShrunk if !(idle || (at.pool.deleting && node.is_coming())) => {
            Some("the node is busy")
        }
        ReleaseReason::Evicted if !drained(Draining::Evicted) => Some("the node was not evicted, or is busy"),
        ReleaseReason::Reclaimed if !drained(Draining::Reclaimed) && !drained(Draining::GivesWay) => {
            Some("the node was not reclaimed, or is busy")
        }
        ReleaseReason::Idle
        | ReleaseReason::PoolShrunk
        | ReleaseReason::Evicted
        | ReleaseReason::Reclaimed
        | ReleaseReason::Incomplete { .. } => None,
        ReleaseReason::Capped => Some("the pool has no limit in money"),
        ReleaseReason::Drained | ReleaseReason::Stopped => Some("the cluster is not being stopped"),
    }
}

/// Lists the runs of `pool` that may start. Runs that a quota forbids to start are left out, since they need no nodes.
fn list_waiting<'a>(state: &'a State, id: PoolId, pool: &Pool, now: Now) -> Vec<(RunId, &'a Run)> {
    let quota = NaiveRunQuota::of(state, now);
    let waiting = state.runs().iter().filter(|(_, run)| run.pool == id && runs::startable(run) > 0);
    waiting.filter(|(run, _)| !quota.forbids(state, *run, pool)).collect()
}

/// Returns the size of the run that will stop others for their slots once its nodes are ready. The explorer checks that it does.
fn count_members_after_stops(commands: &[Command], id: PoolId) -> u32 {
    let find_members = |command: &Command| match command {
        Command::Plan(PlanCommand::ClaimQuota { pool, elements, is_for_stops: true, .. }) if *pool == id => {
            Some(*elements)
        }
        _ => None,
    };
    commands.iter().find_map(find_members).unwrap_or(0)
}

/// Returns the size of the largest run that is at a limit, and could get its quota from runs that share an account with it
/// and can be stopped. The pool rents nodes for such a run before it stops any.
fn count_members_at_limit(state: &State, id: PoolId, pool: &Pool, now: Now) -> u32 {
    let quota = NaiveRunQuota::of(state, now);
    let may_stop =
        pool.settings.policy.preemption != Preemption::None || state.pool_options(id).yield_after.is_some();
    let has_common_limit =
        quota.list_meters(pool).any(|meter| meter.find_limit(&QuotaHolder::Everyone).is_some());
    let can_get_quota = |waiting: RunId| {
        let mut victims = group_attempts(state);
        victims.retain(|group| {
            let may_shrink =
                |run: &Run| run.elastic().is_some() && run.elements.count() > run.submitted_count();
            group.run != waiting
                && (has_common_limit
                    || state.charged_team(group.run) == state.charged_team(waiting)
                    || state.owner(group.run) == state.owner(waiting))
                && state.run(group.run).is_some_and(|run| run.pool == id && (may_stop || may_shrink(run)))
        });
        quota.allows_without(state, waiting, pool, &victims)
    };
    let waiting = state.runs().iter().filter(|(_, run)| run.pool == id && runs::startable(run) > 0);
    let limited = waiting.filter(|(run, _)| quota.forbids(state, *run, pool) && can_get_quota(*run));
    limited.map(|(_, run)| NaiveDemand::of(run).members).max().unwrap_or(0)
}

/// Counts the members that other pools may send to the pool `id`: those that `commands` move there, the waiting ones that
/// have its offer, and the running ones that would return to it.
fn count_arrivals(commands: &[Command], state: &State, id: PoolId, pool: &Pool) -> u64 {
    let moved = commands.iter().filter_map(|command| match command {
        Command::Plan(PlanCommand::Move { run, pool: to }) if *to == id => state.run(*run),
        Command::Plan(PlanCommand::Relocate(relocation)) if relocation.pool == id => {
            state.run(relocation.run)
        }
        _ => None,
    });
    let offered = list_takers(state, id, pool).into_iter().filter(|(_, run)| run.pool != id);

    moved.map(|run| u64::from(NaiveDemand::of(run).members)).sum::<u64>()
        + offered.map(|(_, run)| u64::from(runs::startable(run))).sum::<u64>()
        + count_returning(state, pool)
}

/// Returns whether a serverless run waits that could use the quota of an idle VM of `pool` for another offer.
fn is_wanted_elsewhere(state: &State, pool: &Pool) -> bool {
    let waits =
        |run: &Run| runs::startable(run) > 0 && state.pool(run.pool).is_some_and(|own| own.offer.is_some());
    pool.offer.is_some() && state.runs().iter().any(|(_, run)| waits(run))
}

/// Returns whether `requests` nodes are too many after a failure. A failed boot is followed by one node, and a refusal by one
/// node or by the batch of one gang.
fn exceeds_probe(state: &State, (id, pool): (PoolId, &Pool), requests: u32, is_one_gang: bool) -> bool {
    let has_failed = pool.boot_failures > 0 || state.scarce().of(pool).is_some();
    let boots = state.rentals().pool(id).is_none_or(|rented| rented.failed_boots == 0);
    has_failed && requests > 1 && !(is_one_gang && boots)
}

/// Describes the wrong requests and releases of nodes in `commands`, assuming that the leader is not draining the
/// cluster.
fn judge(commands: &[Command], state: &State, context: &PassContext<'_>, wall: WallMicros) -> Vec<String> {
    let now = context.now;
    let is_over_quota = |node: NodeId| over_quota(state, Now { time: now, wall }).contains(&node);
    let mut broken = Vec::new();
    let decided = collect_decisions(commands, state);
    let mut all_starts: BTreeMap<WorkspaceId, u64> = BTreeMap::new();
    for (id, PoolDecisions { starts, .. }) in &decided {
        if let Some(pool) = state.pool(*id) {
            *all_starts.entry(pool.workspace).or_default() += starts;
        }
    }
    for (id, PoolDecisions { starts, borrowed, busy, requests, batches, releases }) in decided {
        let Some(pool) = state.pool(id) else { continue };
        let nodes: Vec<&Node> = state.nodes().map(|(_, node)| node).filter(|node| node.pool == id).collect();
        let serving = nodes.iter().filter(|node| serves(node)).count() as u32;
        let relevant = list_waiting(state, id, pool, Now { time: now, wall });
        // Runs beyond the workspace's limit need no nodes. Other pools of the workspace may have used up the limit
        // before or after this pool was planned.
        let limit = NaiveRunningLimit::of(state, pool.workspace, context);
        let is_exact = limit.is_exact;
        let find_limit = |id, run| if is_exact { limit.for_run(state, id, run) } else { limit.all };
        let limit = relevant.iter().map(|(id, run)| find_limit(*id, *run)).max().map_or(0, u64::from);
        let (gangs, singles): (Vec<_>, Vec<_>) =
            relevant.into_iter().partition(|(_, run)| runs::is_gang(run));
        let count =
            |runs: &[(_, &Run)]| runs.iter().map(|(_, run)| u64::from(runs::startable(run))).sum::<u64>();
        let waiting = count(&singles) + count(&gangs);
        let left = waiting.saturating_sub(starts - borrowed).min(limit.saturating_sub(starts));
        let all_taken = limit <= all_starts.get(&pool.workspace).copied().unwrap_or_default();
        let min = runs::nodes_to_keep(state, id, pool, &busy);
        // A waiting gang may block other runs and cannot use single nodes, and quota constraints may keep a run off any
        // node.
        let holds = all_taken || !is_exact || !gangs.is_empty() || is_constrained(state, id);
        let mut pool_state =
            PoolAtRelease { pool, serving, min_nodes: min, left: if holds { 0 } else { left }, now };
        for (node, reason) in releases {
            let Some(entry) = state.node(node) else { continue };
            let is_shed = reason == ReleaseReason::PoolShrunk && entry.is_idle() && is_over_quota(node);
            // A gang that the provider supplies only in part gives its nodes back at once.
            let is_given_back = matches!(reason, ReleaseReason::Incomplete { run } if state.claim(run).is_some_and(|claim| claim.is_refused))
                && (entry.is_idle() || entry.is_coming())
                && pool_state.serving > min;
            let gives_way =
                reason == ReleaseReason::Reclaimed && entry.is_idle() && is_wanted_elsewhere(state, pool);
            if let Some(why) =
                release(entry, reason, &pool_state).filter(|_| !is_shed && !is_given_back && !gives_way)
            {
                broken.push(format!("{node} of {id} is released as {reason:?}, but {why}"));
            }
            pool_state.serving -= u32::from(serves(entry));
        }
        let missing = u64::from(min.saturating_sub(pool_state.serving)).max(left);
        let missing =
            missing + u64::from(count_missing_members(state, id)) + count_arrivals(commands, state, id, pool);
        let is_unneeded = || {
            let at_limit = count_members_at_limit(state, id, pool, Now { time: now, wall });
            let for_slots = if all_taken { count_members_after_stops(commands, id) } else { 0 };
            u64::from(requests) > missing + u64::from(at_limit.max(for_slots))
        };
        let max = pool.settings.max_instances.saturating_sub(nodes.len() as u32);
        let has_gang = !gangs.is_empty() || count_arrivals(commands, state, id, pool) > 1;
        let is_closed = pool.deleting || state.pool_drain(id).is_some();
        let is_hasty = exceeds_probe(state, (id, pool), requests, has_gang && batches == 1);
        let alone = is_closed || state.retry_at(pool) > now || is_hasty;
        // A gang requests nodes even without free quota, because lent quota may be reclaimed for it. So do the runs
        // behind it.
        let max = if gangs.is_empty() { max } else { u32::MAX };
        if requests > 0 && (alone || requests > max || is_unneeded()) {
            broken.push(format!(
                "{id} with {} nodes requests {requests} more for {left} waiting elements: {pool:?}",
                nodes.len()
            ));
        }
    }
    broken
}

impl Checker for PoolsKeepTheirBounds {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let mut broken = Vec::new();
        if let Some(silent) = at.silent {
            let context = PassContext {
                silent,
                now: at.after.now(),
                wall: at.after.wall(),
                reserve_after: at.limits.patience,
            };
            broken = judge(at.commands, at.before, &context, at.after.wall());
        }
        // Regardless of the individual decisions, each pool must end up within its bounds.
        for (id, pool) in at.after.pools() {
            if let Some(was) = at.before.pool(id) {
                if was.settings.team != pool.settings.team && pool.nodes > 0 {
                    coverage.mark(Mark::PoolMoved);
                }
                let waits =
                    |state: &State| state.runs().iter().any(|(_, run)| run.pool == id && run.ended.is_none());
                if was.settings.order != pool.settings.order && waits(at.before) {
                    coverage.mark(Mark::OrderChanged);
                }
            }
            let relevant = |state: &State| state.nodes().filter(|(_, node)| node.pool == id).count() as u32;
            let was = relevant(at.before);
            let is = relevant(at.after);
            if is > was && is > pool.settings.max_instances {
                broken.push(format!(
                    "{id} grows to {is} nodes, and may have at most {}",
                    pool.settings.max_instances
                ));
            }
        }
        problems.extend(
            broken.into_iter().map(|what| format!("pools keep their bounds: entry {}: {what}", at.index)),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example::{add_node, apply, request, run, settings, start};
    use tidegate_scheduler::command::{ClientCommand, Observation};

    fn grow(times: usize) -> Vec<Command> {
        vec![Command::Plan(PlanCommand::RequestNode { pool: PoolId(1) }); times]
    }

    fn give_back(node: u64, reason: ReleaseReason) -> Vec<Command> {
        vec![Command::Plan(PlanCommand::ReleaseNode { node: NodeId(node), reason })]
    }

    /// A pool of one to three nodes. It has two, and the first one is busy.
    fn initial_state() -> State {
        let mut state = State::new();
        let settings = settings("main", 3).with_min_instances(1);
        let pool = request(ClientCommand::ApplyPool(Box::new(settings)));
        apply(&mut state, vec![pool, request(run("a", 1))]);
        let first = add_node(&mut state, PoolId(1));
        apply(&mut state, vec![start(1, 0, first)]);
        add_node(&mut state, PoolId(1));
        state
    }

    fn is_right(state: &State, commands: &[Command], now: u64) -> bool {
        let context = PassContext {
            silent: &BTreeSet::new(),
            now: Millis(now),
            wall: state.wall(),
            reserve_after: Millis::NEVER,
        };
        judge(commands, state, &context, state.wall()).is_empty()
    }

    #[test]
    fn unneeded_or_excessive_pool_growth_is_detected() {
        let mut state = initial_state();
        assert!(!is_right(&state, &grow(1), 0), "nothing waits");
        apply(&mut state, vec![request(run("b", 5))]);
        assert!(is_right(&state, &grow(1), 0));
        assert!(!is_right(&state, &grow(2), 0), "the pool has two of three nodes");
    }

    #[test]
    fn a_wrongly_released_node_is_detected() {
        let state = initial_state();
        assert!(is_right(&state, &give_back(2, ReleaseReason::Idle), 1000));
        assert!(!is_right(&state, &give_back(2, ReleaseReason::Idle), 999), "not idle for long enough");
        assert!(!is_right(&state, &give_back(1, ReleaseReason::Idle), 1000), "the node is busy");
        assert!(!is_right(&state, &give_back(2, ReleaseReason::Unusable), 1000));
        assert!(!is_right(&state, &give_back(2, ReleaseReason::PoolShrunk), 1000));
        assert!(!is_right(&state, &give_back(2, ReleaseReason::Drained), 1000));
        let mut alone = state.fork();
        apply(&mut alone, vec![Command::Observed(Observation::NodeGone { node: NodeId(1) })]);
        assert!(
            !is_right(&alone, &give_back(2, ReleaseReason::Idle), 1000),
            "the pool is at its minimum, and a run waits"
        );
    }
}
