//! Formats quotas as a table.

use tidegate_api::{QuotaAllowance, QuotaPeriod, QuotaView, RunQuotaView};
use tidegate_console::table::{table, table_without_empty};

pub(super) fn quota_table(quotas: &[QuotaView]) -> String {
    let headings =
        ["FAMILY", "TIER", "REGION", "WORKSPACE", "TEAM", "USED", "LIMIT", "NOMINAL", "WEIGHT", "BUDGET"];
    let row = |quota: &QuotaView| {
        let coming = quota.reserved + quota.provisioning;
        let coming = (coming > 0).then(|| format!("{coming} starting"));
        let borrowed = (quota.borrowed > 0).then(|| format!("{} borrowed", quota.borrowed));
        let ignored = quota.ignored.then(|| "no effect until set again".to_owned());
        let notes: Vec<String> = coming.into_iter().chain(borrowed).chain(ignored).collect();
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

pub(super) fn run_quota_table(quotas: &[RunQuotaView]) -> String {
    let headings = [
        "UNIT",
        "WORKSPACE",
        "FOR",
        "POOL",
        "PARTITION",
        "CLASS",
        "EXCEPT",
        "USED",
        "LIMIT",
        "NOMINAL",
        "WEIGHT",
        "BUDGET",
    ];
    let row = |quota: &RunQuotaView| {
        let holder = match (&quota.team, &quota.user) {
            (Some(team), _) => format!("team {team}"),
            (_, Some(user)) => format!("user {user}"),
            _ if quota.each_user => "each user".to_owned(),
            _ => "all runs".to_owned(),
        };
        let allowance = quota.allowance.map(QuotaAllowance::from);
        let classes = quota.except_classes.iter().map(|name| format!("class {name}"));
        let partitions = quota.except_partitions.iter().map(|name| format!("partition {name}"));
        let exceptions = Vec::from_iter(classes.chain(partitions));
        [
            Some(quota.unit.clone()),
            Some(quota.workspace.clone()),
            Some(holder),
            Some(quota.pool.clone().unwrap_or_else(|| "(all)".to_owned())),
            quota.partition.clone(),
            quota.class.clone(),
            (!exceptions.is_empty()).then(|| exceptions.join(", ")),
            (!quota.each_user).then(|| quota.used.to_string()),
            Some(quota.limit.map_or_else(|| "none".to_owned(), |limit| limit.to_string())),
            allowance.filter(|allowance| allowance.nominal > 0).as_ref().map(nominal),
            allowance.filter(|allowance| allowance.weight != 1).map(|allowance| allowance.weight.to_string()),
            format_budget(quota),
        ]
        .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
    };
    table_without_empty(
        headings,
        quotas.iter().map(row).collect(),
        &["PARTITION", "CLASS", "EXCEPT", "NOMINAL", "WEIGHT", "BUDGET"],
    )
}

/// Formats the quota's budget and the hours spent from it. Returns `None` if the quota has no budget.
pub(in crate::capacity) fn format_budget(quota: &RunQuotaView) -> Option<String> {
    let budget = quota.budget?;
    let spent = quota.spent_hours.filter(|_| !quota.each_user).map(|spent| format!("{spent:.1} of "));
    Some(format!("{}{} hours per {}", spent.unwrap_or_default(), budget.hours, period_name(budget.period)))
}

/// Formats the nominal quota, followed by the lending and borrowing limits if they are set.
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
