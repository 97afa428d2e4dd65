//! Writes the commands of `tidegate` that make one scenario from another.

use serde_json::json;
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::command::QuotaKey;
use tidegate_scheduler::forecast::{quota_command, quoted};
use tidegate_scheduler::state::DEFAULT_WORKSPACE;

use crate::scenario::{PlannedPool, PlannedQuota, Scenario};

/// What the program calls the region of pools that name none.
const REGION: &str = "local";

/// The commands in an order in which each can be run: quota comes before the nodes that need it.
pub(super) fn commands(before: &Scenario, after: &Scenario) -> Vec<String> {
    let old = |quota: &PlannedQuota| {
        let key = |quota: &PlannedQuota| {
            (quota.region.clone(), quota.family.clone(), quota.tier, quota.team.clone())
        };
        before.quotas.iter().find(|old| key(old) == key(quota))
    };
    let mut quotas: Vec<&PlannedQuota> =
        after.quotas.iter().filter(|quota| old(quota) != Some(*quota)).collect();
    // A region has at least what its teams own: it is raised before them, and lowered after them.
    quotas.sort_by_key(|quota| {
        let is_raised = old(quota).is_some_and(|old| old.vcpu < quota.vcpu);
        (!is_raised, quota.team.is_some() == is_raised)
    });
    let known = |pool: &&PlannedPool| before.pools.iter().any(|old| old.name == pool.name);
    let new = after.pools.iter().filter(|pool| !known(pool)).map(new_pool);
    let changed = before.pools.iter().filter_map(|old| {
        let pool = after.pools.iter().find(|pool| pool.name == old.name)?;
        changed_pool(old, pool)
    });
    quotas.into_iter().map(|quota| set_quota(after, quota)).chain(new).chain(changed).collect()
}

fn set_quota(scenario: &Scenario, quota: &PlannedQuota) -> String {
    let weight = scenario.teams.iter().find(|team| Some(&team.team) == quota.team.as_ref());
    let allowance = Allowance { weight: weight.map_or(1, |team| team.weight), ..quota.allowance() };
    let key = QuotaKey {
        region: region(&quota.region).to_owned(),
        family: quota.family.clone(),
        tier: quota.tier,
        workspace: quota.team.as_ref().map(|_| DEFAULT_WORKSPACE.to_owned()),
        team: quota.team.clone(),
    };
    quota_command(&key, &allowance)
}

fn changed_pool(old: &PlannedPool, pool: &PlannedPool) -> Option<String> {
    let mut settings = Vec::new();
    if old.min_nodes != pool.min_nodes {
        settings.push(format!("min_instances={}", pool.min_nodes));
    }
    if old.max_nodes != pool.max_nodes {
        settings.push(format!("max_instances={}", pool.max_nodes));
    }
    if old.policy.fallbacks != pool.policy.fallbacks {
        settings.push(format!("tidegate.fallbacks={}", json!(pool.policy.fallbacks)));
    }
    let settings: String = settings.iter().map(|setting| format!(" --set {}", quoted(setting))).collect();
    let name = quoted(&pool.name);
    (!settings.is_empty()).then(|| format!("tidegate pool apply --name {name}{settings}"))
}

/// A pool that does not exist yet needs a file, which the command writes itself. JSON is YAML, too.
fn new_pool(pool: &PlannedPool) -> String {
    let mut file = json!({
        "type": "amlcompute",
        "name": pool.name,
        "size": pool.size,
        "tier": pool.tier,
        "location": region(&pool.region),
        "min_instances": pool.min_nodes,
        "max_instances": pool.max_nodes,
        "idle_time_before_scale_down": pool.idle.0.div_ceil(1000),
    });
    if let Some(team) = &pool.team {
        file["tidegate"] = json!({ "team": team });
    }
    let path = format!("{}.yml", pool.name);
    let path = quoted(&path);
    format!("echo {} > {path} && tidegate pool apply {path}", quoted(&file.to_string()))
}

fn region(name: &str) -> &str {
    if name.is_empty() { REGION } else { name }
}
