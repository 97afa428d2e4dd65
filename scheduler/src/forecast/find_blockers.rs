//! Finds every reason why a run waits.

mod growth_limits;
mod guarantee_rules;
mod kept_quota;
mod offers;
mod relief;
mod unavailable_nodes;

pub(super) use growth_limits::add_growth_limits;
pub(super) use kept_quota::write_kept_quota;
pub(super) use offers::write_offer_reason;
pub use relief::choose_main_reason;

use super::blocker::{Blocker, TeamShare};
use super::booking_blockers::{find_bookings_in_the_way, find_deferral, find_own_booking};
use super::fork::IndexedFork;
use super::gpu_blockers::{describe_mixed_models, find_gpu_outages};
use super::isolation_blockers::find_isolation_blockers;
use super::misfits::{
    describe_named_machines, find_misfits, find_missing_tools, find_outdated_agents, list_node_conditions,
};
use super::quota_blockers::{find_quota_blockers, list_suitable_nodes};
use super::sharing_blockers::{
    find_gpu_reserve, find_order_blockers, find_overrun_rule, find_own_run_first, find_stop_blockers,
};
use super::shortage::{ClosestNode, count_missing_machines, list_busiest_runs, to_resources};
use super::usable_capacity::{UsableCapacity, count_places};
use super::wording::{amount, format_free};
use crate::command::After;
use crate::ids::{NodeId, PoolId, RunId};
use crate::plan::{DrainMode, PoolInPass, PoolShares, behind_at, elements_per_node, list_deadline_pools};
use crate::policy::Topology;
use crate::resources::{Need, Resources, Tier};
use crate::state::State;
use crate::state::elements::{ElementState, Tries};
use crate::state::pools::Pool;
use crate::state::quota::Ratio;
use crate::state::runs::Run;
use crate::time::Millis;
use growth_limits::{boot_failure_blocker, delay_retries};
use std::collections::{BTreeMap, BTreeSet};
use unavailable_nodes::add_unavailable_nodes;

/// Returns every reason why elements of the run `id` are waiting. The list is empty if no element is waiting.
pub fn reasons(present: &mut IndexedFork, id: RunId) -> Vec<Blocker> {
    let state = present.state().fork();
    let Some(run) = state.run(id).filter(|run| run.elements.counts().waiting > 0) else {
        return Vec::new();
    };
    // A run without a pool may be a parent, such as a pipeline, which only submits steps.
    let Some(pool) = state.pool(run.pool) else {
        return if state.has_steps(id) { parent_reasons(&state, id, run) } else { Vec::new() };
    };
    // A run that is not considered at all, such as a held one, needs no other reason.
    if let Some(halt) = find_halt(present, run, pool) {
        return vec![halt];
    }

    let mut reasons = Vec::new();
    add_run_limits(&state, (id, run), &mut reasons);
    // `pending` counts the prerequisites that have not ended. A misfit is a reason why even an empty node would not do.
    let may_start = reasons.is_empty() && run.pending == 0;
    let misfits = find_misfits(&state, id, run, pool);

    // A deferred run is not queued yet, and the free capacity at its earliest start is unknown.
    if let Some(deferral) = find_deferral(&present.fork.plan_input(), run) {
        reasons.push(deferral);
        reasons.extend(misfits);
        return reasons;
    }

    // The planner skips a run that is blocked by quota, so neither free capacity nor its queue position matters.
    let quota = find_quota_blockers(present, id);
    if quota.holds_run {
        reasons.extend(quota.blockers);
        reasons.extend(misfits);

        // Also report the run's own booking, because quota does not apply within it.
        let input = present.fork.plan_input();
        let capacity = UsableCapacity::new(&input, &present.index, (id, run), pool);
        reasons.extend(find_own_booking(&capacity, &list_suitable_nodes(&state, id, run, pool)));
        return reasons;
    }

    // Tell of earlier preemptions, evictions and changes of pool.
    add_earlier_moves(&state, present.now(), id, pool, &mut reasons);

    // The workspace may reserve its `max_running` for a gang. No node is requested until that limit lets the run start, so
    // capacity does not matter yet.
    if let Some(kept) = find_reserved_limit(present, id, run) {
        reasons.push(kept);
        return reasons;
    }

    // Name the runs that are being stopped for this one, and count those that are ahead of it.
    reasons.extend(find_victims(&state, id));
    add_queue_reasons(present, (id, run), pool, &mut reasons);

    // Free capacity does not help a run that fits no node. Only another pool could.
    if !misfits.is_empty() {
        reasons.extend(misfits);
        reasons.extend(super::fallbacks::find_reasons(present, id));
        return reasons;
    }

    reasons.extend(quota.blockers);
    add_capacity_reasons(present, &state, (id, run), pool, may_start, &mut reasons);
    // Tell why the run does not go elsewhere: to another VM size if it is serverless, or to a fallback pool.
    if may_start {
        reasons.extend(offers::find_offer_reasons(present, (id, run), pool));
        reasons.extend(super::fallbacks::find_reasons(present, id));
    }
    reasons
}

