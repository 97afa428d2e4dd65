//! Finds the problems that are reported to webhooks: pools that cannot grow, quarantined nodes, and exhausted budgets.
//!
//! A problem is reported to the workspace of its pool, without amounts or errors that would reveal the activity of other
//! workspaces.

use super::blocker::Blocker;
use super::find_blockers::add_growth_limits;
use super::wording::money;
use crate::command::{TroubleKey, WebhookCommand, WebhookEvent};
use crate::ids::PoolId;
use crate::index::{Index, PoolNodes};
use crate::plan::elements_per_node;
use crate::state::State;
use crate::state::nodes::NodePhase;
use crate::state::pools::Pool;
use crate::state::quota::Now;
use crate::state::rentals::SpendingKind;
use crate::time::Millis;
use std::collections::BTreeMap;

/// The minimum interval between two reports of a problem that flaps.
const QUIET: Millis = Millis::seconds(600);

/// Returns a command that reports the problems that have started or ended since the last report in `state`, or `None`
/// if there are none.
pub fn changed_troubles(state: &State, index: &Index, now: Now) -> Option<WebhookCommand> {
    // Only the pools of workspaces that have a webhook are examined.
    let mut present = BTreeMap::new();
    for (id, pool) in state.pools() {
        let workspace = &pool.settings.workspace;
        if state.webhooks().workspace_keys(workspace).next().is_some() && !pool.deleting {
            for (subject, event) in list_pool_troubles(state, index, now, id, pool) {
                present.insert(TroubleKey { workspace: workspace.clone(), subject }, event);
            }
        }
    }

    // A problem counts as ended only some time after its report, so that one that flaps is not reported each time.
    let reported = state.webhooks().reported();
    let ended =
        reported.iter().filter(|(key, at)| !present.contains_key(*key) && at.after(QUIET) <= now.time);
    let ended: Vec<TroubleKey> = ended.map(|(key, _)| key.clone()).collect();
    let begun: Vec<_> =
        present.into_iter().filter(|(key, _)| !reported.contains_key(key)).take(100).collect();

    if begun.is_empty() && ended.is_empty() {
        return None;
    }
    Some(WebhookCommand::Troubles { begun, ended })
}

/// Lists the present problems of `pool`, each with the subject that identifies it.
fn list_pool_troubles(
    state: &State,
    index: &Index,
    now: Now,
    id: PoolId,
    pool: &Pool,
) -> Vec<(String, WebhookEvent)> {
    let name = pool.settings.name.as_str();
    let mut found = Vec::new();

    // Ask for at least one node, so that an exhausted budget is reported even while no run waits.
    let shortfall = count_missing_nodes(state, index, id, pool);
    let mut blockers = Vec::new();
    add_growth_limits(state, now, id, pool, shortfall.max(1), &mut blockers);
    for (subject, reason) in blockers.iter().filter_map(describe_reached_budget) {
        let event = WebhookEvent::new("budget.reached", &[("reason", &reason)]);
        found.push((format!("budget {subject}"), event));
    }

    // A pool at its `max_instances` is as large as it is meant to be, so other obstacles are not reported, unless the
    // provider is failing it.
    let is_full = pool.nodes >= pool.settings.max_instances.max(1) && !state.has_failed(pool);
    let reasons: Vec<String> = blockers.iter().filter_map(obstacle).collect();
    if shortfall > 0 && !is_full && !reasons.is_empty() {
        let event = WebhookEvent::new("pool.cannot_grow", &[("pool", name), ("reason", &reasons.join("; "))]);
        found.push((format!("pool {name}"), event));
    }

    // A cordoned node is a problem if it is quarantined (set aside) or its machine is unhealthy, but not if a client has
    // drained it.
    for (_, node) in index.pool_nodes(id).into_iter().flat_map(PoolNodes::cordoned) {
        if let Some(NodePhase::Cordoned { reason, .. }) = state.node(node).map(|node| &node.phase)
            && state.set_aside_until(node).is_some()
        {
            found.push(state.node_trouble(node, name, reason));
        } else if let Some(machine) = state.machines().node(node)
            && machine.drained.is_none()
            && let Some(problem) = &machine.problem
        {
            found.push(state.node_trouble(node, name, problem));
        }
    }
    found
}

/// Returns the number of nodes that `pool` must get at once for its next run or to reach its minimum size, or 0 if it
/// needs none.
fn count_missing_nodes(state: &State, index: &Index, id: PoolId, pool: &Pool) -> u64 {
    if state.pool_drain(id).is_some() {
        return 0;
    }

    // Ignore booting nodes if boots are failing, because such a pool nearly always has a node booting.
    let spare = match index.pool_nodes(id) {
        Some(nodes) if state.has_failed(pool) => nodes.idle().len() as u64,
        Some(nodes) => (nodes.coming().len() + nodes.idle().len()) as u64,
        None => 0,
    };

    // Find the most nodes that a waiting run needs at once. Only branches of the queue that hold nothing but gangs are searched.
    let may_start = state.workspace_of(pool.workspace).is_some_and(|workspace| workspace.room() > 0);
    let mut needs = 0;
    if may_start && let Some(queue) = index.queue(id) {
        queue.search(|_, demands| {
            let min = &demands.bounds.min;
            needs = needs.max(min.members.div_ceil(elements_per_node(pool.capacity(), &min.need)));
            min.members > 1
        });
    }

    let for_runs = u64::from(needs).saturating_sub(spare);
    let for_min_size = u64::from(pool.nodes < pool.settings.min_instances);
    for_runs.max(for_min_size)
}

fn describe_reached_budget(blocker: &Blocker) -> Option<(&str, String)> {
    match blocker {
        Blocker::Budget { budget_of, vcpu_hours, period, .. } => Some((
            budget_of,
            format!("the budget of {budget_of} is used up: {vcpu_hours} vCPU-hours a {period}"),
        )),
        Blocker::Spending { limit_of, kind: SpendingKind::Monthly, limit, .. } => {
            Some((limit_of, format!("{limit_of} has spent its {} of this month", money(*limit))))
        }
        _ => None,
    }
}

fn obstacle(blocker: &Blocker) -> Option<String> {
    Some(match blocker {
        Blocker::PoolMax { max_instances: 0, .. } => "its `max_instances` is 0".to_owned(),
        Blocker::Quota { limit_of, .. } | Blocker::QuotaLent { limit_of, .. } => {
            format!("the quota of {limit_of} is used up")
        }
        Blocker::Budget { .. } | Blocker::Spending { kind: SpendingKind::Monthly, .. } => {
            describe_reached_budget(blocker)?.1
        }
        Blocker::Spending { limit_of, .. } => format!("a limit of {limit_of} allows no more VMs"),
        Blocker::BootFailed { error, .. } => format!("it could not get a node: {error}"),
        Blocker::Scarce { region, .. } => format!("the provider gives no such VMs in {region} now"),
        _ => return None,
    })
}
