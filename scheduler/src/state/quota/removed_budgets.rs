//! Keeps what a removed budget had used until its period ends, so that setting it again does not renew it.

use super::{Allowance, Now, Period, Spending};
use crate::access::SERVER_USER;
use crate::command::QuotaKey;
use crate::run_quota::{QuotaHolder, QuotaScope, RunQuotaKey};
use crate::state::State;
use crate::state::migration;
use crate::state::run_quota::RunQuotas;
use crate::time::WallMicros;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The budgets that were removed, or given another period, in a period that has not ended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RemovedBudgets {
    of_vms: Arc<Vec<(QuotaKey, RemovedBudget)>>,
    of_runs: Arc<Vec<(RunQuotaKey, RemovedBudget)>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct RemovedBudget {
    period: Period,
    /// The end of the period in which the budget was removed.
    ends: WallMicros,
    used: u64,
}

impl RemovedBudget {
    /// Returns what to keep of `spending` when its account gets a budget for `new_period`, or none.
    fn from_change(
        spending: Option<Spending>,
        new_period: Option<Period>,
        now: Now,
    ) -> Option<RemovedBudget> {
        let Spending { budget, used, .. } = spending?;
        if used == 0 || new_period == Some(budget.period) {
            return None;
        }
        Some(RemovedBudget { period: budget.period, ends: budget.period.around(now.wall).1, used })
    }
}

impl RemovedBudgets {
    pub(crate) fn is_empty(&self) -> bool {
        self.of_vms.is_empty() && self.of_runs.is_empty()
    }

    /// Forgets the spending of a deleted user, which a new user of that name must not inherit.
    pub(in crate::state) fn forget_user(&mut self, user: &str) {
        let holder = QuotaHolder::User(user.to_owned());
        Arc::make_mut(&mut self.of_runs).retain(|(key, _)| key.holder != holder);
    }
}

impl State {
    /// Sets or removes the allowance of a quota of VMs.
    pub(in crate::state) fn set_vm_allowance(&mut self, key: &QuotaKey, allowance: Option<Allowance>) {
        let now = self.moment();
        let before = self.quota.spending(key, now);
        self.quota.set(key, allowance, now);
        if !self.has_reached(migration::REVERSIBLE_POLICIES) {
            return;
        }

        let period = allowance.and_then(|allowance| allowance.budget).map(|budget| budget.period);
        let removed = Arc::make_mut(&mut self.removed_budgets.of_vms);
        removed.retain(|(_, budget)| now.wall < budget.ends);
        if let Some(at) = removed.iter().position(|(of, budget)| of == key && Some(budget.period) == period) {
            self.quota.spend(key, removed.remove(at).1.used, now);
        }
        if let Some(budget) = RemovedBudget::from_change(before, period, now) {
            removed.push((key.clone(), budget));
        }
    }

    /// Gives the budgets that a change in `scope` has restored their earlier spending, and keeps that of the budgets
    /// that it has removed. `before` is the ledger without the change.
    pub(in crate::state) fn carry_run_budgets(&mut self, before: &RunQuotas, scope: &QuotaScope) {
        // In older logs, a removed budget forgets its spending.
        if !self.has_reached(migration::REVERSIBLE_POLICIES) {
            return;
        }

        // Restore the spending of the budgets that are back with the same kind of period. Drop those whose period is over, and
        // keep the rest.
        let now = self.moment();
        let removed = Arc::make_mut(&mut self.removed_budgets.of_runs);
        for (key, budget) in std::mem::take(removed) {
            if budget.ends <= now.wall {
                continue;
            }
            if self.run_quota.find_period(&key) == Some(budget.period) {
                self.run_quota.restore_spending(&key, budget.used, now);
            } else {
                removed.push((key, budget));
            }
        }

        // Keep the spending of the budgets that the change has removed or given another period. Skip deleted users, since a new
        // user of the same name must not inherit it. The server's user is never in the table of users.
        for account in before.list_accounts_in(scope, now) {
            if let QuotaHolder::User(user) = &account.key.holder
                && user != SERVER_USER
                && self.users.get(user).is_none()
            {
                continue;
            }
            let period = self.run_quota.find_period(&account.key);
            if let Some(budget) = RemovedBudget::from_change(account.spending, period, now) {
                removed.push((account.key, budget));
            }
        }
    }
}
