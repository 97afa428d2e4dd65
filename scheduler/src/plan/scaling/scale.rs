//! Scales a pool: requests more nodes for queued runs, and releases nodes after their idle time.

use super::node_request::NodeRequest;
use super::rental_trials::{choose_rentals, needs_rehearsal};
use super::wanted_nodes::{NodeSupply, WantedNodes};
use crate::command::{PlanCommand, ReleaseReason};
use crate::ids::{NodeId, PoolId, RunId};
use crate::index::{Nodes, PoolNodes, Queue};
use crate::isolation::Isolation;
use crate::mutants::{self, Mutant};
use crate::plan::assertions::must_exist;
use crate::plan::pass::{DrainMode, Plan, PlanInput};
use crate::plan::placement::timeline::{PoolInPass, STORING_TIME};
use crate::plan::placement::unplaced::Unplaced;
use crate::state::State;
use crate::state::nodes::{Draining, NodePhase};
use crate::state::pools::Pool;
use crate::state::rentals::RentedPool;
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// A pool whose size is being decided.
#[derive(Clone, Copy)]
pub(crate) struct ScaledPool<'a> {
    pub(crate) id: PoolId,
    pub(crate) pool: &'a Pool,
    pub(crate) nodes: &'a Nodes,
    /// The queues of all pools.
    pub(crate) queues: &'a BTreeMap<PoolId, Queue>,
    /// The pool's running elastic runs.
    pub(crate) elastic: &'a [RunId],
    /// The number of further nodes that the pool could request now.
    pub(crate) growth: u64,
    /// The number of nodes that it may request without the quota that is kept for other pools.
    pub(crate) unkept: u64,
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
    release_retired(input, nodes, pool, plan);
    end_expired_quarantines(input, nodes, plan);

    // After an unfinished pass it is unknown which nodes will be idle.
    if plan.unfinished.contains(&id) {
        return Vec::new();
    }

    if let Some(gang) = unplaced.undersupplied {
        give_back(input, gang, nodes, pool, unplaced, plan);
        return Vec::new();
    }
    if replace_expiring(input, nodes, unplaced, plan) {
        return Vec::new();
    }

    let first_release = plan.commands.len();
    let released = release_idle(input, nodes, pool, unplaced, &unplaced.kept_for_rental, plan);
    if pool.deleting {
        return Vec::new();
    }
    let requests = plan_node_requests(input, scaled, released, unplaced, plan);

    // A start is not near if it needs nodes that the pool could rent, and does not.
    if !unplaced.kept_for_rental.is_empty()
        && requests.is_empty()
        && scaled.growth > 0
        && !nodes.is_changing()
    {
        plan.commands.truncate(first_release);
        release_idle(input, nodes, pool, unplaced, &BTreeSet::new(), plan);
    }
    requests
}

/// Releases the nodes that will take no run again: unusable, drained and some cordoned ones.
fn release_retired(input: &PlanInput<'_>, nodes: &PoolNodes, pool: &Pool, plan: &mut Plan) {
    let state = input.state;
    let is_revoked = |node| state.machines().node(node).is_some_and(|machine| machine.is_revoked);
    let idle_cordoned = || nodes.cordoned().filter(|(is_busy, _)| !is_busy).map(|(_, node)| node);
    let mut release = |node, reason| plan.commands.push(PlanCommand::ReleaseNode { node, reason });

    // A joined machine that is unreachable may come back, so keep it unless it was revoked.
    for node in nodes.unusable() {
        if pool.deleting || !state.is_own_machine(node) || is_revoked(node) {
            release(node, ReleaseReason::Unusable);
        }
    }
    if !pool.deleting {
        for node in idle_cordoned().filter(|node| is_revoked(*node) || state.is_broken_vm(*node)) {
            release(node, ReleaseReason::Unusable);
        }
    }

    for node in nodes.drained() {
        if mutants::is(Mutant::KeepDrained) {
            break;
        }
        release(node, release_reason(state, node));
    }

    if pool.deleting {
        for node in idle_cordoned() {
            release(node, ReleaseReason::PoolShrunk);
        }
    }
}

/// Releases the nodes of a `gang` that the provider could supply only in part, unless other runs need them. The release makes
/// the gang pause before its next try.
fn give_back(
    input: &PlanInput<'_>,
    gang: RunId,
    nodes: &PoolNodes,
    pool: &Pool,
    unplaced: &Unplaced<'_>,
    plan: &mut Plan,
) {
    let state = input.state;
    let surplus = nodes.serving().saturating_sub(min_nodes(pool, Some(nodes))) as usize;

    // Claims and single runs keep the coming nodes that they wait for.
    let claimed: usize = unplaced.list_rented_gangs().map(|(_, claim)| claim.future_nodes).sum();
    let for_singles = unplaced.nodes_for_singles(state, pool, &unplaced.limit, nodes.coming().len() as u64);
    let coming = nodes.coming().skip(claimed + for_singles as usize);

    let is_free = |node: &NodeId| !unplaced.keeps(*node) && !plan.over_quota.contains(node);
    let released =
        Vec::from_iter(coming.chain(nodes.idle()).map(|(_, node)| node).filter(is_free).take(surplus));
    let reason = ReleaseReason::Incomplete { run: gang };
    plan.commands.extend(released.into_iter().map(|node| PlanCommand::ReleaseNode { node, reason }));
}

