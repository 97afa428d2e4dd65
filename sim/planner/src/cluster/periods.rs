//! Sequences of random moments and random periods, which are drawn lazily as a simulation needs them.

use tidegate_scheduler::time::Millis;

use tidegate_sim_base::Random;

/// Moments with an exponentially distributed time between them.
#[derive(Debug)]
pub(super) struct Moments {
    random: Random,
    every: Millis,
    known: Vec<Millis>,
}

impl Moments {
    pub(super) fn new(random: Random, every: Millis) -> Moments {
        Moments { random, every, known: Vec::new() }
    }

    /// Returns the index of the first moment after `now`.
    pub(super) fn find_first_after(&mut self, now: Millis) -> usize {
        while self.known.last().is_none_or(|last| *last <= now) {
            self.extend();
        }
        self.known.partition_point(|at| *at <= now)
    }

    pub(super) fn get(&mut self, number: usize) -> Millis {
        while self.known.len() <= number {
            self.extend();
        }
        self.known[number]
    }

    fn extend(&mut self) {
        let last = self.known.last().copied().unwrap_or_default();
        let pause = Millis(self.random.exponential(self.every.0).max(1));
        self.known.push(last.after(pause));
    }
}

/// Periods of exponentially distributed length, with exponentially distributed times between them.
#[derive(Debug)]
pub(super) struct Periods {
    random: Random,
    every: Millis,
    lasts: Millis,
    /// The start and end of the most recently drawn period. All earlier periods are over.
    period: (Millis, Millis),
}

impl Periods {
    pub(super) fn new(random: Random, every: Millis, lasts: Millis) -> Periods {
        Periods { random, every, lasts, period: (Millis(0), Millis(0)) }
    }

    /// Returns `true` if a period covers `now`. `now` must not decrease between calls.
    pub(super) fn covers(&mut self, now: Millis) -> bool {
        while self.period.1 <= now {
            let begins = self.period.1.after(Millis(self.random.exponential(self.every.0)));
            self.period = (begins, begins.after(Millis(self.random.exponential(self.lasts.0).max(1))));
        }
        self.period.0 <= now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_periods_cover_the_expected_fraction_of_time() {
        let mut periods = Periods::new(Random::new(4), Millis::seconds(300), Millis::seconds(100));
        let covered = (0..1_000_000).filter(|second| periods.covers(Millis::seconds(*second))).count();
        assert!((240_000..260_000).contains(&covered), "{covered} of 1000000 seconds");
    }

    #[test]
    fn random_event_times_do_not_depend_on_the_query_order() {
        let moments = || Moments::new(Random::new(9), Millis::seconds(60));
        let mut one = moments();
        let mut other = moments();
        let late = one.find_first_after(Millis::seconds(6000));
        let far = one.get(late);
        assert!(far > Millis::seconds(6000));
        assert_eq!(other.find_first_after(Millis(0)), 0);
        assert_eq!(other.get(late), far);
    }
}
