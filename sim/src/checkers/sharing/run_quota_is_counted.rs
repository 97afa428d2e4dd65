//! Checks that each run quota account shows what attempts hold or what waits, and that its budget is spent by that
//! amount in every millisecond.

use crate::checkers::{AppliedEntry, Checker, is_due};
use crate::coverage::{Coverage, Mark};
use crate::naive::run_quota::NaiveRunQuota;
use tidegate_scheduler::command::{ClientCommand, Command};
use tidegate_scheduler::state::quota::Period;

#[derive(Default)]
pub(crate) struct RunQuotaIsCounted {
    /// Whether a wall clock has jumped to another day since quota was set. If so, the period that a budget is in is not
    /// checked.
    has_changed_day: bool,
}

/// Describes a budget whose spending has not grown by the usage between the previous entry and entry `at`, if any.
fn find_wrong_spending(
    at: &AppliedEntry<'_>,
    after: &NaiveRunQuota<'_>,
    coverage: &mut Coverage,
) -> Option<String> {
    let sets_quota = |command: &Command| {
        matches!(
            command,
            Command::Client { command: ClientCommand::SetRunQuota(_) | ClientCommand::SetQuota { .. }, .. }
        )
    };
    let mut accounts = after.meters.iter().flat_map(|meter| &meter.accounts);
    if at.commands.iter().any(sets_quota) || accounts.all(|account| account.spending.is_none()) {
        return None;
    }
    let (before, elapsed) =
        (NaiveRunQuota::of(at.before, at.before.moment()), at.after.now().since(at.before.now()));
    for (earlier, later) in before.meters.iter().zip(&after.meters) {
        for account in &later.accounts {
            let (holder, Some(spending)) = (&account.key.holder, account.spending) else { continue };
            let spent = earlier
                .find_account(holder)
                .and_then(|account| account.spending)
                .map_or(0, |spent| spent.used);
            let expected = spent + earlier.count_held(holder) * elapsed.0;
            if spending.used != expected {
                return Some(format!(
                    "the budget of {} counts {}, and not {expected}",
                    account.key, spending.used
                ));
            }
            if expected > 0 && later.is_budget_used_up(holder) {
                coverage.mark(Mark::RunBudgetUsedUp);
            }
        }
    }
    None
}

impl Checker for RunQuotaIsCounted {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        // A day may have ended just before the clock was set back into it.
        let unset = at.before.wall().after(at.after.now().since(at.before.now()));
        let is_same_day = [unset, at.after.wall()].map(|wall| Period::Day.around(wall))
            == [Period::Day.around(at.before.wall()); 2];
        self.has_changed_day = !at.before.run_quota().is_empty() && (self.has_changed_day || !is_same_day);
        if !is_due(at.index, at.after) {
            return;
        }
        let quota = NaiveRunQuota::of(at.after, at.after.moment());
        let mut accounts =
            quota.meters.iter().flat_map(|meter| meter.accounts.iter().map(move |account| (meter, account)));
        let wrong = accounts.find_map(|(meter, account)| {
            let held = meter.count_held(&account.key.holder);
            (held != account.used)
                .then(|| format!("the account of {} counts {}, and not {held}", account.key, account.used))
        });
        let wrong =
            wrong.or_else(|| find_wrong_spending(at, &quota, coverage).filter(|_| !self.has_changed_day));
        problems.extend(wrong.map(|wrong| format!("run quota is counted: entry {}: {wrong}", at.index)));
    }
}