/// Releases an idle VM that ends too soon for a waiting run, so that another VM can take its place in the pool and in
/// the quota. Returns whether there was one.
fn replace_expiring(
    input: &PlanInput<'_>,
    nodes: &PoolNodes,
    unplaced: &Unplaced<'_>,
    plan: &mut Plan,
) -> bool {
    let state = input.state;
    if unplaced.is_empty()
        || !unplaced.timeline.bookings.iter().any(|it| it.stored.booking.is_announced_end())
    {
        return false;
    }
    let waiting = [unplaced.first_single, unplaced.first_gang].into_iter().flatten();
    let Some(lead) = waiting.filter_map(|id| Some(state.run(id)?.demand().lead)).max() else { return false };

    let ends_too_soon = |node: &NodeId| {
        state.find_announced_eviction(*node).is_some_and(|at| at < input.wall.after(lead))
            && !plan.over_quota.contains(node)
    };
    let Some(node) = nodes.idle().map(|(_, node)| node).find(ends_too_soon) else { return false };
    plan.commands.push(PlanCommand::ReleaseNode { node, reason: ReleaseReason::Evicted });
    true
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
    let state = input.state;
    if input.silent.contains(&node) {
        return None;
    }
    let mut attempts = state.node(node)?.attempts.iter().filter_map(|fence| state.attempt(*fence));
    attempts.try_fold(Millis(0), |by, attempt| {
        attempt.stopping.map(|_| by.max(attempt.until.after(STORING_TIME)))
    })
}

/// Returns the minimum number of nodes that `pool` should have: its `min_instances`, or its busy nodes plus its
/// headroom if that is more.
pub(crate) fn min_nodes(pool: &Pool, nodes: Option<&PoolNodes>) -> u32 {
    let settings = &pool.settings;
    let busy = nodes.map_or(0, |nodes| nodes.ready() - nodes.idle().len()) as u32;
    let mut headroom = settings.policy.headroom;
    if mutants::is(Mutant::SkipHeadroom) {
        headroom = 0;
    }

    if pool.deleting {
        return 0;
    }
    if headroom == 0 {
        return settings.min_instances;
    }
    settings.min_instances.max(busy.saturating_add(headroom).min(settings.max_instances))
}

/// Returns whether the pool makes one request before any others, as it does after a failure and with a new image.
pub(crate) fn must_probe(state: &State, id: PoolId, pool: &Pool) -> bool {
    state.has_failed(pool) || state.rentals().pool(id).is_some_and(RentedPool::tries_image)
}

/// Returns the size of a probe for a run that needs `batch` nodes together. One node shows whether nodes boot. After a refusal
/// it would say nothing about the stock for a gang, and idle until the rest came.
pub(crate) fn count_probe_nodes(state: &State, id: PoolId, batch: u64) -> u64 {
    let may_not_boot =
        state.rentals().pool(id).is_some_and(|pool| pool.tries_image() || pool.failed_boots > 0);
    if may_not_boot { 1 } else { batch }
}

/// Returns the requests for nodes that the pool makes in this pass, in which it has `released` idle nodes.
fn plan_node_requests(
    input: &PlanInput<'_>,
    scaled: ScaledPool<'_>,
    released: u32,
    unplaced: &Unplaced<'_>,
    plan: &mut Plan,
) -> Vec<NodeRequest> {
    let ScaledPool { id, pool, growth, .. } = scaled;
    let state = input.state;
    let nodes = scaled.nodes.pool(id);
    let serving = nodes.map_or(0, PoolNodes::serving) - released;
    if mutants::is(Mutant::GrowFromNoneAlone) && serving > 0 {
        return Vec::new();
    }

    // The pool must both need nodes and be allowed to request some now.
    let below_min = u64::from(min_nodes(pool, nodes).saturating_sub(serving));
    let needs_nodes = below_min > 0
        || !unplaced.is_empty()
        || unplaced.scattered.is_some()
        || unplaced.elastic_nodes + unplaced.nodes_for_stops > 0;
    let open = u64::from(pool.settings.max_instances.saturating_sub(pool.nodes))
        .min(state.affordable(id, input.wall))
        .min(scaled.unkept.max(below_min));
    if !needs_nodes || open == 0 || state.pool_drain(id).is_some() {
        return Vec::new();
    }
    let retry_at = state.retry_at(pool);
    if retry_at > input.now {
        plan.look_again_at(retry_at);
        return Vec::new();
    }

    let coming = nodes.map_or(0, |nodes| nodes.coming().len() as u64);
    let is_probing = must_probe(state, id, pool);
    if is_probing && coming > 0 {
        return Vec::new();
    }
    let supply = NodeSupply { coming, open, growth, limit: unplaced.limit };
    let mut wanted = choose_rentals(input, scaled, unplaced, supply, below_min, plan);
    let view = PoolInPass { input, id, pool, nodes: scaled.nodes };
    if growth > 0 && !is_probing && needs_rehearsal(view, unplaced, &wanted, growth) {
        plan.doubtful_rentals.insert(id);
    }
    wanted.gangs.retain(|batch| batch.nodes > 0);

    let plain = NodeRequest::new(input, id, pool, serving, nodes);
    let request = |nodes, batch| NodeRequest { nodes, batch, ..plain.clone() };

    let requests = list_requests(state, wanted, below_min, request);
    if !is_probing {
        return requests;
    }

    // A request that the free quota covers goes first, since the others may never be granted.
    let probes = requests.into_iter().map(|request| {
        let nodes = count_probe_nodes(state, id, request.batch);
        request.cut_to_probe(nodes)
    });
    Vec::from_iter(probes.min_by_key(|probe| probe.nodes > growth))
}

