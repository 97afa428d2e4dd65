//! Decides which running attempts are stopped: for other runs, for a drain, or because they have stalled.

pub(super) mod drain_deadlines;
pub(super) mod preempt;
pub(crate) mod stalls;
pub(super) mod victims;
