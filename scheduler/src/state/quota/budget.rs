//! Tracks the usage of a budget: vCPUs multiplied by time in the current calendar period.

use crate::allowance::Budget;
use crate::mutants::{self, Mutant};
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};

pub(super) const HOUR: u64 = 3_600_000;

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
    /// The start of the period that a step of the wall clock has left, and the usage to add if the clock returns to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    left: Option<(WallMicros, u64)>,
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

    /// Adds `amount` vCPU-milliseconds to the usage of the period that contains `now`.
    pub(in crate::state) fn spend(&mut self, budget: &Budget, now: Now, amount: u64) {
        self.set_rate(budget, now, self.rate);
        self.used = self.used.saturating_add(amount);
    }

    /// Sets the number of vCPUs that are in use from `now` on to `rate`.
    pub(in crate::state) fn set_rate(&mut self, budget: &Budget, now: Now, rate: u64) {
        self.used = self.used(budget, now);
        self.until = self.until.max(now.time);
        self.rate = rate;
        if now.wall >= self.period.1 {
            self.period = budget.period.around(now.wall);
            self.left = None;
        }
    }

    /// Moves to the period of `wall`, to which the wall clock was set at `before`. Either clock may be the wrong one,
    /// so a step that is taken back neither renews the budget nor delays its renewal.
    pub(in crate::state) fn follow_step(&mut self, budget: &Budget, before: Now, wall: WallMicros) {
        self.set_rate(budget, before, self.rate);
        let old = self.period;
        let new = budget.period.around(wall);
        if new == old {
            return;
        }

        self.period = new;
        match self.left.take() {
            // The clock returns to the period that it had left.
            Some((start, used)) if start == new.0 => self.used = self.used.saturating_add(used),
            // A step back keeps the usage, and a step forward sets it aside.
            _ if new < old => self.left = Some((old.0, 0)),
            _ => self.left = Some((old.0, std::mem::take(&mut self.used))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::allowance::Period;

    const BUDGET: Budget = Budget::new(10, Period::Day);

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

    #[test]
    fn a_corrected_clock_leaves_a_budget_as_if_it_had_never_been_wrong() {
        for wrong in [5, 700] {
            let mut spent = BudgetUse::default();
            spent.set_rate(&BUDGET, hour(241), 2);
            let undisturbed = spent;
            spent.follow_step(&BUDGET, hour(243), hour(wrong).wall);
            spent.follow_step(&BUDGET, Now { wall: hour(wrong + 1).wall, ..hour(244) }, hour(244).wall);
            for at in [244, 250, 266].map(hour) {
                assert_eq!(spent.used(&BUDGET, at), undisturbed.used(&BUDGET, at), "{wrong}, {at:?}");
            }
        }
    }
}