/// Turns `wanted` into requests, the most urgent first. `request` makes a plain one of a number of nodes and a batch size.
fn list_requests(
    state: &State,
    wanted: WantedNodes,
    below_min: u64,
    request: impl Fn(u64, u64) -> NodeRequest,
) -> Vec<NodeRequest> {
    let mut requests = Vec::new();
    for batch in wanted.gangs {
        let gang = if batch.may_claim { batch.claimant } else { None };
        requests.push(NodeRequest { gang, ..request(batch.nodes, batch.nodes) });
    }
    if wanted.singles > 0 {
        let claimants = Vec::from_iter(wanted.claimants);
        let unclaimed = wanted.singles.saturating_sub(below_min);
        requests.push(NodeRequest { unclaimed, claimants, ..request(wanted.singles, 1) });
    }
    if wanted.optional > 0 {
        let challenger = wanted.challenger.and_then(|id| Some((id, state.run(id)?.members())));
        requests.push(NodeRequest {
            may_take: false,
            unclaimed: wanted.elastic,
            claimants: Vec::from_iter(challenger),
            is_for_stops: challenger.is_some(),
            is_for_growth: wanted.elastic == wanted.optional,
            ..request(wanted.optional, 1)
        });
    }
    requests
}

/// Releases the nodes that have been idle for too long, and returns their number. Those that are `also_kept` stay.
fn release_idle(
    input: &PlanInput<'_>,
    nodes: &PoolNodes,
    pool: &Pool,
    unplaced: &Unplaced<'_>,
    also_kept: &BTreeSet<NodeId>,
    plan: &mut Plan,
) -> u32 {
    let settings = &pool.settings;
    let min_nodes = min_nodes(pool, Some(nodes));

    // The idle nodes above a quota are released already.
    let mut over_quota = BTreeSet::new();
    if !plan.over_quota.is_empty() {
        over_quota.extend(nodes.idle().map(|(_, node)| node).filter(|node| plan.over_quota.contains(node)));
    }
    let mut serving = nodes.serving() - over_quota.len() as u32;

    // Attribute a node's idle time to the first waiting gang, if that gang was queued for all of that time and could
    // have used the node soon.
    let gang = unplaced.first_gang.or(unplaced.scattered.map(|gang| gang.run));
    let gang = gang.filter(|gang| Some(*gang) != unplaced.distant);
    let gang = gang.and_then(|run| Some((run, must_exist(input.state.run(run))?.queued)));
    let find_reason = |idle_since| match gang {
        Some((run, queued)) if queued <= idle_since => ReleaseReason::Incomplete { run },
        _ => ReleaseReason::Idle,
    };

    // The nodes that have been idle longest go first. A pool that is being deleted also gives up those that are coming.
    let unwanted = pool.deleting.then(|| nodes.coming());
    let idle = nodes.idle().filter(|(_, node)| !over_quota.contains(node));
    for (since, node) in idle.chain(unwanted.into_iter().flatten()) {
        if serving <= min_nodes {
            break;
        }

        // A pool that has to shrink waits for no idle time, and keeps no node for a waiting run.
        if pool.deleting || serving > settings.max_instances {
            plan.commands.push(PlanCommand::ReleaseNode { node, reason: ReleaseReason::PoolShrunk });
            serving -= 1;
            continue;
        }
        if [&unplaced.kept, also_kept, &plan.spared, input.silent].iter().any(|kept| kept.contains(&node)) {
            continue;
        }
        // The waiting runs would request this node again, and be told that they start on its successor.
        if !unplaced.is_empty() && input.state.isolation(node) == Isolation::OwnersOnly {
            continue;
        }

        let mut due = since.after(settings.idle_time_before_scale_down);
        if mutants::is(Mutant::ReleaseEarly) {
            due = since;
        }
        if due > input.now {
            plan.look_again_at(due);
            break;
        }
        plan.commands.push(PlanCommand::ReleaseNode { node, reason: find_reason(since) });
        serving -= 1;
    }
    nodes.serving() - serving
}
