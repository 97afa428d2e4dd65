//! Finds every reason why a run waits.

mod guarantee_rules;
mod kept_quota;
mod offers;
mod relief;
mod unavailable_nodes;

pub(super) use kept_quota::write_kept_quota;
pub(super) use offers::write_offer_reason;
pub use relief::choose_main_reason;

use super::blocker::{Blocker, TeamShare};
use super::booking_blockers::{find_bookings_in_the_way, find_deferral, find_own_booking};
use super::change::quota_command;
use super::fork::IndexedFork;
use super::gpu_blockers::{describe_mixed_models, find_gpu_outages};
use super::isolation_blockers::find_isolation_blockers;
use super::misfits::{
    describe_named_machines, find_misfits, find_missing_tools, find_outdated_agents, list_required_labels,
};
use super::quota_blockers::{find_quota_blockers, list_suitable_nodes};
use super::sharing_blockers::{
    find_gpu_reserve, find_order_blockers, find_overrun_rule, find_own_run_first, find_stop_blockers,
};
use super::shortage::{ClosestNode, count_missing_machines, list_busiest_runs, to_resources};
use super::usable_capacity::{UsableCapacity, count_places};
use super::wording::{amount, count, format_free};
use super::workspace_view::pool_name;
use crate::command::{After, DependsOn, PoolSettings, QuotaKey};
use crate::ids::{NodeId, PoolId, RunId};
use crate::plan::{DrainMode, PoolShares, behind_at, elements_per_node, list_deadline_pools};
use crate::policy::Topology;
use crate::resources::{Need, Resources, Tier};
use crate::state::State;
use crate::state::elements::{ElementState, Tries};
use crate::state::nodes::{Draining, NodePhase};
use crate::state::pools::Pool;
use crate::state::quota::{Allowance, Exhausted, Now, Ratio, Why};
use crate::state::runs::Run;
use crate::state::scarce::Source;
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};
use unavailable_nodes::add_unavailable_nodes;

/// Returns every reason why elements of `run` are waiting. The list is empty if no element is waiting.
pub fn reasons(present: &mut IndexedFork, run: RunId) -> Vec<Blocker> {
    let state = present.state().fork();
    let Some(found) = state.run(run).filter(|run| run.elements.counts().waiting > 0) else {
        return Vec::new();
    };
    let Some(pool) = state.pool(found.pool) else {
        return if state.has_steps(run) { parent_reasons(&state, run, found) } else { Vec::new() };
    };
    if let Some(halt) = find_halt(present, found, pool) {
        return vec![halt];
    }
    let mut reasons = Vec::new();
    run_limits(&state, (run, found), &mut reasons);
    let limited = !reasons.is_empty();
    let misfits = find_misfits(&state, run, found, pool);
    if let Some(deferral) = find_deferral(&present.fork.plan_input(), found) {
        // A deferred run is not queued yet, and the free capacity at its earliest start is unknown.
        reasons.extend([deferral].into_iter().chain(misfits));
        return reasons;
    }
    let mut quota = find_quota_blockers(present, run);
    if quota.holds_run {
        // The planner skips a run that is blocked by quota, so neither free capacity nor its queue position matters.
        reasons.extend(quota.blockers.into_iter().chain(misfits));
        // Also report the run's own booking, because quota does not apply within it.
        let input = present.fork.plan_input();
        let capacity = UsableCapacity::new(&input, &present.index, (run, found), pool);
        reasons.extend(find_own_booking(&capacity, &list_suitable_nodes(&state, run, found, pool)));
        return reasons;
    }
    add_earlier_moves(&state, present.now(), run, pool, &mut reasons);
    if let Some(kept) = find_reserved_limit(present, run, found) {
        // No node is requested until the limit lets the run start, so capacity does not matter yet.
        reasons.push(kept);
        return reasons;
    }
    reasons.extend(find_victims(&state, run));
    let position = present.position(run);
    let ahead = position.ahead;
    if ahead > 0 {
        reasons.push(Blocker::Queue { pool: pool.settings.name.clone(), ahead });
        reasons.extend(super::overtaking::find_short_first(found));
    }
    if position.by_share {
        reasons.push(team_shares(present, found, pool));
    }
    reasons.extend(find_order_blockers(present, (run, found), pool, position));
    reasons.extend(find_own_run_first(present, run, found, pool));
    reasons.extend(find_overrun_rule(found));
    let may_not_start = limited || found.pending > 0;
    if !misfits.is_empty() {
        reasons.extend(misfits);
        reasons.extend(super::fallbacks::find_reasons(present, run));
        return reasons;
    }
    reasons.append(&mut quota.blockers);
    add_capacity_reasons(present, &state, (run, found), pool, may_not_start, &mut reasons);
    if !may_not_start {
        reasons.extend(offers::find_offer_reasons(present, (run, found), pool));
        reasons.extend(super::fallbacks::find_reasons(present, run));
    }
    reasons
}

