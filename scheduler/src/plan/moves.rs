//! Moves waiting runs to other pools, for a fallback or to meet a deadline.

pub(super) mod deadlines;
pub(super) mod fallback;
mod routes;
pub(super) mod run_moves;
