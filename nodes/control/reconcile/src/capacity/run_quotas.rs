//! Describes the quotas on runs.

use super::vm_quotas::allowance_view;
use tidegate_api::{RunAllowance, RunQuotaView, format_quota_unit};
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::run_quota::{PoolSelector, QuotaHolder, RunQuotaKey};
use tidegate_scheduler::state::run_quota::RunQuotaAccount;

pub fn view(account: &RunQuotaAccount) -> RunQuotaView {
    let scale = account.key.scope.unit.scale();
    let convert = |allowance| RunAllowance::from(allowance_view(allowance));
    let spending = account.spending;
    RunQuotaView {
        allowance: account.allowance.map(convert),
        limit: account.limit.map(|limit| limit / scale),
        used: account.used as f64 / scale as f64,
        budget: spending.and_then(|spending| {
            convert(Allowance { budget: Some(spending.budget), ..Allowance::default() }).budget
        }),
        spent_hours: spending.map(|spending| spending.used as f64 / scale as f64 / 3_600_000.0),
        budget_resets_in: spending.map(|spending| spending.resets_in.0 as f64 / 1000.0),
        ..view_unused(&account.key)
    }
}

/// Builds the view of a quota key that has neither an allowance nor usage.
pub fn view_unused(RunQuotaKey { scope, holder, .. }: &RunQuotaKey) -> RunQuotaView {
    RunQuotaView {
        unit: format_quota_unit(&scope.unit),
        workspace: scope.workspace.clone().unwrap_or_default(),
        team: if let QuotaHolder::Team(team) = holder { Some(team.clone()) } else { None },
        user: if let QuotaHolder::User(user) = holder { Some(user.clone()) } else { None },
        each_user: *holder == QuotaHolder::EachUser,
        pool: if let PoolSelector::Named(pool) = &scope.pools { Some(pool.clone()) } else { None },
        class: scope.class.clone(),
        partition: scope.partition.clone(),
        except_classes: scope.except_classes.iter().cloned().collect(),
        except_partitions: scope.except_partitions.iter().cloned().collect(),
        allowance: None,
        limit: None,
        used: 0.0,
        budget: None,
        spent_hours: None,
        budget_resets_in: None,
        warnings: Vec::new(),
    }
}