/// Returns those [`reasons`] of the waiting run `id` that need no look at nodes or quota: its own conditions, or else the
/// number of runs ahead of it. They are cheap enough for every row of a long list.
pub fn find_quick_reasons(present: &IndexedFork, id: RunId) -> Vec<Blocker> {
    let state = present.state();
    let Some(run) = state.run(id) else { return Vec::new() };
    let Some(pool) = state.pool(run.pool) else { return Vec::new() };
    if let Some(halt) = find_halt(present, run, pool) {
        return vec![halt];
    }

    let mut reasons = Vec::new();
    add_run_limits(state, (id, run), &mut reasons);
    reasons.extend(find_deferral(&present.fork.plan_input(), run));
    if reasons.is_empty() {
        let ahead = present.position(id).ahead;
        reasons.extend((ahead > 0).then(|| Blocker::Queue { pool: pool.settings.name.clone(), ahead }));
    }
    reasons
}

/// Adds how many runs go before a run, and why.
fn add_queue_reasons(
    present: &mut IndexedFork,
    (id, run): (RunId, &Run),
    pool: &Pool,
    reasons: &mut Vec<Blocker>,
) {
    let position = present.position(id);
    if position.ahead > 0 {
        reasons.push(Blocker::Queue { pool: pool.settings.name.clone(), ahead: position.ahead });
        reasons.extend(super::overtaking::find_short_first(run));
    }
    if position.by_share {
        reasons.push(team_shares(present, run, pool));
    }

    reasons.extend(find_order_blockers(present, (id, run), pool, position));
    reasons.extend(find_own_run_first(present, id, run, pool));
    reasons.extend(find_overrun_rule(run));
}

/// Adds why the nodes of a pool cannot take a run now, why the pool gets no more, and what a preemption can do about it.
/// `may_start` is whether the run's own conditions and its workspace's limit let it start.
fn add_capacity_reasons(
    present: &mut IndexedFork,
    state: &State,
    (id, run): (RunId, &Run),
    pool: &Pool,
    may_start: bool,
    reasons: &mut Vec<Blocker>,
) {
    let elements_ahead = present.position(id).ahead;
    let mut node_reasons = Vec::new();
    let shortfall = explain_missing_nodes(present, state, id, run, pool, &mut node_reasons);
    node_reasons.extend(find_gpu_reserve(present, id, run, pool));

    // Limits on growth matter only if the run needs more nodes than are already booting for it. Runs that are ahead in the
    // queue may take those.
    let booting_nodes = present.index.pool_nodes(run.pool).map_or(0, |nodes| nodes.coming().len() as u64);
    let boots_too_few = elements_ahead > 0 || booting_nodes < shortfall;
    let needs_nodes = may_start || node_reasons.iter().any(is_node_shortage);
    let mut growth_reasons = Vec::new();
    if boots_too_few && needs_nodes {
        add_growth_limits(state, present.moment(), run.pool, pool, shortfall, &mut growth_reasons);
        growth_reasons.extend(kept_quota::find_kept_quota(present, id, run, shortfall));
        // A gang that stayed incomplete asks for nodes again only at `gang_at`, which may be after the pool's own retry.
        delay_retries(&mut growth_reasons, run.gang_at().since(present.now()));
    } else if may_start && state.rentals().pool(run.pool).is_some() {
        // Report the last boot failure already: the VM that is booting takes minutes, and will probably fail in the
        // same way.
        growth_reasons.extend(boot_failure_blocker(pool, present.now()));
    }

    // If the run may not start yet, missing nodes are worth reporting only when the pool cannot grow.
    let can_grow = growth_reasons.is_empty();
    if !may_start && can_grow {
        return;
    }

    // Busy machines will become free again, so do not count them as missing.
    growth_reasons.retain_mut(|reason| {
        let Blocker::Machines { lacks, .. } = reason else { return true };
        *lacks = count_missing_machines(state, id, run, pool);
        *lacks > 0
    });
    let is_full = node_reasons.iter().any(|reason| {
        matches!(reason, Blocker::Capacity { .. } | Blocker::Gang { .. } | Blocker::MixedGpuModels { .. })
    });
    reasons.extend(node_reasons);
    reasons.extend(growth_reasons);

    // Only stops make room in a full pool that cannot grow. A run with a claim has had its stops.
    if is_full && may_start && !can_grow && state.claim(id).is_none() {
        // Tell which runs will give way or are protected, or else why the team's guarantee frees nothing.
        reasons.extend(find_stop_blockers(present, id, run, pool));
        reasons.extend(super::scattered_runs::find_scattered_runs(state, id, reasons));
        reasons.extend(guarantee_rules::find_device_rule(present, id, reasons));
    }
}

