//! Moves waiting runs to other pools, for a fallback or to meet a deadline, and to other partitions.

pub(super) mod deadlines;
pub(super) mod fallback;
pub(super) mod partitions;
mod routes;
pub(super) mod run_moves;
