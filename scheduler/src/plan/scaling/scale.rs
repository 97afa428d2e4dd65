//! Scales a pool: requests more nodes for queued runs, and releases nodes after their idle time.

use super::node_count::elements_per_node;
use super::node_request::NodeRequest;
use crate::command::{PlanCommand, QuotaKey, ReleaseReason};
use crate::demand::Demand;
use crate::ids::{NodeId, PoolId, RunId};
use crate::index::Nodes;
use crate::index::PoolNodes;
use crate::mutants::{self, Mutant};
use crate::plan::pass::{DrainMode, Plan, PlanInput};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::running_limit::RunningLimit;
use crate::plan::placement::timeline::{PoolInPass, PoolTimeline};
use crate::plan::placement::unplaced::{EqualGangs, ScatteredGang, Unplaced};
use crate::state::State;
use crate::state::nodes::{Draining, NodePhase};
use crate::state::pools::Pool;
use crate::state::rentals::RentedPool;
use crate::state::runs::Run;
use crate::time::Millis;
use std::collections::BTreeSet;

/// The maximum number of gangs for which one pass requests nodes.
const GANGS_PER_PASS: usize = 64;
/// The number of consecutive failures to get a node after which a pool may not take nodes from other accounts.
const MAX_FAILURES: u32 = 3;
/// The time after which a failing pool may take nodes from other accounts again, if it has made no retry since its next
/// retry was due.
const FAILURE_COOLDOWN: Millis = Millis::seconds(900);

/// A pool whose size is being decided.
#[derive(Clone, Copy)]
pub(crate) struct ScaledPool<'a> {
    pub(crate) id: PoolId,
    pub(crate) pool: &'a Pool,
    pub(crate) nodes: &'a Nodes,
    /// The number of further nodes that the pool could request now.
    pub(crate) growth: u64,
}

/// Releases nodes that are not needed, and returns the pool's requests: one batch for each gang, then single nodes for all
/// other runs.
pub(crate) fn scale(
    input: &PlanInput<'_>,
    scaled: ScaledPool<'_>,
    unplaced: &Unplaced<'_>,
    plan: &mut Plan,
) -> Vec<NodeRequest> {
    let ScaledPool { id, pool, nodes, .. } = scaled;
    let Some(nodes) = nodes.pool(id) else {
        return plan_node_requests(input, scaled, 0, unplaced, plan);
    };
    let state = input.state;
    let release = |node, reason| PlanCommand::ReleaseNode { node, reason };
    // A joined machine that is unreachable may come back, so keep it unless it was revoked.
    let is_revoked = |node: &NodeId| state.machines().node(*node).is_some_and(|machine| machine.is_revoked);
    let goes = |node: &NodeId| pool.deleting || !state.is_own_machine(*node) || is_revoked(node);
    plan.commands.extend(nodes.unusable().filter(goes).map(|node| release(node, ReleaseReason::Unusable)));
    if !pool.deleting {
        let idle = nodes
            .cordoned()
            .filter(|(is_busy, node)| !is_busy && (is_revoked(node) || state.is_broken_vm(*node)));
        plan.commands.extend(idle.map(|(_, node)| release(node, ReleaseReason::Unusable)));
    }
    if !mutants::is(Mutant::KeepDrained) {
        plan.commands.extend(nodes.drained().map(|node| release(node, release_reason(state, node))));
    }
    if pool.deleting {
        let idle = nodes.cordoned().filter(|(busy, _)| !busy).map(|(_, node)| node);
        plan.commands.extend(idle.map(|node| release(node, ReleaseReason::PoolShrunk)));
    }
    end_expired_quarantines(input, nodes, plan);
    // After an unfinished pass it is unknown which nodes will be idle.
    if plan.unfinished.contains(&id) {
        return Vec::new();
    }
    let released = release_idle(input, nodes, pool, unplaced, plan);
    if pool.deleting {
        return Vec::new();
    }
    plan_node_requests(input, scaled, released, unplaced, plan)
}