/// Returns what keeps the run from being considered at all, which makes every other reason irrelevant.
fn find_halt(present: &IndexedFork, run: &Run, pool: &Pool) -> Option<Blocker> {
    let state = present.state();
    if pool.deleting {
        return Some(Blocker::PoolDeleting { pool: pool.settings.name.clone() });
    }
    if state.is_standby() {
        return Some(Blocker::Standby);
    }
    if present.fork.drain > DrainMode::No {
        return Some(Blocker::Stopping);
    }
    if run.elements.is_held() {
        return Some(Blocker::Held { run: run.name.to_string() });
    }
    let why = state.pool_drain(run.pool)?;
    Some(Blocker::PoolDrained { pool: pool.settings.name.clone(), why: why.to_owned() })
}

/// Names the runs that are stopping on the nodes that a run has claimed.
fn find_victims(state: &State, run: RunId) -> Option<Blocker> {
    let nodes = state.claim(run)?.nodes.iter().filter_map(|(node, _)| state.node(*node));
    let attempts = nodes.flat_map(|node| &node.attempts).filter_map(|fence| state.attempt(*fence));
    let stopping: BTreeSet<RunId> =
        attempts.filter(|attempt| attempt.stopping.is_some()).map(|attempt| attempt.slot.run).collect();

    let runs: Vec<String> =
        stopping.iter().filter_map(|run| Some(state.run(*run)?.name.to_string())).collect();
    (!runs.is_empty()).then_some(Blocker::Preempting { runs })
}

/// Returns the reasons why the parent `run` submits no steps.
fn parent_reasons(state: &State, id: RunId, run: &Run) -> Vec<Blocker> {
    if state.is_standby() {
        return vec![Blocker::Standby];
    }
    if run.elements.is_held() {
        return vec![Blocker::Held { run: run.name.to_string() }];
    }

    let mut reasons = Vec::new();
    add_run_limits(state, (id, run), &mut reasons);
    reasons.retain(|reason| matches!(reason, Blocker::Dependency { .. } | Blocker::Milestones { .. }));
    reasons
}

/// Returns a `Blocker::Share` with the share of each team in `pool`. The shares decide which team's run starts next.
fn team_shares(present: &IndexedFork, run: &Run, pool: &Pool) -> Blocker {
    let queue = present.index.queue(run.pool).into_iter().flat_map(|queue| queue.teams());
    let teams: BTreeSet<&str> = queue.chain(pool.teams.keys().map(|team| &**team)).collect();

    let input = present.fork.plan_input();
    let share = |team: &str| {
        let Ratio { over, under } = PoolShares::new(&input, pool).find_team_share(team, 0);
        over / under.max(1)
    };
    let mut shares: Vec<(u128, &str)> = teams.into_iter().map(|team| (share(team), team)).collect();
    shares.sort_unstable();

    // Convert the shares to percentages of their sum, rounded to the nearest.
    let total = shares.iter().map(|(share, _)| share).sum::<u128>().max(1);
    let shares = shares.into_iter().map(|(share, team)| TeamShare {
        team: team.to_owned(),
        percent: ((share * 100 + total / 2) / total) as u32,
    });
    Blocker::Share { pool: pool.settings.name.clone(), team: run.team().to_owned(), shares: shares.collect() }
}

