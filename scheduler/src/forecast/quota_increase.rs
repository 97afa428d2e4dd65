//! Finds the allowances that must be raised, and by how much, so that a pool can get more nodes.

use super::change::{Change, Raise};
use crate::command::QuotaKey;
use crate::state::pools::Pool;
use crate::state::quota::{Account, Allowance, Exhausted, Now, Quota, Why};
use crate::time::Millis;

/// The maximum number of allowance increases that are tried for one run.
const ROUNDS: usize = 8;
const HOUR: u64 = 3_600_000;

/// Returns a change for every allowance that must be raised so that `pool` can run `nodes` more nodes for `time`.
/// Returns `None` if raising allowances does not help.
pub(super) fn compute_raised_allowances(
    quota: &Quota,
    pool: &Pool,
    nodes: u64,
    time: Millis,
    now: Now,
) -> Option<Vec<Change>> {
    // Raise the first exhausted allowance on a copy of the quota, until none is left.
    let mut quota = quota.clone();
    let account = pool.account();
    let vcpu = nodes * u64::from(pool.capacity().vcpu);
    let mut changes: Vec<(QuotaKey, Change)> = Vec::new();
    for _ in 0..ROUNDS {
        let Some(first) = quota.exhausted(&account, vcpu, now).into_iter().next() else {
            return Some(changes.into_iter().map(|(_, change)| change).collect());
        };
        let (key, allowance, raise) = raise_one(&quota, &account, first, vcpu, time, now)?;
        quota.set(&key, Some(allowance), now);

        // An allowance that must be raised again appears once, with the higher amount.
        changes.retain(|(known, _)| *known != key);
        changes.push((key.clone(), Change::Quota { key, allowance, raise }));
    }
    None
}

/// Returns the allowance that lets `account` use `vcpu` more vCPUs for `time`, as far as the exhausted account is
/// concerned. Its key is that of a lender if the lender's limit is what has to rise.
///
/// The exhausted account, `key`, is one that limits `account`, such as its region. An *allowance* has an account's quota
/// settings, and the `Raise` tells the user which of them changes to what.
fn raise_one(
    quota: &Quota,
    account: &Account,
    Exhausted { key, why }: Exhausted,
    vcpu: u64,
    time: Millis,
    now: Now,
) -> Option<(QuotaKey, Allowance, Raise)> {
    let current = quota.allowance(&key).unwrap_or_default();
    match why {
        Why::Limit { limit, used } => {
            let missing_vcpu = (used + vcpu).saturating_sub(limit).max(1);
            let borrowing_limit = current.borrowing_limit.unwrap_or(0);

            // A region gets more quota, but a workspace or a team may only borrow more of the region's.
            if key.workspace.is_none() {
                let nominal = current.nominal + missing_vcpu;
                return Some((
                    key,
                    Allowance { nominal, ..current },
                    Raise::Limit(nominal + borrowing_limit),
                ));
            }

            let borrowable_vcpu = borrowing_limit + missing_vcpu;
            // To an account that owns nothing, its borrowing limit is simply its limit.
            let raise = if current.nominal == 0 {
                Raise::Limit(borrowable_vcpu)
            } else {
                Raise::Borrowing(borrowable_vcpu)
            };
            Some((key, Allowance { borrowing_limit: Some(borrowable_vcpu), ..current }, raise))
        }
        Why::Lent { all, used } => {
            let missing_vcpu = (used + vcpu).saturating_sub(all).max(1);
            // All `all` vCPUs that accounts share are in use. Prefer that an account lends more of what it keeps idle.
            if let Some(lending) = raise_lending(quota, account, &key, missing_vcpu) {
                return Some(lending);
            }

            // No other account can lend more, so the region needs more quota.
            let region = quota.allowance(&key)?;
            let nominal = region.nominal + missing_vcpu;
            Some((key, Allowance { nominal, ..region }, Raise::Limit(nominal)))
        }
        Why::Budget { budget, .. } => {
            // Add the hours of the new nodes to those that are spent. If the duration is unknown, assume one hour.
            let used_hours = quota.spending(&key, now)?.used / HOUR;
            let time = if time == Millis::NEVER { HOUR } else { time.0 };
            let needed_hours = vcpu.saturating_mul(time).div_ceil(HOUR).max(1);
            let vcpu_hours = used_hours.max(budget.vcpu_hours) + needed_hours;

            let budget = Some(budget.with_vcpu_hours(vcpu_hours));
            Some((key, Allowance { budget, ..current }, Raise::Budget(vcpu_hours)))
        }
    }
}

/// Returns a raised lending limit for the other account that withholds the most unused quota, or `None` if no account
/// withholds any. Teams of other workspaces are excluded, since the change would reveal their names.
fn raise_lending(
    quota: &Quota,
    account: &Account,
    tree: &QuotaKey,
    shortfall: u64,
) -> Option<(QuotaKey, Allowance, Raise)> {
    let own = account.keys();
    let is_in_tree =
        |key: &QuotaKey| (&key.region, &key.family, key.tier) == (&tree.region, &tree.family, tree.tier);
    let others = quota.keys().filter(|key| key.workspace.is_some() && is_in_tree(key) && !own.contains(key));
    let is_visible =
        |key: &QuotaKey| key.team.is_none() || own.iter().any(|own| own.workspace == key.workspace);

    // An account withholds the part of its quota that it neither lends nor uses.
    let withholding = others.filter(is_visible).filter_map(|key| {
        let allowance = quota.allowance(&key)?;
        let lends = allowance.lending_limit.filter(|lends| *lends < allowance.nominal)?;
        let spare = allowance.nominal.saturating_sub(lends.max(quota.usage(&key).total()));
        (spare > 0).then_some((spare, key, allowance, lends))
    });
    let (spare, key, allowance, lends) = withholding.max_by_key(|(spare, ..)| *spare)?;

    let lends = lends + shortfall.min(spare);
    Some((key, Allowance { lending_limit: Some(lends), ..allowance }, Raise::Lending(lends)))
}