/// Ends the quarantines that have expired.
fn end_expired_quarantines(input: &PlanInput<'_>, nodes: &PoolNodes, plan: &mut Plan) {
    for (_, node) in nodes.cordoned() {
        match input.state.set_aside_until(node) {
            Some(until) if until <= input.now => plan.commands.push(PlanCommand::Stay { node }),
            Some(until) => plan.look_again_at(until),
            None => {}
        }
    }
}

fn release_reason(state: &State, node: NodeId) -> ReleaseReason {
    match state.node(node).map(|node| &node.phase) {
        Some(NodePhase::Draining { why: Draining::Reclaimed | Draining::GivesWay }) => {
            ReleaseReason::Reclaimed
        }
        _ => ReleaseReason::Evicted,
    }
}

/// Releases idle nodes while the cluster is being stopped, and busy ones too if that is forced.
pub(crate) fn drain(input: &PlanInput<'_>, nodes: Option<&PoolNodes>, plan: &mut Plan) {
    let Some(nodes) = nodes else { return };
    let free = nodes.idle().chain(nodes.coming()).map(|(_, node)| node);
    let cordoned =
        |is_busy: bool| nodes.cordoned().filter(move |(busy, _)| *busy == is_busy).map(|(_, id)| id);
    let free = free.chain(nodes.unusable()).chain(nodes.drained()).chain(cordoned(false));
    // Joined machines stay in their pools while the cluster is stopped.
    let free = free.filter(|node| !input.state.is_own_machine(*node));
    let release = |node, reason| PlanCommand::ReleaseNode { node, reason };
    plan.commands.extend(free.map(|node| release(node, ReleaseReason::Drained)));
    if input.drain == DrainMode::Force {
        let idle: BTreeSet<_> = nodes.idle().map(|(_, node)| node).chain(nodes.drained()).collect();
        let up = nodes.free().map(|(_, node)| node).chain(nodes.draining()).chain(cordoned(true));
        for node in up.filter(|node| !idle.contains(node)) {
            stop_and_release(input, node, ReleaseReason::Stopped, plan);
        }
    }
}

/// Releases `node`, which may be busy. The first release command only requests its attempts to stop, and the next is
/// issued once they have had time to do so.
pub(crate) fn stop_and_release(input: &PlanInput<'_>, node: NodeId, reason: ReleaseReason, plan: &mut Plan) {
    match stop_deadline(input, node).filter(|by| *by > input.now) {
        Some(by) => plan.look_again_at(by),
        None => plan.commands.push(PlanCommand::ReleaseNode { node, reason }),
    }
}

/// Returns the time until which a release waits for the attempts on `node`. Returns `None` if an attempt has not been
/// requested to stop yet, or the node cannot respond.
fn stop_deadline(input: &PlanInput<'_>, node: NodeId) -> Option<Millis> {
    /// The time allowed after the grace period for storing results.
    const STORING: Millis = Millis::seconds(120);
    let state = input.state;
    if state.version() < crate::version::DRAIN_WITH_NOTICE || input.silent.contains(&node) {
        return None;
    }
    let mut attempts = state.node(node)?.attempts.iter().filter_map(|fence| state.attempt(*fence));
    attempts.try_fold(Millis(0), |by, attempt| attempt.stopping.map(|_| by.max(attempt.until.after(STORING))))
}

/// Returns the minimum number of nodes that `pool` should have: its `min_instances`, or its busy nodes plus its
/// headroom if that is more.
pub(crate) fn min_nodes(pool: &Pool, nodes: Option<&PoolNodes>) -> u32 {
    let settings = &pool.settings;
    let busy = nodes.map_or(0, |nodes| nodes.ready() - nodes.idle().len()) as u32;
    let headroom = match settings.policy.headroom {
        _ if mutants::is(Mutant::SkipHeadroom) => 0,
        0 => 0,
        more => busy.saturating_add(more).min(settings.max_instances),
    };
    if pool.deleting { 0 } else { settings.min_instances.max(headroom) }
}