/// Adds the reasons for which the run may not start, whatever capacity is free.
fn add_run_limits(state: &State, (id, run): (RunId, &Run), reasons: &mut Vec<Blocker>) {
    // The run may wait for other runs to reach a milestone, or to end. `pending` counts those that have yet to end.
    let awaited = state.list_awaited_milestones(id);
    if !awaited.is_empty() {
        reasons.push(Blocker::Milestones { awaited });
    }

    if let Some(terms) = &run.terms {
        if run.pending > 0 {
            // Name the prerequisites that have not ended yet.
            let mut runs = Vec::new();
            for (prerequisite, on) in terms.after.iter() {
                if let Some((name, None)) = state.prerequisite(*prerequisite) {
                    runs.push(After::new(name.to_owned(), *on));
                }
            }
            if !runs.is_empty() {
                reasons.push(Blocker::Dependency { runs });
            }
        }

        let running = run.elements.counts().placed;
        if let Some(max_concurrent) = terms.max_concurrent
            && running >= max_concurrent
        {
            reasons.push(Blocker::Concurrency { running, max_concurrent });
        }
    }

    // The workspace limits how many elements run at once, and a gang needs room for all its members.
    let members = run.members();
    if let Some(workspace) = state.workspace_of(run.workspace)
        && workspace.room() < members
    {
        reasons.push(Blocker::WorkspaceLimit {
            workspace: workspace.name.to_string(),
            running: workspace.running,
            max_running: workspace.limits.max_running.unwrap_or(u32::MAX),
            members,
        });
    }
}

/// Returns a blocker if the workspace reserves so much of its limit on running elements for a gang that `run` cannot start.
fn find_reserved_limit(present: &IndexedFork, id: RunId, run: &Run) -> Option<Blocker> {
    let state = present.state();
    let workspace = state.workspace_of(run.workspace)?;
    let (gang, members) = present.find_blocking_gang(id, run)?;
    if workspace.room().saturating_sub(members) >= run.members() {
        return None;
    }

    Some(Blocker::WorkspaceKept {
        workspace: workspace.name.to_string(),
        max_running: workspace.limits.max_running.unwrap_or(u32::MAX),
        members,
        run: state.run(gang).map_or_else(String::new, |gang| gang.name.to_string()),
    })
}

/// Appends blockers for the earlier interruptions and moves of `run`, or for its wait for a low-priority VM.
fn add_earlier_moves(state: &State, now: Millis, id: RunId, pool: &Pool, reasons: &mut Vec<Blocker>) {
    let Some(run) = state.run(id) else { return };

    let waiting = run.elements.next_waiting().and_then(|element| run.elements.state(element));
    if let Some(ElementState::Waiting(Tries { preempted, evicted, .. })) = waiting
        && preempted + evicted > 0
    {
        reasons.push(Blocker::Interrupted { preempted, evicted });
    }
    if let Some(at) = run.service().yielded_at {
        reasons.push(Blocker::Yielded { for_ms: now.since(at).0 });
    }

    // A run with a deadline waits for a low-priority VM until it would fall behind. Its last move is then not reported.
    if pool.settings.tier == Tier::LowPriority
        && run.pending == 0
        && let Some(until) = behind_at(run, &list_deadline_pools(state, id, pool))
    {
        let left_ms = until.since(now).0;
        reasons.push(Blocker::InTime { pool: pool.settings.name.clone(), left_ms });
        return;
    }

    if let Some(moved_from) = run.terms.as_ref().and_then(|terms| terms.moved_from)
        && let Some(before) = state.pool(moved_from)
    {
        reasons.push(Blocker::Moved { from: before.settings.name.clone(), pool: pool.settings.name.clone() });
    }
}

