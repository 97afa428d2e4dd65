//! Which limit jobs wait for. Each pool has a clock for each limit. While jobs wait in the pool, one clock runs: that of the
//! limit that keeps them waiting. What the clocks gain between two moments is the wait between them, by limit.

use tidegate_scheduler::time::Millis;

/// What a job waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    /// The pool may have no more VMs within its quota.
    Quota,
    /// The pool has as many VMs as it may, and they are in use.
    Capacity,
    /// The provider has no VM.
    Stock,
    /// VMs are booting.
    Boot,
    /// Some VMs are free, but not as many as the job needs at once.
    Gang,
    /// Another job comes first: free VMs are reserved for it, or a later one of another team, no smaller, has started.
    Fairness,
}

impl Limit {
    pub const ALL: [Limit; 6] =
        [Limit::Quota, Limit::Capacity, Limit::Stock, Limit::Boot, Limit::Gang, Limit::Fairness];
}

/// Waiting time by limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WaitsByLimit([u64; Limit::ALL.len()]);

impl WaitsByLimit {
    pub fn of(&self, limit: Limit) -> Millis {
        Millis(self.0[limit as usize])
    }

    pub fn total(&self) -> Millis {
        Millis(self.0.iter().sum())
    }

    /// The limit that explains most of the wait; `None` if there was none.
    pub fn main(&self) -> Option<Limit> {
        let longest = Limit::ALL.into_iter().rev().max_by_key(|limit| self.of(*limit))?;
        Some(longest).filter(|limit| self.of(*limit) > Millis(0))
    }

    pub(super) fn add(&mut self, limit: Limit, span: Millis) {
        self.0[limit as usize] += span.0;
    }

    pub(super) fn add_all(&mut self, more: &WaitsByLimit) {
        self.0.iter_mut().zip(more.0).for_each(|(one, more)| *one += more);
    }

    /// What these clocks have gained since they showed `before`.
    pub(super) fn since(&self, before: &WaitsByLimit) -> WaitsByLimit {
        let mut gained = *self;
        gained.0.iter_mut().zip(before.0).for_each(|(one, before)| *one -= before);
        gained
    }

    /// The same wait of a gang: VMs that were free were too few.
    pub(super) fn of_gang(mut self) -> WaitsByLimit {
        self.0[Limit::Gang as usize] += std::mem::take(&mut self.0[Limit::Fairness as usize]);
        self
    }

    /// Ascribes this much of the wait to the jobs that came first, instead of the quota, capacity or stock that they took.
    pub(super) fn blame_order(&mut self, span: Millis) {
        let shared = [Limit::Quota, Limit::Capacity, Limit::Stock].map(|limit| limit as usize);
        let whole: u64 = shared.iter().map(|limit| self.0[*limit]).sum();
        let mut rest = whole.saturating_sub(span.0);
        self.0[Limit::Fairness as usize] += whole - rest;
        // Each keeps its part of the rest; the last one keeps what rounding leaves.
        let mut of = whole;
        for limit in shared {
            let had = self.0[limit];
            let keeps =
                if of == 0 { 0 } else { (u128::from(had) * u128::from(rest) / u128::from(of)) as u64 };
            (self.0[limit], rest, of) = (keeps, rest - keeps, of - had);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blame_moves_time_and_loses_none() {
        let mut waits = WaitsByLimit([10, 20, 3, 7, 0, 0]);
        waits.blame_order(Millis(11));
        assert_eq!(waits.total(), Millis(40));
        assert_eq!((waits.of(Limit::Boot), waits.of(Limit::Fairness)), (Millis(7), Millis(11)));
        assert_eq!(waits.main(), Some(Limit::Capacity));
        waits.blame_order(Millis(1000));
        assert_eq!((waits.of(Limit::Boot), waits.of(Limit::Fairness)), (Millis(7), Millis(33)));
        assert_eq!(WaitsByLimit::default().main(), None);
    }
}
