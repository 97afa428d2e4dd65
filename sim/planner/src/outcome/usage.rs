//! Measures the usage of a resource over time.

use tidegate_sim_base::Micros;

/// Integrates an amount over time, such as the number of busy processors or waiting jobs, from a given moment on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AmountOverTime {
    from: Micros,
    counted: Micros,
    now: u64,
    total: u128,
}

impl AmountOverTime {
    /// Creates an amount of 0 that ignores the time before `from`.
    pub fn new(from: Micros) -> AmountOverTime {
        AmountOverTime { from, counted: from, now: 0, total: 0 }
    }

    pub fn add(&mut self, at: Micros, amount: u64) {
        self.total = self.total(at);
        self.counted = self.counted.max(at);
        self.now += amount;
    }

    /// Decreases the current amount by `amount` at time `at`.
    pub fn remove(&mut self, at: Micros, amount: u64) {
        self.add(at, 0);
        self.now = self.now.saturating_sub(amount);
    }

    /// Returns the current amount.
    pub fn now(&self) -> u64 {
        self.now
    }

    /// Returns the integral of the amount up to `end`, as amount times microseconds.
    pub fn total(&self, end: Micros) -> u128 {
        self.total + u128::from(end.since(self.counted).0) * u128::from(self.now)
    }

    /// Returns the mean amount up to `end`, or 0 if no time has passed.
    pub fn mean(&self, end: Micros) -> f64 {
        match end.since(self.from).0 {
            0 => 0.0,
            span => self.total(end) as f64 / span as f64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_counted_only_from_the_given_start_time() {
        let mut usage = AmountOverTime::new(Micros(10));
        usage.add(Micros(4), 3);
        usage.remove(Micros(20), 3);
        usage.add(Micros(20), 1);
        assert_eq!(usage.total(Micros(30)), 3 * 10 + 10);
        assert_eq!(usage.mean(Micros(30)), 2.0);
        assert_eq!(AmountOverTime::new(Micros(5)).mean(Micros(5)), 0.0);
    }
}
