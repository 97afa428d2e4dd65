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
    let mut present = BTreeMap::new();
    for (id, pool) in state.pools() {
        let workspace = &pool.settings.workspace;
        if state.webhooks().workspace_keys(workspace).next().is_some() && !pool.deleting {
            let of_pool = troubles(state, index, now, id, pool).into_iter();
            present.extend(
                of_pool.map(|(subject, event)| (TroubleKey { workspace: workspace.clone(), subject }, event)),
            );
        }
    }
    let notified = state.webhooks().reported();
    let ended =
        notified.iter().filter(|(key, at)| !present.contains_key(*key) && at.after(QUIET) <= now.time);
    let ended: Vec<TroubleKey> = ended.map(|(key, _)| key.clone()).collect();
    let started: Vec<_> =
        present.into_iter().filter(|(key, _)| !notified.contains_key(key)).take(100).collect();
    (!started.is_empty() || !ended.is_empty()).then_some(WebhookCommand::Troubles { begun: started, ended })
}

fn troubles(state: &State, index: &Index, now: Now, id: PoolId, pool: &Pool) -> Vec<(String, WebhookEvent)> {
    let name = pool.settings.name.as_str();
    let mut found = Vec::new();
    let shortfall = count_missing_nodes(state, index, id, pool);
    let mut blockers = Vec::new();
    add_growth_limits(state, now, id, pool, shortfall.max(1), &mut blockers);
    for (subject, reason) in blockers.iter().filter_map(describe_reached_budget) {
        found
            .push((format!("budget {subject}"), WebhookEvent::new("budget.reached", &[("reason", &reason)])));
    }
    // A pool at its `max_instances` is not reported, even if something else also prevents its growth.
    let is_full = pool.nodes >= pool.settings.max_instances.max(1) && !state.has_failed(pool);
    let reasons: Vec<String> = blockers.iter().filter_map(obstacle).collect();
    if shortfall > 0 && !is_full && !reasons.is_empty() {
        let event = WebhookEvent::new("pool.cannot_grow", &[("pool", name), ("reason", &reasons.join("; "))]);
        found.push((format!("pool {name}"), event));
    }
    for (_, node) in index.pool_nodes(id).into_iter().flat_map(PoolNodes::cordoned) {
        let machine = state.machines().node(node);
        let reason = match state.node(node).map(|node| &node.phase) {
            Some(NodePhase::Cordoned { reason, .. }) if state.set_aside_until(node).is_some() => Some(reason),
            _ => machine
                .filter(|machine| machine.drained.is_none())
                .and_then(|machine| machine.problem.as_ref()),
        };
        let Some(reason) = reason else { continue };
        found.push(state.node_trouble(node, name, reason));
    }
    found
}

/// Returns the number of nodes that `pool` must get at once for its next run or to reach its minimum size, or 0 if it
/// needs none.
fn count_missing_nodes(state: &State, index: &Index, id: PoolId, pool: &Pool) -> u64 {
    if state.pool_drain(id).is_some() {
        return 0;
    }
    let nodes = index.pool_nodes(id);
    // Ignore booting nodes if boots are failing, because such a pool nearly always has a node booting.
    let coming = nodes.filter(|_| !state.has_failed(pool)).map_or(0, |nodes| nodes.coming().len());
    let spare = (coming + nodes.map_or(0, |nodes| nodes.idle().len())) as u64;
    let may_start = state.workspace_of(pool.workspace).is_some_and(|workspace| workspace.room() > 0);
    let mut needs = 0;
    if let Some(queue) = index.queue(id).filter(|_| may_start) {
        queue.search(|_, demands| {
            let min = &demands.bounds.min;
            needs = needs.max(min.members.div_ceil(elements_per_node(pool.capacity(), &min.need)));
            min.members > 1
        });
    }
    let for_runs = u64::from(needs).saturating_sub(spare);
    for_runs.max((pool.nodes < pool.settings.min_instances).into())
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