/// Adds why the free capacity of nodes is not enough, and returns how many nodes are missing.
///
/// The result is at least 1, since the run waits. A *place* is room for one element, and *hosts* are the nodes with places
/// now. *Suitable* nodes would have one if they were empty.
fn explain_missing_nodes(
    present: &mut IndexedFork,
    state: &State,
    id: RunId,
    run: &Run,
    pool: &Pool,
    reasons: &mut Vec<Blocker>,
) -> u64 {
    let members = run.members();
    let input = present.fork.plan_input();
    let capacity = UsableCapacity::new(&input, &present.index, (id, run), pool);
    let any_model_hosts = capacity.list_hosts();
    // If the run needs GPUs of a single model, only the model with the most places counts.
    let hosts = capacity.keep_to_one_model(&any_model_hosts);

    let missing_places = u64::from(members).saturating_sub(count_places(&hosts));
    if missing_places > 0 {
        let mut suitable = list_suitable_nodes(state, id, run, pool);
        suitable.retain(|node| !input.silent.contains(node));
        if count_places(&any_model_hosts) >= members.into() {
            reasons.push(describe_mixed_models(&capacity, &any_model_hosts));
        } else {
            add_shortage(&capacity, &suitable, &hosts, reasons);
        }

        // Tell why the run cannot use the rest of the pool.
        let names_leave_no_node = false;
        reasons.extend(describe_named_machines(state, id, names_leave_no_node));
        reasons.extend(find_outdated_agents(state, id, run));
        reasons.extend(find_missing_tools(state, id, run));
        reasons.extend(find_isolation_blockers(state, id, &suitable));
        reasons.extend(find_gpu_outages(&capacity, &suitable));
        reasons.extend(find_bookings_in_the_way(&capacity, run, &suitable));
        reasons.extend(find_own_booking(&capacity, &suitable));
    } else if capacity.demand.topology == Topology::Required && members > 1 {
        // There are enough places, but the gang needs them in one domain.
        reasons.extend(find_domain_shortage(state, &pool.settings.name, members, &hosts));
    }

    add_unavailable_nodes(present, &capacity, reasons);
    reasons.extend(provider_problem(state, run.pool, pool));

    // The places that are free may be reserved for other runs.
    let hosts: BTreeSet<NodeId> = hosts.into_iter().map(|(node, _)| node).collect();
    add_reservations(present, state, id, run, &hosts, reasons);

    missing_places.div_ceil(elements_per_node(pool.capacity(), &run.need).into()).max(1)
}

/// Adds what the `suitable` nodes have free for a run, of which too few elements fit on `hosts`.
///
/// Suitable nodes could hold an element if they were empty. `hosts` are those that can now, each with the number of elements.
fn add_shortage(
    capacity: &UsableCapacity<'_>,
    suitable: &[NodeId],
    hosts: &[(NodeId, u32)],
    reasons: &mut Vec<Blocker>,
) {
    let PoolInPass { input, pool, .. } = capacity.view;
    let state = input.state;
    let demand = &capacity.demand;
    let name = &pool.settings.name;
    let members = demand.members;

    let mut free_by_node: Vec<_> =
        suitable.iter().filter_map(|node| Some((*node, capacity.find_free(*node)?))).collect();
    if free_by_node.is_empty() && !suitable.is_empty() {
        // Bookings or other users block all suitable nodes, and are reported as separate blockers.
        return;
    }

    // Describe what one element needs, and find the node that comes closest to having it.
    let needs_separate_machines = suitable.iter().any(|node| state.holds_one_member(*node, capacity.who.run));
    let (need, closest) = match &demand.need {
        Need::WholeNode => (demand.need.to_string(), None),
        Need::Part(part) if needs_separate_machines && members > 1 => {
            // A node that hosts one member cannot take another, regardless of its free capacity.
            free_by_node.retain(|(node, _)| !hosts.iter().any(|(host, _)| host == node));
            (format!("{} of a separate machine", amount(part)), ClosestNode::find(&free_by_node, part))
        }
        Need::Part(part) => (amount(part), ClosestNode::find(&free_by_node, part)),
    };

    // A gang is told how many of its members fit, and a single run what the best node has free.
    let is_gang = members > 1;
    if is_gang {
        // Nodes that stay idle until the gang is complete cost money, here in millionths of a dollar an hour.
        let is_idle = |(node, _): &&(NodeId, u32)| state.node(*node).is_some_and(|node| node.is_idle());
        let idle = hosts.iter().filter(is_idle).count() as u64;
        let hour_micros = pool.settings.size.hourly_price_micros.saturating_mul(idle);
        let room = count_places(hosts);
        reasons.push(Blocker::Gang { pool: name.clone(), members, need, room, idle, hour_micros });
    } else {
        let best = match &closest {
            Some(node) => Some(node.free),
            None => free_by_node
                .iter()
                .map(|(_, free)| to_resources(free))
                .max_by_key(|free| (free.vcpu, free.memory_mib)),
        };
        let (runs, others) = list_busiest_runs(state, free_by_node.iter().map(|(node, _)| *node));
        let is_large_enough = |size: &Resources| size.fits(&demand.need.on(size));
        reasons.push(Blocker::Capacity {
            pool: name.clone(),
            need,
            ready: free_by_node.len() as u64,
            best_free: best.map(|free| format_free(&free, &demand.need.on(&free))),
            runs,
            others,
            labels: list_node_conditions(state, capacity.who.run),
            large_only: pool.sizes.as_ref().is_some_and(|sizes| !sizes.keys().all(is_large_enough)),
        });
    }

    // The closest node may have a blocker of its own, which tells what it is short of.
    if let Some(node) = closest {
        reasons.extend(node.into_blocker(state, name, is_gang));
    }
}

