//! Finds why a pool gets no more nodes: its own size, limits on spending, quota, and refusals of the provider.

use crate::command::QuotaKey;
use crate::forecast::blocker::Blocker;
use crate::forecast::change::quota_command;
use crate::forecast::wording::count;
use crate::forecast::workspace_view::pool_name;
use crate::ids::PoolId;
use crate::plan::count_protected_borrowers;
use crate::state::State;
use crate::state::nodes::{Draining, NodePhase};
use crate::state::pools::Pool;
use crate::state::quota::{Allowance, Exhausted, Now, Why};
use crate::state::scarce::Source;
use crate::time::Millis;
use std::collections::BTreeSet;

/// Appends the reasons why `pool` cannot get `shortfall` more nodes.
pub(in crate::forecast) fn add_growth_limits(
    state: &State,
    now: Now,
    id: PoolId,
    pool: &Pool,
    shortfall: u64,
    reasons: &mut Vec<Blocker>,
) {
    let settings = &pool.settings;

    // A pool of machines grows only when one joins, so no other limit applies.
    if state.machines().has_pool(id) {
        reasons.push(Blocker::Machines { pool: settings.name.clone(), nodes: pool.nodes, lacks: shortfall });
        return;
    }

    if u64::from(pool.nodes) + shortfall > settings.max_instances.into() {
        reasons.push(Blocker::PoolMax {
            pool: settings.name.clone(),
            max_instances: settings.max_instances,
            nodes: pool.nodes,
            lacks: shortfall,
        });
    }

    // A limit on spending is that of the pool or of its account with the provider. `vms` is how many more VMs it allows.
    if let Some(headroom) = state.spending_room(id, now.wall)
        && headroom.vms < shortfall
    {
        let limit_of = if headroom.is_of_account {
            format!("provider {}", settings.region)
        } else {
            format!("pool {}", settings.name)
        };
        reasons.push(Blocker::Spending {
            limit_of,
            kind: headroom.kind,
            limit: headroom.limit,
            used: headroom.used,
        });
    }

    // If quota is short, also tell whether any is on its way back, or is lent to runs that cannot be preempted.
    let needed_vcpu = shortfall * u64::from(pool.capacity().vcpu);
    let exhausted = state.quota().exhausted(&pool.account(), needed_vcpu, now);
    if !exhausted.is_empty() {
        reasons.extend(
            exhausted.into_iter().map(|account| describe_quota(state, account, shortfall, needed_vcpu)),
        );
        add_leaving_quota(state, id, pool, reasons);
        reasons.extend(find_protected_borrowers(state, now, pool));
    }

    // The provider may have refused this pool, or have a shortage that affects a whole VM family, tier or region.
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

/// Raises the retry delays in `reasons` to at least `back_off`. A gang that stayed incomplete has its own back-off,
/// which may outlast that of its pool.
pub(super) fn delay_retries(reasons: &mut [Blocker], back_off: Millis) {
    for reason in reasons {
        if let Blocker::BootFailed { retry_in_ms, .. } | Blocker::Scarce { retry_in_ms, .. } = reason {
            *retry_in_ms = back_off.0.max(*retry_in_ms);
        }
    }
}

pub(super) fn boot_failure_blocker(pool: &Pool, now: Millis) -> Option<Blocker> {
    Some(Blocker::BootFailed {
        pool: pool.settings.name.clone(),
        error: pool.last_failure.clone()?,
        failures: pool.boot_failures,
        retry_in_ms: pool.retry_at.since(now).0,
    })
}

/// Adds blockers for the nodes of other pools that are being drained so that `pool` can use their quota.
fn add_leaving_quota(state: &State, id: PoolId, pool: &Pool, reasons: &mut Vec<Blocker>) {
    let (nodes, pools) = count_draining_rivals(state, id, pool, Draining::Reclaimed);
    if nodes > 0 {
        reasons.push(Blocker::Reclaiming { nodes, pools });
    }

    let (nodes, pools) = count_draining_rivals(state, id, pool, Draining::GivesWay);
    if nodes > 0 {
        reasons.push(Blocker::GivingWay { nodes, pools });
    }
}

/// Counts the nodes that use the same quota as `pool` and are draining because of `why`, and names their pools.
fn count_draining_rivals(state: &State, id: PoolId, pool: &Pool, why: Draining) -> (u64, Vec<String>) {
    let family = state.quota().rivals(&pool.account());
    let competes = |other: &Pool| {
        other.settings.region == pool.settings.region
            && other.settings.tier == pool.settings.tier
            && family.as_ref().is_none_or(|family| *family == other.settings.size.family)
    };

    let mut nodes = 0;
    let mut pools = BTreeSet::new();
    for (_, node) in state.nodes() {
        if node.phase == (NodePhase::Draining { why }) && state.pool(node.pool).is_some_and(competes) {
            nodes += 1;
            pools.insert(node.pool);
        }
    }

    let mut names: Vec<String> = pools.into_iter().filter_map(|pool| pool_name(state, id, pool)).collect();
    names.sort_unstable();
    (nodes, names)
}

/// Returns a blocker if `pool` owns quota of VMs that it cannot take back, because the runs on the borrowed nodes are
/// protected. Those runs may be of other workspaces, so it does not name them.
fn find_protected_borrowers(state: &State, now: Now, pool: &Pool) -> Option<Blocker> {
    let nodes = count_protected_borrowers(state, pool, now);
    if nodes == 0 {
        return None;
    }

    let rule = format!(
        "its quota is lent to {} with runs that cannot be preempted: they have `preemptible: false`",
        count(nodes, "node")
    );
    Some(Blocker::LimitRule { rule })
}

/// Returns the blocker for an account that cannot pay for `shortfall` more nodes, which have `needed` vCPUs in all.
fn describe_quota(state: &State, Exhausted { key, why }: Exhausted, shortfall: u64, needed: u64) -> Blocker {
    let limit_of = key.to_string();
    match why {
        Why::Limit { limit, used } => {
            let suggestion = build_raise_command(state, &key, used + needed);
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
fn build_raise_command(state: &State, key: &QuotaKey, max: u64) -> String {
    let current = state.quota().allowance(key).unwrap_or_default();
    let allowance = match key.workspace {
        None => Allowance { nominal: max, ..current },
        Some(_) => Allowance { borrowing_limit: Some(max.saturating_sub(current.nominal)), ..current },
    };
    quota_command(key, &allowance)
}
