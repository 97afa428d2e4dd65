//! Describes the quotas on VMs, and warns of those that do not limit what they seem to.

use super::run_quotas;
use tidegate_api::{QuotaAllowance, QuotaBudget, QuotaPeriod, QuotaView};
use tidegate_scheduler::State;
use tidegate_scheduler::command::QuotaKey;
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::run_quota::RunQuotaKey;
use tidegate_scheduler::state::machines::MACHINES_REGION;
use tidegate_scheduler::state::quota::{Allowance, Period};

pub fn view(state: &State, key: &QuotaKey) -> QuotaView {
    let of_nodes = view_nodes(state, key);
    let account = RunQuotaKey::from_machines_key(key).and_then(|of_runs| {
        let mut accounts = state.run_quota().list_accounts(state.moment()).into_iter();
        accounts.find(|account| account.key == of_runs && account.allowance.is_some())
    });
    let Some(account) = account else { return of_nodes };
    let of_runs = run_quotas::view(&account);
    let nominal = account.allowance.map_or(0, |allowance| allowance.nominal);
    QuotaView {
        limit: account.limit,
        allowance: account.allowance.map(allowance_view),
        used: account.used,
        reserved: 0,
        provisioning: 0,
        bound: account.used,
        borrowed: if key.workspace.is_some() { account.used.saturating_sub(nominal) } else { 0 },
        borrowed_lately: 0.0,
        spent_vcpu_hours: of_runs.spent_hours,
        budget_resets_in: of_runs.budget_resets_in,
        ..of_nodes
    }
}

/// Builds the view of a quota account from the ledger that counts nodes.
fn view_nodes(state: &State, key: &QuotaKey) -> QuotaView {
    let quota = state.quota();
    let now = state.moment();
    let usage = quota.usage(key);
    let allowance = quota.allowance(key);
    let spending = quota.spending(key, now);
    QuotaView {
        family: key.family.clone(),
        tier: key.tier.to_string(),
        region: key.region.clone(),
        workspace: key.workspace.clone(),
        team: key.team.clone(),
        limit: allowance.and_then(|allowance| allowance.most()),
        allowance: allowance.map(allowance_view),
        used: usage.total(),
        reserved: usage.reserved,
        provisioning: usage.provisioning,
        bound: usage.bound,
        borrowed: quota.borrowed(key),
        borrowed_lately: quota.borrowed_lately_milli(key, now) as f64 / 1000.0,
        spent_vcpu_hours: spending.map(|spending| spending.used as f64 / 3_600_000.0),
        budget_resets_in: spending.map(|spending| spending.resets_in.0 as f64 / 1000.0),
        ignored: key.region == MACHINES_REGION && allowance.is_some(),
        warnings: Vec::new(),
    }
}

pub(crate) fn allowance_view(allowance: Allowance) -> QuotaAllowance {
    let Allowance { nominal, borrowing_limit, lending_limit, weight, budget } = allowance;
    let period = |period| match period {
        Period::Day => QuotaPeriod::Day,
        Period::Week => QuotaPeriod::Week,
        Period::Month => QuotaPeriod::Month,
    };
    let budget =
        budget.map(|budget| QuotaBudget { vcpu_hours: budget.vcpu_hours, period: period(budget.period) });
    QuotaAllowance { nominal, borrowing_limit, lending_limit, weight, budget }
}

/// Returns `true` if `user` may see the quota `key`. The family of a pool of machines has the pool's name, which users
/// without a role in its workspace must not learn.
pub fn is_visible(state: &State, user: &str, key: &QuotaKey) -> bool {
    let Some(family) = key.family.as_ref().filter(|_| key.region == MACHINES_REGION) else { return true };
    let pools = state.pools().map(|(_, pool)| &pool.settings);
    let mut of_family = pools.filter(|pool| pool.region == MACHINES_REGION && pool.size.family == *family);
    let reads = |workspace| state.users().role(user, workspace).is_some();
    reads(None) || of_family.any(|pool| reads(Some(&pool.workspace)))
}

/// Lists the quota keys that have an allowance.
pub fn list_granted(state: &State) -> impl Iterator<Item = QuotaKey> {
    state.quota().keys().filter(|key| state.quota().allowance(key).is_some()).chain(list_machines_keys(state))
}

/// Lists the keys of the region `machines` that have an allowance. The core keeps those with the quota of runs.
pub fn list_machines_keys(state: &State) -> impl Iterator<Item = QuotaKey> {
    let accounts = state.run_quota().list_accounts(state.moment()).into_iter();
    accounts.filter(|account| account.allowance.is_some()).filter_map(|account| account.key.to_machines_key())
}

pub fn list_warnings(state: &State, key: &QuotaKey) -> Vec<String> {
    let Some(of_runs) = RunQuotaKey::from_machines_key(key) else {
        return warn_unlimited_tier(state, key).into_iter().collect();
    };
    let warning = if state.quota().allowance(key).is_some() {
        "the quota was stored by an earlier release, and has no effect until it is set again"
    } else if state.run_quota().allowance(&of_runs).is_some()
        && !state.pools().any(|(_, pool)| of_runs.scope.covers(&pool.settings))
    {
        "the quota affects no pool yet: no static pool has this workspace, family and tier"
    } else {
        return Vec::new();
    };
    vec![warning.to_owned()]
}

pub fn is_limited(state: &State, key: &QuotaKey) -> bool {
    let allowance = state.quota().allowance(key);
    allowance.is_some_and(|allowance| allowance.most().is_some() || allowance.budget.is_some())
}

/// Returns a warning if a workspace or team can escape its limit or budget by using the other tier.
fn warn_unlimited_tier(state: &State, key: &QuotaKey) -> Option<String> {
    let workspace = key.workspace.as_ref().filter(|_| is_limited(state, key))?;
    let tier = if key.tier == Tier::Dedicated { Tier::LowPriority } else { Tier::Dedicated };
    let other = key.clone().with_tier(tier);
    if is_limited(state, &other) || is_limited(state, &other.with_family(None)) {
        return None;
    }
    let who =
        key.team.as_ref().map_or_else(|| format!("workspace {workspace}"), |team| format!("team {team}"));
    let (tier, runs) = if tier == Tier::Dedicated { ("dedicated", "without") } else { ("spot", "with") };
    Some(format!(
        "{who} has no limit of its own in the tier {tier}, which runs {runs} `--spot` use; to limit that too, set the quota \
         again with `--tier {tier}`"
    ))
}
