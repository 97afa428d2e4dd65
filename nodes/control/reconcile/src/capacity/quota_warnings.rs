//! Finds the reasons why a quota that was just set may not do what its operator expects.

use tidegate_scheduler::State;
use tidegate_scheduler::access::SERVER_USER;
use tidegate_scheduler::command::QueueOrder;
use tidegate_scheduler::ids::PoolId;
use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::run_quota::{PoolSelector, QuotaHolder, QuotaUnit, RunQuotaChange, RunQuotaKey};
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::run_quota::RunQuotaAccount;

/// Lists the warnings about a change. `state` and `accounts` already include it.
pub fn list_warnings(state: &State, change: &RunQuotaChange, accounts: &[RunQuotaAccount]) -> Vec<String> {
    let Some(allowance) = change.allowance else { return Vec::new() };
    let key = &change.key;
    let pools: Vec<(PoolId, &Pool)> =
        state.pools().filter(|(_, pool)| pool.is_open() && key.scope.covers(&pool.settings)).collect();
    let capacity = pools.iter().map(|(id, pool)| measure_capacity(state, *id, pool, change)).sum();
    let mut warnings = Vec::from_iter(warn_unknown_holder(state, key));
    match explain_no_pool(state, key, &pools, capacity) {
        Some(reason) => warnings.push(format!("the quota affects no pool yet: {reason}")),
        None => warnings.extend(warn_about_guarantees(key, accounts, capacity)),
    }
    let is_weighed = |pool: &Pool| match key.holder {
        QuotaHolder::User(_) => pool.settings.order == QueueOrder::People,
        _ => pool.settings.order != QueueOrder::Strict,
    };
    if let Some((_, pool)) = pools.iter().find(|(_, pool)| allowance.weight != 1 && !is_weighed(pool)) {
        warnings.push(format!(
            "the weight has no effect on the queue of pool {}; give that pool `order: people`",
            pool.settings.name
        ));
    }
    warnings
}

/// Returns the maximum number of GPUs or vCPUs, in the quota's unit, that `pool` can have. Returns 0 for other units.
fn measure_capacity(state: &State, id: PoolId, pool: &Pool, change: &RunQuotaChange) -> u64 {
    let unit = &change.key.scope.unit;
    let measure = |capacity: &Resources| match unit {
        QuotaUnit::Gpus | QuotaUnit::GpusOfModel(_) => u64::from(capacity.gpu_milli / 1000),
        QuotaUnit::Vcpus => capacity.vcpu.into(),
        _ => 0,
    };
    let model = if let QuotaUnit::GpusOfModel(model) = unit { Some(model) } else { None };
    if !state.machines().has_pool(id) {
        let is_counted = model.is_none() || change.vm_sizes.contains(&pool.settings.size.name);
        return if is_counted {
            measure(pool.capacity()) * u64::from(pool.settings.max_instances)
        } else {
            0
        };
    }
    let nodes = state.nodes().filter(|(_, node)| node.pool == id);
    nodes
        .map(|(number, node)| match model {
            Some(model) => state.select_gpus(number, Some(model), 0).count() as u64,
            None => measure(node.capacity(pool)),
        })
        .sum()
}

fn explain_no_pool(
    state: &State,
    key: &RunQuotaKey,
    pools: &[(PoolId, &Pool)],
    capacity: u64,
) -> Option<String> {
    let workspace = key.scope.workspace.as_deref().unwrap_or_default();
    let (none_has, missing) = match &key.scope.pools {
        PoolSelector::Named(pool) => (format!("pool {pool} has no"), format!("pool {pool}")),
        _ => (format!("the pools of workspace {workspace} have no"), "pool".to_owned()),
    };
    let has_class = |class| pools.iter().any(|(id, _)| state.pool_options(*id).classes.contains_key(class));
    let has_partition =
        |name| pools.iter().any(|(id, _)| state.pool_options(*id).partitions.contains_key(name));
    let mut classes = key.scope.class.iter().chain(&key.scope.except_classes);
    let mut partitions = key.scope.partition.iter().chain(&key.scope.except_partitions);
    if pools.is_empty() {
        Some(format!("workspace {workspace} has no {missing}"))
    } else if let Some(class) = classes.find(|class| !has_class(*class)) {
        Some(format!("{none_has} class {class}"))
    } else if let Some(partition) = partitions.find(|name| !has_partition(*name)) {
        Some(format!("{none_has} partition {partition}"))
    } else {
        (key.scope.unit.is_gpus() && capacity == 0).then(|| format!("{none_has} {}", key.scope.unit))
    }
}

/// Returns whether a team is declared, comes from single sign-on, or owns a pool.
pub(crate) fn is_known_team(state: &State, workspace: &str, team: &String) -> bool {
    state.list_teams(workspace).any(|(name, _)| name == team)
        || state.users().iter().any(|(user, _)| state.users().teams(user, workspace).contains(team))
        || state.pools().any(|(_, pool)| pool.settings.team.as_ref() == Some(team))
}

fn warn_unknown_holder(state: &State, key: &RunQuotaKey) -> Option<String> {
    let workspace = key.scope.workspace.as_deref()?;
    match &key.holder {
        QuotaHolder::User(user) if user != SERVER_USER && state.users().get(user).is_none() => {
            Some(format!("there is no user {user} yet"))
        }
        QuotaHolder::Team(team) => {
            (!is_known_team(state, workspace, team)).then(|| {
                format!(
                    "team {team} has no members yet, so the quota counts only runs with `--team {team}`; add members with \
                     `tidegate team set {team} --add USER`"
                )
            })
        }
        _ => None,
    }
}

/// Returns warnings from comparing the guarantees in the scope of `key` with its `capacity`, and with its limit on all
/// runs together.
fn warn_about_guarantees(key: &RunQuotaKey, accounts: &[RunQuotaAccount], capacity: u64) -> Vec<String> {
    let in_scope = || accounts.iter().filter(|account| account.key.scope == key.scope);
    let guaranteed: u64 = in_scope().filter_map(|account| Some(account.allowance?.nominal)).sum();
    if guaranteed == 0 || matches!(key.holder, QuotaHolder::EachUser | QuotaHolder::User(_)) {
        return Vec::new();
    }
    let of_everyone = in_scope().find(|account| account.key.holder == QuotaHolder::Everyone);
    let limit = of_everyone.and_then(|account| account.allowance?.most()).filter(|limit| *limit < capacity);
    let (unit, available) = (&key.scope.unit, limit.unwrap_or(capacity));
    let excess = (guaranteed > available).then(|| {
        format!("the guarantees add up to {guaranteed} {unit}, but only {available} can be used, so they cannot all be kept at once")
    });
    let no_lending = limit.map(|limit| {
        format!(
            "the limit of {limit} {unit} for the whole workspace is below the {capacity} that there are, so teams do not lend \
             their idle guarantees"
        )
    });
    excess.into_iter().chain(no_lending).collect()
}