/// Adds why the nodes of a pool cannot take a run now, why the pool gets no more, and what a preemption can do about it.
fn add_capacity_reasons(
    present: &mut IndexedFork,
    state: &State,
    (run, found): (RunId, &Run),
    pool: &Pool,
    may_not_start: bool,
    reasons: &mut Vec<Blocker>,
) {
    let ahead = present.position(run).ahead;
    let mut of_nodes = Vec::new();
    let shortfall = explain_missing_nodes(present, state, run, found, pool, &mut of_nodes);
    of_nodes.extend(find_gpu_reserve(present, run, found, pool));
    let coming = present.index.pool_nodes(found.pool).map_or(0, |nodes| nodes.coming().len() as u64);
    // Limits on growth matter only if the run needs more nodes than are already booting for it.
    let mut of_growth = Vec::new();
    let needs_nodes = of_nodes.iter().any(is_node_shortage);
    if (ahead > 0 || coming < shortfall) && (needs_nodes || !may_not_start) {
        add_growth_limits(state, present.moment(), found.pool, pool, shortfall, &mut of_growth);
        of_growth.extend(kept_quota::find_kept_quota(present, run, found, shortfall));
        delay_retries(&mut of_growth, found.gang_at().since(present.now()));
    } else if !may_not_start && state.rentals().pool(found.pool).is_some() {
        // Report the last boot failure already: the VM that is booting takes minutes, and will probably fail in the
        // same way.
        of_growth.extend(boot_failure_blocker(pool, present.now()));
    }
    let is_full = of_nodes.iter().any(|reason| {
        matches!(reason, Blocker::Capacity { .. } | Blocker::Gang { .. } | Blocker::MixedGpuModels { .. })
    });
    let would_preempt = is_full && !may_not_start && !of_growth.is_empty() && state.claim(run).is_none();
    // If the run may not start yet, missing nodes are worth reporting only when the pool cannot grow.
    if !may_not_start || !of_growth.is_empty() {
        // Busy machines will become free again, so do not count them as missing.
        of_growth.retain_mut(|reason| {
            let Blocker::Machines { lacks, .. } = reason else { return true };
            *lacks = count_missing_machines(state, run, found, pool);
            *lacks > 0
        });
        reasons.append(&mut of_nodes);
        reasons.append(&mut of_growth);
    }
    if would_preempt {
        reasons.extend(find_stop_blockers(present, run, found, pool));
        reasons.extend(super::scattered_runs::find_scattered_runs(state, run, reasons));
        reasons.extend(guarantee_rules::find_device_rule(present, run, reasons));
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
    run_limits(state, (id, run), &mut reasons);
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
    let all = shares.iter().map(|(share, _)| share).sum::<u128>().max(1);
    let shares = shares.into_iter().map(|(share, team)| TeamShare {
        team: team.to_owned(),
        percent: ((share * 100 + all / 2) / all) as u32,
    });
    Blocker::Share { pool: pool.settings.name.clone(), team: run.team().to_owned(), shares: shares.collect() }
}

/// Reasons for which the run may not start, whatever capacity is free.
fn run_limits(state: &State, (id, run): (RunId, &Run), reasons: &mut Vec<Blocker>) {
    let awaited = state.list_awaited_milestones(id);
    reasons.extend((!awaited.is_empty()).then_some(Blocker::Milestones { awaited }));
    if let Some(settings) = &run.terms {
        if run.pending > 0 {
            let open = |(run, on): &(RunId, DependsOn)| match state.prerequisite(*run)? {
                (name, None) => Some(After::new(name.to_owned(), *on)),
                (_, Some(_)) => None,
            };
            let runs: Vec<After> = settings.after.iter().filter_map(open).collect();
            reasons.extend((!runs.is_empty()).then_some(Blocker::Dependency { runs }));
        }
        let placed = run.elements.counts().placed;
        if let Some(max) = settings.max_concurrent.filter(|max| placed >= *max) {
            reasons.push(Blocker::Concurrency { running: placed, max_concurrent: max });
        }
    }
    let workspace = state.workspace_of(run.workspace);
    let members = run.members();
    if let Some(workspace) = workspace.filter(|workspace| workspace.room() < members) {
        reasons.push(Blocker::WorkspaceLimit {
            workspace: workspace.name.to_string(),
            running: workspace.running,
            max_running: workspace.limits.max_running.unwrap_or(u32::MAX),
            members,
        });
    }
}

/// The gang for which the workspace reserves what it may still run.
fn find_reserved_limit(present: &IndexedFork, id: RunId, run: &Run) -> Option<Blocker> {
    let state = present.state();
    let workspace = state.workspace_of(run.workspace)?;
    let wanted = run.members();
    let (gang, members) = present.find_blocking_gang(id, run)?;
    (workspace.room().saturating_sub(members) < wanted).then(|| Blocker::WorkspaceKept {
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
    reasons.extend(run.service().yielded_at.map(|at| Blocker::Yielded { for_ms: now.since(at).0 }));
    if pool.settings.tier == Tier::LowPriority
        && run.pending == 0
        && let Some(until) = behind_at(run, &list_deadline_pools(state, id, pool))
    {
        let left_ms = until.since(now).0;
        return reasons.push(Blocker::InTime { pool: pool.settings.name.clone(), left_ms });
    }
    let before = run.terms.as_ref().and_then(|settings| settings.moved_from);
    if let Some(before) = before.and_then(|before| state.pool(before)) {
        let from = before.settings.name.clone();
        let pool = pool.settings.name.clone();
        reasons.push(Blocker::Moved { from, pool });
    }
}

/// Adds why the free capacity of nodes is not enough, and returns how many nodes are missing.
fn explain_missing_nodes(
    present: &mut IndexedFork,
    state: &State,
    id: RunId,
    run: &Run,
    pool: &Pool,
    reasons: &mut Vec<Blocker>,
) -> u64 {
    let (name, members, input) = (&pool.settings.name, run.members(), present.fork.plan_input());
    let capacity = UsableCapacity::new(&input, &present.index, (id, run), pool);
    let mixed = capacity.list_hosts();
    let hosts = capacity.keep_to_one_model(&mixed);
    let missing = u64::from(members).saturating_sub(count_places(&hosts));
    if missing > 0 {
        let mut suitable = list_suitable_nodes(state, id, run, pool);
        suitable.retain(|node| !input.silent.contains(node));
        if count_places(&mixed) >= members.into() {
            reasons.push(describe_mixed_models(&capacity, &mixed));
        } else {
            add_shortage(&capacity, &suitable, &hosts, reasons);
        }
        reasons.extend(describe_named_machines(state, id, false));
        reasons.extend(find_outdated_agents(state, id, run));
        reasons.extend(find_missing_tools(state, id, run));
        reasons.extend(find_isolation_blockers(state, id, &suitable));
        reasons.extend(find_gpu_outages(&capacity, &suitable));
        reasons.extend(find_bookings_in_the_way(&capacity, run, &suitable));
        reasons.extend(find_own_booking(&capacity, &suitable));
    } else if capacity.demand.topology == Topology::Required && members > 1 {
        reasons.extend(domain(state, name, members, &hosts));
    }
    add_unavailable_nodes(present, &capacity, reasons);
    reasons.extend(provider_problem(state, run.pool, pool));
    let hosts: BTreeSet<NodeId> = hosts.into_iter().map(|(node, _)| node).collect();
    add_reservations(present, state, id, run, &hosts, reasons);
    missing.div_ceil(elements_per_node(pool.capacity(), &run.need).into()).max(1)
}

/// Adds what the `suitable` nodes have free for a run, of which too few elements fit on `hosts`.
fn add_shortage(
    capacity: &UsableCapacity<'_>,
    suitable: &[NodeId],
    hosts: &[(NodeId, u32)],
    reasons: &mut Vec<Blocker>,
) {
    let (state, pool, demand) = (capacity.view.input.state, capacity.view.pool, &capacity.demand);
    let (name, members) = (&pool.settings.name, demand.members);
    let mut open: Vec<_> =
        suitable.iter().filter_map(|node| Some((*node, capacity.find_free(*node)?))).collect();
    if open.is_empty() && !suitable.is_empty() {
        // Bookings or other users block all suitable nodes, and are reported as separate blockers.
        return;
    }
    let is_distinct = suitable.iter().any(|node| state.holds_one_member(*node, capacity.who.run));
    let (need, closest) = match &demand.need {
        Need::WholeNode => (demand.need.to_string(), None),
        Need::Part(part) if is_distinct && members > 1 => {
            // A node that hosts one member cannot take another, regardless of its free capacity.
            open.retain(|(node, _)| !hosts.iter().any(|(host, _)| host == node));
            (format!("{} of a separate machine", amount(part)), ClosestNode::find(&open, part))
        }
        Need::Part(part) => (amount(part), ClosestNode::find(&open, part)),
    };
    reasons.push(if members > 1 {
        let is_idle = |(node, _): &&(NodeId, u32)| state.node(*node).is_some_and(|node| node.is_idle());
        let idle = hosts.iter().filter(is_idle).count() as u64;
        let hour_micros = pool.settings.size.hourly_price_micros.saturating_mul(idle);
        Blocker::Gang { pool: name.clone(), members, need, room: count_places(hosts), idle, hour_micros }
    } else {
        let amounts = open.iter().map(|(_, free)| to_resources(free));
        let emptiest = || amounts.max_by_key(|free| (free.vcpu, free.memory_mib));
        let best = closest.as_ref().map(|node| node.free).or_else(emptiest);
        let (runs, others) = list_busiest_runs(state, open.iter().map(|(node, _)| *node));
        let best_free = best.map(|free| format_free(&free, &demand.need.on(&free)));
        let (ready, labels) = (open.len() as u64, list_required_labels(state, capacity.who.run));
        let holds = |size: &Resources| size.fits(&demand.need.on(size));
        let large_only = pool.sizes.as_ref().is_some_and(|sizes| !sizes.keys().all(holds));
        Blocker::Capacity { pool: name.clone(), need, ready, best_free, runs, others, labels, large_only }
    });
    reasons.extend(closest.and_then(|node| node.into_blocker(state, name, members > 1)));
}

fn provider_problem(state: &State, id: PoolId, pool: &Pool) -> Option<Blocker> {
    let account = state.rentals().pool(id).and(state.rentals().account(&pool.settings.region))?;
    let (_, problem) = account.problem.clone()?;
    Some(Blocker::Provider { provider: pool.settings.region.clone(), problem })
}

/// Returns a `Blocker::Domain` for the domain with the most free capacity, if even that domain cannot hold all
/// `members`.
fn domain(state: &State, pool: &str, members: u32, hosts: &[(NodeId, u32)]) -> Option<Blocker> {
    let mut domains: BTreeMap<&str, u64> = BTreeMap::new();
    for (node, times) in hosts {
        let domain = state.node(*node).map_or("", |node| &node.domain);
        *domains.entry(domain).or_default() += u64::from(*times);
    }
    let (domain, capacity) = domains.into_iter().max_by_key(|(_, capacity)| *capacity)?;
    let pool = pool.to_owned();
    let domain = domain.to_owned();
    (capacity < members.into()).then_some(Blocker::Domain { pool, members, domain, room: capacity })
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
    present.index.mark_dirty(run.pool);
    let now = present.now();
    for kept in present.plan().kept.into_iter().filter(|kept| kept.pool == run.pool && kept.run != id) {
        let nodes = kept.nodes.iter().filter(|node| hosts.contains(node)).count() as u64;
        if let (1.., Some(pool), Some(first)) = (nodes, state.pool(run.pool), state.run(kept.run)) {
            reasons.push(Blocker::Kept {
                pool: pool.settings.name.clone(),
                nodes,
                run: first.name.to_string(),
                until_ms: (kept.from != Millis::NEVER).then(|| kept.from.since(now).0),
            });
        }
    }
}

/// Raises the retry delays in `reasons` to at least `back_off`. A gang that stayed incomplete has its own back-off,
/// which may outlast that of its pool.
fn delay_retries(reasons: &mut [Blocker], back_off: Millis) {
    for reason in reasons {
        if let Blocker::BootFailed { retry_in_ms, .. } | Blocker::Scarce { retry_in_ms, .. } = reason {
            *retry_in_ms = back_off.0.max(*retry_in_ms);
        }
    }
}

/// Appends the reasons why `pool` cannot get `shortfall` more nodes.
pub(super) fn add_growth_limits(
    state: &State,
    now: Now,
    id: PoolId,
    pool: &Pool,
    shortfall: u64,
    reasons: &mut Vec<Blocker>,
) {
    let settings = &pool.settings;
    if state.machines().has_pool(id) {
        return reasons.push(Blocker::Machines {
            pool: settings.name.clone(),
            nodes: pool.nodes,
            lacks: shortfall,
        });
    }
    if u64::from(pool.nodes) + shortfall > settings.max_instances.into() {
        reasons.push(Blocker::PoolMax {
            pool: settings.name.clone(),
            max_instances: settings.max_instances,
            nodes: pool.nodes,
            lacks: shortfall,
        });
    }
    if let Some(headroom) = state.spending_room(id, now.wall).filter(|headroom| headroom.vms < shortfall) {
        let (what, name) =
            if headroom.is_of_account { ("provider", &settings.region) } else { ("pool", &settings.name) };
        reasons.push(Blocker::Spending {
            limit_of: format!("{what} {name}"),
            kind: headroom.kind,
            limit: headroom.limit,
            used: headroom.used,
        });
    }
    let needed = shortfall * u64::from(pool.capacity().vcpu);
    let exhausted = state.quota().exhausted(&pool.account(), needed, now);
    if !exhausted.is_empty() {
        reasons.extend(exhausted.into_iter().map(|exhausted| quota(state, exhausted, shortfall, needed)));
        reasons.extend(find_leaving_quota(state, id, pool));
        reasons.extend(find_protected_borrowers(state, now, pool));
    }
    reasons.extend(boot_failure_blocker(pool, now.time));
    if let Some((source, scarce)) = state.scarce().of(pool) {
        let (region, family) = match source {
            Source::Family { region, family, .. } => (region.clone(), Some(family.clone())),
            Source::Provider { region } | Source::Tier { region, .. } | Source::Region { region } => {
                (region.clone(), None)
            }
        };
        let error = scarce.reason.clone();
        let retry_in_ms = scarce.retry_at.since(now.time).0;
        reasons.push(Blocker::Scarce { region, family, error, retry_in_ms });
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

fn boot_failure_blocker(pool: &Pool, now: Millis) -> Option<Blocker> {
    Some(Blocker::BootFailed {
        pool: pool.settings.name.clone(),
        error: pool.last_failure.clone()?,
        failures: pool.boot_failures,
        retry_in_ms: pool.retry_at.since(now).0,
    })
}

/// Returns blockers for the nodes of other pools that are being drained so that `pool` can use their quota.
fn find_leaving_quota(state: &State, id: PoolId, pool: &Pool) -> impl Iterator<Item = Blocker> {
    let family = state.quota().rivals(&pool.account());
    let draining = |why: Draining| {
        let mut nodes = 0;
        let mut pools = BTreeSet::new();
        for (_, node) in state.nodes().filter(|(_, node)| node.phase == NodePhase::Draining { why }) {
            let other = state.pool(node.pool).map(|other| &other.settings);
            let competes = |other: &&PoolSettings| {
                (&other.region, other.tier) == (&pool.settings.region, pool.settings.tier)
                    && family.as_ref().is_none_or(|family| *family == other.size.family)
            };
            if other.filter(competes).is_some() {
                nodes += 1;
                pools.insert(node.pool);
            }
        }
        let mut names: Vec<String> =
            pools.into_iter().filter_map(|pool| pool_name(state, id, pool)).collect();
        names.sort_unstable();
        (nodes, names)
    };
    let (nodes, pools) = draining(Draining::Reclaimed);
    let reclaiming = (nodes > 0).then_some(Blocker::Reclaiming { nodes, pools });
    let (nodes, pools) = draining(Draining::GivesWay);
    let giving_way = (nodes > 0).then_some(Blocker::GivingWay { nodes, pools });
    reclaiming.into_iter().chain(giving_way)
}

/// Returns a blocker if `pool` owns quota of VMs that it cannot take back, because the runs on the borrowed nodes are
/// protected. Those runs may be of other workspaces, so it does not name them.
fn find_protected_borrowers(state: &State, now: Now, pool: &Pool) -> Option<Blocker> {
    let nodes = crate::plan::count_protected_borrowers(state, pool, now);
    let rule = format!(
        "its quota is lent to {} with runs that cannot be preempted: they have `preemptible: false`",
        count(nodes, "node")
    );
    (nodes > 0).then_some(Blocker::LimitRule { rule })
}

fn quota(state: &State, Exhausted { key, why }: Exhausted, shortfall: u64, needed: u64) -> Blocker {
    let limit_of = key.to_string();
    match why {
        Why::Limit { limit, used } => {
            let suggestion = raise(state, &key, used + needed);
            Blocker::Quota { limit_of, limit, used, lacks: shortfall, needed, suggestion }
        }
        Why::Lent { all, used } => Blocker::QuotaLent { limit_of, all, used, lacks: shortfall, needed },
        Why::Budget { budget, resets_in } => Blocker::Budget {
            budget_of: limit_of,
            vcpu_hours: budget.vcpu_hours,
            period: budget.period.to_string(),
            resets_in_ms: resets_in.0,
        },
    }
}

/// Returns the shell command that raises the quota of `key` to a total of `max` vCPUs.
fn raise(state: &State, key: &QuotaKey, max: u64) -> String {
    let current = state.quota().allowance(key).unwrap_or_default();
    let allowance = match key.workspace {
        None => Allowance { nominal: max, ..current },
        Some(_) => Allowance { borrowing_limit: Some(max.saturating_sub(current.nominal)), ..current },
    };
    quota_command(key, &allowance)
}
