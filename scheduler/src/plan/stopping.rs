//! Decides which running attempts are stopped: for other runs, for a drain, or because they have stalled.

pub(super) mod drain_deadlines;
pub(super) mod preempt;
pub(super) mod ranking;
pub(crate) mod stalls;
pub(super) mod tenure;
mod victim_search;
pub(super) mod victims;