fn provider_problem(state: &State, id: PoolId, pool: &Pool) -> Option<Blocker> {
    let account = state.rentals().pool(id).and(state.rentals().account(&pool.settings.region))?;
    let (_, problem) = account.problem.clone()?;
    Some(Blocker::Provider { provider: pool.settings.region.clone(), problem })
}

/// Returns a `Blocker::Domain` for the domain with the most free capacity, if even that domain cannot hold all
/// `members`.
fn find_domain_shortage(state: &State, pool: &str, members: u32, hosts: &[(NodeId, u32)]) -> Option<Blocker> {
    let mut domains: BTreeMap<&str, u64> = BTreeMap::new();
    for (node, times) in hosts {
        let domain = state.node(*node).map_or("", |node| &node.domain);
        *domains.entry(domain).or_default() += u64::from(*times);
    }

    let (domain, room) = domains.into_iter().max_by_key(|(_, room)| *room)?;
    if room >= members.into() {
        return None;
    }
    Some(Blocker::Domain { pool: pool.to_owned(), members, domain: domain.to_owned(), room })
}

/// Appends a `Blocker::Kept` for each reservation that another run has on `hosts`, the nodes where `run` would fit.
fn add_reservations(
    present: &mut IndexedFork,
    state: &State,
    id: RunId,
    run: &Run,
    hosts: &BTreeSet<NodeId>,
    reasons: &mut Vec<Blocker>,
) {
    if hosts.is_empty() {
        return;
    }

    // Reservations are not stored, so plan the pool again to learn them.
    present.index.mark_dirty(run.pool);
    let now = present.now();
    for kept in present.plan().kept.into_iter().filter(|kept| kept.pool == run.pool && kept.run != id) {
        let nodes = kept.nodes.iter().filter(|node| hosts.contains(node)).count() as u64;
        if nodes > 0
            && let Some(pool) = state.pool(run.pool)
            && let Some(first) = state.run(kept.run)
        {
            reasons.push(Blocker::Kept {
                pool: pool.settings.name.clone(),
                nodes,
                run: first.name.to_string(),
                until_ms: if kept.from == Millis::NEVER { None } else { Some(kept.from.since(now).0) },
            });
        }
    }
}

fn is_node_shortage(reason: &Blocker) -> bool {
    matches!(
        reason,
        Blocker::Capacity { .. }
            | Blocker::Gang { .. }
            | Blocker::Domain { .. }
            | Blocker::Kept { .. }
            | Blocker::KeptForGpus { .. }
            | Blocker::MixedGpuModels { .. }
            | Blocker::Booked { .. }
    )
}
