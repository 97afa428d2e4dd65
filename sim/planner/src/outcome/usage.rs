//! How much of something was in use over time.

use tidegate_sim_base::Micros;

/// Adds up an amount over time, such as busy processors or waiting jobs, from a moment on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AmountOverTime {
    from: Micros,
    counted: Micros,
    now: u64,
    total: u128,
}

impl AmountOverTime {
    /// What happens before `from` is left out.
    pub fn new(from: Micros) -> AmountOverTime {
        AmountOverTime { from, counted: from, now: 0, total: 0 }
    }

    pub fn add(&mut self, at: Micros, amount: u64) {
        self.total = self.total(at);
        self.counted = self.counted.max(at);
        self.now += amount;
    }

    /// Takes back what was added.
    pub fn remove(&mut self, at: Micros, amount: u64) {
        self.add(at, 0);
        self.now = self.now.saturating_sub(amount);
    }

    /// The amount at present.
    pub fn now(&self) -> u64 {
        self.now
    }

    /// The amount multiplied by its time in microseconds, until `end`.
    pub fn total(&self, end: Micros) -> u128 {
        self.total + u128::from(end.since(self.counted).0) * u128::from(self.now)
    }

    /// The mean amount until `end`; 0 if no time has passed.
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
    fn amounts_count_from_the_given_moment_on() {
        let mut usage = AmountOverTime::new(Micros(10));
        usage.add(Micros(4), 3);
        usage.remove(Micros(20), 3);
        usage.add(Micros(20), 1);
        assert_eq!(usage.total(Micros(30)), 3 * 10 + 10);
        assert_eq!(usage.mean(Micros(30)), 2.0);
        assert_eq!(AmountOverTime::new(Micros(5)).mean(Micros(5)), 0.0);
    }
}