/// Returns the requests for nodes that the pool makes in this pass.
fn plan_node_requests(
    input: &PlanInput<'_>,
    ScaledPool { id, pool, nodes, growth }: ScaledPool<'_>,
    released: u32,
    unplaced: &Unplaced<'_>,
    plan: &mut Plan,
) -> Vec<NodeRequest> {
    let view = PoolInPass { input, id, pool, nodes };
    let nodes = nodes.pool(id);
    let serving = nodes.map_or(0, PoolNodes::serving) - released;
    let open = u64::from(pool.settings.max_instances.saturating_sub(pool.nodes));
    let open = open.min(input.state.affordable(id, input.wall));
    let below = u64::from(min_nodes(pool, nodes).saturating_sub(serving));
    if open == 0
        || input.state.pool_drain(id).is_some()
        || (below == 0 && unplaced.is_empty() && unplaced.scattered.is_none() && unplaced.elastic_nodes == 0)
        || (serving > 0 && mutants::is(Mutant::GrowFromNoneAlone))
    {
        return Vec::new();
    }
    let retry_at = input.state.retry_at(pool);
    if retry_at > input.now {
        plan.look_again_at(retry_at);
        return Vec::new();
    }
    let coming = nodes.map_or(0, |nodes| nodes.coming().len() as u64);
    let mut supply = NodeSupply { coming, open, growth, limit: unplaced.limit };
    let batches = plan_gang_requests(view, unplaced, &mut supply, plan);
    let extra = unplaced.scattered.map_or(0, |gang| count_extra_nodes(input, gang, &mut supply, plan));
    // This excludes nodes that a gang requests beyond the current quota, because they may never arrive.
    let requested = open - supply.open;
    let NodeSupply { coming: spare, open, limit, growth: unclaimed } = supply;
    let max = open.min(max_grantable(input.state, pool, growth)) + spare;
    let needed = unplaced.nodes_for_singles(input.state, pool, &limit, max);
    let singles = needed.saturating_sub(spare).max(below.saturating_sub(requested)).min(open);
    // Elastic runs grow only into quota that is still free after the waiting runs are served.
    let borrowed = unplaced.elastic_nodes.saturating_sub((spare + singles).saturating_sub(needed));
    let extra = extra + borrowed.min(open.min(unclaimed.saturating_sub(extra)).saturating_sub(singles));
    let account = pool.account();
    let vcpu = u64::from(pool.capacity().vcpu);
    // Cordoned nodes still hold quota, so they count towards the pool's share, as they do towards its owner's.
    let cordoned = nodes.map_or(0, |nodes| nodes.cordoned().count() as u64);
    let has = vcpu * (u64::from(serving) + cordoned);
    let refusals = input.state.scarce().of(pool).map_or(0, |(_, scarce)| scarce.refusals);
    let may_take =
        pool.boot_failures.max(refusals) < MAX_FAILURES || retry_at.after(FAILURE_COOLDOWN) <= input.now;
    let request =
        |nodes, batch| NodeRequest { pool: id, account: account.clone(), vcpu, batch, nodes, has, may_take };
    // After a failure, or with a new image, probe with a single node before requesting more.
    if input.state.has_failed(pool) || input.state.rentals().pool(id).is_some_and(RentedPool::tries_image) {
        let any = singles > 0 || extra > 0 || !batches.is_empty();
        return if any && coming == 0 { vec![request(1, 1)] } else { Vec::new() };
    }
    let batches = batches.into_iter().map(|batch| request(batch, batch));
    let singles = (singles > 0).then(|| request(singles, 1));
    let extra = (extra > 0).then(|| NodeRequest { may_take: false, ..request(extra, 1) });
    batches.chain(singles).chain(extra).collect()
}

