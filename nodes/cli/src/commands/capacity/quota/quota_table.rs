//! Formats quotas as a table.

use crate::table::table;
use tidegate_api::{QuotaAllowance, QuotaPeriod, QuotaView};

pub(super) fn quota_table(quotas: &[QuotaView]) -> String {
    let headings =
        ["FAMILY", "TIER", "REGION", "WORKSPACE", "TEAM", "USED", "LIMIT", "NOMINAL", "WEIGHT", "BUDGET"];
    let row = |quota: &QuotaView| {
        let coming = quota.reserved + quota.provisioning;
        let coming = (coming > 0).then(|| format!("{coming} starting"));
        let borrowed = (quota.borrowed > 0).then(|| format!("{} borrowed", quota.borrowed));
        let notes: Vec<String> = coming.into_iter().chain(borrowed).collect();
        let used = match notes.as_slice() {
            [] => quota.used.to_string(),
            notes => format!("{} ({})", quota.used, notes.join(", ")),
        };
        let allowance_column =
            |part: fn(&QuotaAllowance) -> String| quota.allowance.as_ref().map_or("-".to_owned(), part);
        let budget = quota.allowance.and_then(|allowance| allowance.budget).map(|budget| {
            let spent = quota.spent_vcpu_hours.unwrap_or(0.0);
            format!("{spent:.1} of {} vCPU-hours per {}", budget.vcpu_hours, period_name(budget.period))
        });
        [
            quota.family.clone().unwrap_or_else(|| "(all)".to_owned()),
            quota.tier.clone(),
            quota.region.clone(),
            quota.workspace.clone().unwrap_or_else(|| "(all)".to_owned()),
            quota.team.clone().unwrap_or_else(|| "-".to_owned()),
            used,
            quota.limit.map_or_else(|| "none".to_owned(), |limit| limit.to_string()),
            allowance_column(nominal),
            allowance_column(|allowance| allowance.weight.to_string()),
            budget.unwrap_or_else(|| "-".to_owned()),
        ]
    };
    table(headings, quotas.iter().map(row))
}

/// The nominal quota, with the limits for lending and borrowing if they are set.
fn nominal(allowance: &QuotaAllowance) -> String {
    let lends =
        allowance.lending_limit.filter(|_| allowance.nominal > 0).map(|limit| format!("lends {limit}"));
    let borrows = allowance.borrowing_limit.map(|limit| format!("borrows {limit}"));
    let notes: Vec<String> = lends.into_iter().chain(borrows).collect();
    match notes.as_slice() {
        [] => allowance.nominal.to_string(),
        notes => format!("{} ({})", allowance.nominal, notes.join(", ")),
    }
}

fn period_name(period: QuotaPeriod) -> &'static str {
    match period {
        QuotaPeriod::Day => "day",
        QuotaPeriod::Week => "week",
        QuotaPeriod::Month => "month",
    }
}
