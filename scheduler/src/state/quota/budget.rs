//! Tracks the usage of a budget: vCPUs multiplied by time in the current calendar period.

use crate::allowance::Budget;
use crate::mutants::{self, Mutant};
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};

const HOUR: u64 = 3_600_000;

/// The cluster time and the wall-clock time of one moment, such as that of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// The cluster time, which measures how long something was used.
    pub time: Millis,
    /// The leader's wall clock, which determines the calendar period.
    pub wall: WallMicros,
}

/// Use of a budget in the current period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct BudgetUse {
    /// The usage from the start of the period up to `until`, in vCPU-milliseconds.
    used: u64,
    until: Millis,
    /// The number of vCPUs in use since `until`.
    rate: u64,
    /// Start of the current period and of the next one.
    period: (WallMicros, WallMicros),
}

impl BudgetUse {
    /// Returns the usage in the current period up to `now`, in vCPU-milliseconds.
    pub(in crate::state) fn used(&self, budget: &Budget, now: Now) -> u64 {
        let since = now.time.since(self.until);
        // Setting the wall clock back does not restart a budget period.
        if now.wall < self.period.1 {
            return self.used.saturating_add(self.rate.saturating_mul(since.0));
        }
        let (period_start, _) = budget.period.around(now.wall);
        let of_period = Millis((now.wall.0 - period_start.0) / 1000);
        let of_period = if mutants::is(Mutant::CarryUseOver) { since } else { of_period };
        self.rate.saturating_mul(since.min(of_period).0)
    }

    /// Returns `true` if `budget` is used up at `now`.
    pub(in crate::state) fn is_used_up(&self, budget: &Budget, now: Now) -> bool {
        self.used(budget, now) >= budget.vcpu_hours.saturating_mul(HOUR)
    }

    /// Sets the number of vCPUs that are in use from `now` on to `rate`.
    pub(in crate::state) fn set_rate(&mut self, budget: &Budget, now: Now, rate: u64) {
        self.used = self.used(budget, now);
        self.until = self.until.max(now.time);
        self.rate = rate;
        if now.wall >= self.period.1 {
            self.period = budget.period.around(now.wall);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::allowance::Period;

    const BUDGET: Budget = Budget { vcpu_hours: 10, period: Period::Day };

    /// This many hours after 1970, in a cluster that was created at hour 0.
    fn hour(hour: u64) -> Now {
        Now { time: Millis(hour * HOUR), wall: WallMicros(hour * HOUR * 1000) }
    }

    #[test]
    fn a_budget_is_used_up_over_time_and_renewed_each_period() {
        let mut spent = BudgetUse::default();
        spent.set_rate(&BUDGET, hour(12), 2);
        assert_eq!(spent.used(&BUDGET, hour(14)), 4 * HOUR);
        assert!(!spent.is_used_up(&BUDGET, hour(16)));
        assert!(spent.is_used_up(&BUDGET, hour(17)));
        spent.set_rate(&BUDGET, hour(18), 1);
        assert_eq!(spent.used(&BUDGET, hour(20)), 14 * HOUR);
        assert_eq!(spent.used(&BUDGET, hour(27)), 3 * HOUR, "only use since midnight counts");
        spent.set_rate(&BUDGET, hour(27), 0);
        assert_eq!(spent.used(&BUDGET, hour(40)), 3 * HOUR);
    }

    #[test]
    fn setting_the_clock_back_does_not_renew_a_budget() {
        let mut spent = BudgetUse::default();
        spent.set_rate(&BUDGET, hour(36), 5);
        let back = Now { wall: hour(3).wall, ..hour(37) };
        assert_eq!(spent.used(&BUDGET, back), 5 * HOUR);
        spent.set_rate(&BUDGET, back, 5);
        assert_eq!(spent.used(&BUDGET, hour(38)), 10 * HOUR);
    }
}
