//! Decides the order in which the runs of a queue are considered.

pub(super) mod band_promotion;
pub(super) mod deferred;
pub(super) mod overruns;
pub(super) mod queue_walk;
pub(super) mod shares;