/// Returns an upper bound on the number of nodes that one pass can grant to `pool`, even if all other pools lose
/// theirs.
fn max_grantable(state: &State, pool: &Pool, growth: u64) -> u64 {
    let region = pool.settings.region.clone();
    let tier = pool.settings.tier;
    let used = state.quota().usage(&QuotaKey { region, family: None, tier, workspace: None, team: None });
    growth + used.total().div_ceil(pool.capacity().vcpu.max(1).into()) + 1
}

/// The remaining sources of new nodes for a pool, while its requests are being planned.
struct NodeSupply {
    /// The number of nodes that are already requested, and not yet assigned to a gang.
    coming: u64,
    /// The number of further nodes that the pool may have.
    open: u64,
    /// The number of `open` nodes that the pool could request now.
    growth: u64,
    /// The number of further elements that the workspace may run. Some may be reserved for a gang.
    limit: RunningLimit,
}

/// Returns the number of nodes that each gang needs beyond those that are free or booting.
///
/// A gang requests nodes even beyond the free quota, since its own quota may be lent out. Such requests take nodes from
/// others, so together they stay within the pool's maximum. The exception is a gang that needs fewer nodes than all
/// earlier gangs, because those may be refused.
fn plan_gang_requests(
    view: PoolInPass<'_>,
    unplaced: &Unplaced<'_>,
    supply: &mut NodeSupply,
    plan: &mut Plan,
) -> Vec<u64> {
    let PoolInPass { input, pool, .. } = view;
    let nodes = view.nodes.pool(view.id);
    let booked = PoolTimeline::new(unplaced.timeline.bookings.clone());
    let mut batches = Vec::new();
    let mut used: u64 = 0;
    let mut gangs = unplaced.walk_gangs(input, pool);
    // The sum and the minimum of the batches that exceed the current quota.
    let mut unmet = 0;
    let mut smallest = u64::MAX;
    while batches.len() < GANGS_PER_PASS {
        let max = supply.open.saturating_sub(unmet).max(smallest - 1).min(supply.open);
        let is_in_reach = |Demand { need, members, .. }: &Demand| {
            let new = (supply.coming + max) * u64::from(elements_per_node(pool.capacity(), need));
            let missing = u64::from(*members).saturating_sub(new);
            let is_there = |nodes: &PoolNodes| nodes.last_host(need, missing + used, input.silent).is_some();
            *members <= supply.limit.all() && (missing == 0 || nodes.is_some_and(is_there))
        };
        let Some(EqualGangs { first, need, members, count }) = &gangs.next(is_in_reach) else { break };
        if !may_request(input, *first, plan) {
            continue;
        }
        let mut hosts = nodes.map(|nodes| nodes.hosts(need)).unwrap_or_default();
        if let Some(demand) = input.state.run(*first).filter(|_| !booked.bookings.is_empty()).map(Run::demand)
        {
            hosts = booked.narrow_hosts(view, &Eligibility::new(*first, &demand), &demand, &hosts);
        }
        let mut each = elements_per_node(pool.capacity(), need);
        if let Some(constraints) = &unplaced.constraints {
            hosts = constraints.trim_hosts(*first, *need, hosts);
            each = each.min(constraints.count_spare_fits_on_new_node(*need));
        }
        let each @ 1.. = u64::from(each) else { continue };
        hosts.retain(|(id, _)| !input.silent.contains(id) && !input.state.is_agent_too_old(*id, *first));
        // Capacity that an earlier gang will use is not available to this gang.
        let mut capacity = hosts.iter().map(|(_, times)| u64::from(*times)).sum::<u64>().saturating_sub(used);
        let members = u64::from(*members);
        for _ in 0..*count {
            let missing = members.saturating_sub(capacity).div_ceil(each);
            let taken = missing.min(supply.coming);
            let requested = missing - taken;
            let limit = u64::from(supply.limit.of(input.state, *first));
            if requested > supply.open.min(max) || batches.len() >= GANGS_PER_PASS || members > limit {
                break;
            }
            if requested > 0 {
                batches.push(requested);
            }
            if requested > supply.growth {
                unmet += requested;
                smallest = smallest.min(requested);
                break;
            }
            used += members.min(capacity);
            capacity = capacity.saturating_sub(members);
            supply.coming -= taken;
            supply.open -= requested;
            supply.growth -= requested;
            supply.limit.take(*first, members as u32);
            gangs.charge(*first);
        }
    }
    plan.steps += gangs.steps;
    batches
}

