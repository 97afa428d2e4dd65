//! Which limit jobs wait for. Each pool has a clock for each limit. While jobs wait in the pool, one clock runs: that of the
//! limit that keeps them waiting. What the clocks gain between two moments is the wait between them, by limit.

use tidegate_scheduler::time::Millis;

/// What a job waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    /// The pool may have no more VMs within its quota, or the quota of runs holds all jobs that wait.
    Quota,
    /// The pool has as many VMs as it may, and they are in use.
    Capacity,
    /// The provider has no VM.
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
    pub(super) fn for_gang(mut self) -> WaitsByLimit {
        self.0[Limit::Gang as usize] += std::mem::take(&mut self.0[Limit::Fairness as usize]);
        self
    }
}
