//! Compares the cluster before and after a policy, to find the machines, runs and quotas that it leaves stranded.

use super::objects::PolicyObject;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::PrunedPoolView;
use tidegate_scheduler::State;
use tidegate_scheduler::access::{AccessRole, SERVER_USER, principal};
use tidegate_scheduler::command::QuotaKey;
use tidegate_scheduler::ids::{PoolId, RunId};
use tidegate_scheduler::partition::RuleSelector;
use tidegate_scheduler::run_quota::{QuotaHolder, RunQuotaKey};
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::runs::Run;

/// Lists the names of the machines that have joined `pool`.
pub(crate) fn list_machines(state: &State, pool: PoolId) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (id, machine) in state.machines().nodes() {
        if !machine.is_revoked && state.node(id).is_some_and(|node| node.pool == pool) {
            names.insert(machine.name.to_string());
        }
    }
    names
}

pub(crate) fn list_pruned_pools(before: &State, after: &State) -> Vec<PrunedPoolView> {
    let was_open = |id| before.pool(id).is_some_and(Pool::is_open);
    let pruned = after.pools().filter(|(id, pool)| pool.is_pruned && was_open(*id));
    let describe = |(id, pool): (PoolId, &Pool)| PrunedPoolView {
        workspace: pool.settings.workspace.clone(),
        pool: pool.settings.name.clone(),
        machines: Vec::from_iter(list_machines(after, id)),
    };
    pruned.map(describe).collect()
}

/// Lists the unfinished runs whose owners lose a right that the run uses, each with the reason.
pub(crate) fn list_runs_without_rights(before: &State, after: &State) -> BTreeMap<RunId, String> {
    let mut runs = BTreeMap::new();
    for (id, run) in before.runs().iter().filter(|(_, run)| run.ended.is_none()) {
        let missing = list_missing_rights(after, id, run);
        if missing.is_empty() {
            continue;
        }
        let already_missing = list_missing_rights(before, id, run);
        if let Some(reason) = missing.into_iter().find(|reason| !already_missing.contains(reason)) {
            runs.insert(id, reason);
        }
    }
    runs
}

/// Describes each right that the owner of `run` would need to submit it, and lacks.
fn list_missing_rights(state: &State, id: RunId, run: &Run) -> Vec<String> {
    let owner = state.owner(id);
    let workspace = state.workspace_name(run.workspace);
    let role = state.users().role(owner, Some(workspace));
    if role < Some(AccessRole::Contributor) {
        let reason =
            "its owner is no longer a contributor, so its requests, such as `tidegate metric`, are denied";
        return vec![reason.to_owned()];
    }

    let mut missing = Vec::new();
    let team = run.team();
    if !team.is_empty() && state.check_team(owner, workspace, Some(team)).is_err() {
        missing.push(format!("its owner may no longer submit runs for team {team}"));
    }
    if let Some(settings) = state.settings(id)
        && let Some(partition) = settings.find_partition()
        && state.home_pool(id).is_none()
    {
        let options = state.pool_options(run.pool);
        let class = settings.class.as_deref();
        let selector =
            RuleSelector { partition: Some(partition), class, team, user: principal::user_of(owner) };
        if !options.partitions.contains_key(partition) {
            missing.push(format!("its pool no longer has partition {partition}"));
        } else if role < Some(AccessRole::Operator) && options.describe_denial("", selector).is_some() {
            missing.push(format!("partition {partition} is no longer open to it"));
        }
    }
    let Some(class) = state.settings(id).and_then(|settings| settings.class.as_ref()) else { return missing };
    let options = state.pool_options(run.pool);
    if !options.classes.contains_key(class) {
        missing.push(format!("its pool no longer has class {class}"));
    } else if let Some(access) = options.class_access.get(class)
        && role < Some(AccessRole::Operator)
        && !access.users.contains(principal::user_of(owner))
        && !state.list_teams_of(owner, workspace).iter().any(|team| access.teams.contains(*team))
    {
        missing.push(format!("class {class} is no longer open to its owner"));
    }
    missing
}

/// Lists the quotas that applied to a user `before`, and apply to no user `after`, each with the reason.
pub(crate) fn list_unused_quotas(before: &State, after: &State) -> Vec<(PolicyObject, String)> {
    let mut unused = Vec::new();
    for account in after.run_quota().list_accounts(after.moment()) {
        let key = account.key;
        if account.allowance.is_some()
            && let Some(reason) = explain_unused(after, &key)
            && explain_unused(before, &key).is_none()
        {
            let object = key.to_machines_key().map_or(PolicyObject::Quota(key), PolicyObject::VmQuota);
            unused.push((object, reason));
        }
    }
    for key in after.quota().keys() {
        if after.quota().allowance(&key).is_some() && has_pool(before, &key) && !has_pool(after, &key) {
            unused.push((PolicyObject::VmQuota(key), "it covers no pool".to_owned()));
        }
    }
    unused
}

fn has_pool(state: &State, key: &QuotaKey) -> bool {
    state.pools().any(|(_, pool)| pool.is_open() && pool.account().keys().contains(key))
}

/// Returns the reason why the quota `key` applies to no user, or `None` if it applies to one.
fn explain_unused(state: &State, key: &RunQuotaKey) -> Option<String> {
    let pools = state.pools().filter(|(_, pool)| pool.is_open() && key.scope.covers(&pool.settings));
    let pools = Vec::from_iter(pools);
    if pools.is_empty() {
        return Some("it covers no pool".to_owned());
    }
    if let Some(class) = &key.scope.class
        && !pools.iter().any(|(id, _)| state.pool_options(*id).classes.contains_key(class))
    {
        return Some(format!("no pool has class {class}"));
    }
    if let Some(partition) = &key.scope.partition
        && !pools.iter().any(|(id, _)| state.pool_options(*id).partitions.contains_key(partition))
    {
        return Some(format!("no pool has partition {partition}"));
    }

    let workspace = key.scope.workspace.as_deref()?;
    match &key.holder {
        QuotaHolder::User(user) if user != SERVER_USER && state.users().get(user).is_none() => {
            Some(format!("there is no user {user}"))
        }
        QuotaHolder::Team(team) => {
            let is_used = state
                .list_teams(workspace)
                .any(|(name, known)| name == team && !known.members.is_empty())
                || state.users().iter().any(|(user, _)| state.users().teams(user, workspace).contains(team))
                || pools.iter().any(|(_, pool)| pool.settings.team.as_ref() == Some(team));
            (!is_used).then(|| format!("team {team} has no members"))
        }
        _ => None,
    }
}