/// Returns the number of nodes that the pool requests for a gang whose free nodes are enough, but too far apart. A new
/// node may be near enough to some of them. Such nodes come only from free quota.
fn count_extra_nodes(
    input: &PlanInput<'_>,
    gang: ScatteredGang,
    supply: &mut NodeSupply,
    plan: &mut Plan,
) -> u64 {
    if gang.members > supply.limit.of(input.state, gang.run) || !may_request(input, gang.run, plan) {
        return 0;
    }
    let taken = gang.shortfall.min(supply.coming);
    let requested = (gang.shortfall - taken).min(supply.open).min(supply.growth);
    supply.coming -= taken;
    supply.open -= requested;
    supply.limit.take(gang.run, if requested > 0 { gang.members } else { 0 });
    requested
}

/// Returns `true` if nodes may be requested for `gang` now, and otherwise schedules a pass for when they may. A gang
/// that could not get all its nodes is not retried immediately.
fn may_request(input: &PlanInput<'_>, gang: RunId, plan: &mut Plan) -> bool {
    let at = input.state.run(gang).map_or(Millis::default(), Run::gang_at);
    if at > input.now {
        plan.look_again_at(at);
    }
    at <= input.now
}

/// Releases the nodes that have been idle for too long, and returns their number.
fn release_idle(
    input: &PlanInput<'_>,
    nodes: &PoolNodes,
    pool: &Pool,
    unplaced: &Unplaced<'_>,
    plan: &mut Plan,
) -> u32 {
    let settings = &pool.settings;
    let min_nodes = min_nodes(pool, Some(nodes));
    let mut serving = nodes.serving();
    let before = serving;
    let over_quota = std::mem::take(&mut plan.over_quota);
    if !over_quota.is_empty() {
        serving -= nodes.idle().filter(|(_, node)| over_quota.contains(node)).count() as u32;
    }
    let coming = nodes.coming().filter(|_| pool.deleting);
    // Nodes that are reserved for a waiting run do not count as idle, unless the pool has to shrink.
    let shrinks = |serving| pool.deleting || serving > settings.max_instances;
    let kept = |node: &NodeId| unplaced.kept.contains(node) || input.silent.contains(node);
    // Attribute a node's idle time to the first waiting gang, if that gang was queued for all of that time.
    let gang = unplaced.first_gang.or(unplaced.scattered.map(|gang| gang.run));
    let gang = gang.and_then(|run| Some((run, input.state.run(run)?.queued)));
    let held_for = |since| gang.filter(|(_, queued)| *queued <= since).map(|(run, _)| run);
    for (since, node) in nodes.idle().filter(|(_, node)| !over_quota.contains(node)).chain(coming) {
        if serving <= min_nodes {
            break;
        }
        let shrunk = shrinks(serving);
        if !shrunk && kept(&node) {
            continue;
        }
        let due = if mutants::is(Mutant::ReleaseEarly) {
            since
        } else {
            since.after(settings.idle_time_before_scale_down)
        };
        let reason = if shrunk {
            ReleaseReason::PoolShrunk
        } else if due > input.now {
            plan.look_again_at(due);
            break;
        } else if let Some(run) = held_for(since) {
            ReleaseReason::Incomplete { run }
        } else {
            ReleaseReason::Idle
        };
        plan.commands.push(PlanCommand::ReleaseNode { node, reason });
        serving -= 1;
    }
    plan.over_quota = over_quota;
    before - serving
}
