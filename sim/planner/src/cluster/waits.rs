//! Attributes waiting time to the limits that cause it.
//!
//! Each pool has one wait clock for each limit. While jobs wait in the pool, only the clock of the limit that blocks
//! them runs. The difference between two readings of the clocks is the wait between them, by limit.

use tidegate_scheduler::time::Millis;

/// The limit that keeps a job waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    /// The pool's quota allows no more VMs, or a run quota blocks all waiting jobs.
    Quota,
    /// The pool has its maximum number of VMs, and all are in use.
    Capacity,
    /// The provider is out of stock.
    Stock,
    /// VMs are booting.
    Boot,
    /// Some VMs are free, but not as many as the job needs at once.
    Gang,
    /// Another job comes first: free VMs are reserved for it.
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

    /// Returns the limit that accounts for the largest part of the wait, or `None` if there was no wait.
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

    /// Returns the time that each clock has gained since the reading `before`.
    pub(super) fn since(&self, before: &WaitsByLimit) -> WaitsByLimit {
        let mut gained = *self;
        gained.0.iter_mut().zip(before.0).for_each(|(one, before)| *one -= before);
        gained
    }

    /// Reattributes the wait for a gang: time counted as `Limit::Fairness` becomes `Limit::Gang`, because the free VMs
    /// were too few.
    pub(super) fn for_gang(mut self) -> WaitsByLimit {
        self.0[Limit::Gang as usize] += std::mem::take(&mut self.0[Limit::Fairness as usize]);
        self
    }
}
