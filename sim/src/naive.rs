//! Naive recalculations for the checkers and liveness demands, computed directly from single nodes, runs and
//! allowances. They never use a function whose result they judge.

pub(crate) mod bookings;
pub(crate) mod capacity;
pub(crate) mod constraints;
pub(crate) mod demand;
pub(crate) mod elastic;
pub(crate) mod gpus;
pub(crate) mod machines;
pub(crate) mod node;
pub(crate) mod offers;
pub(crate) mod quota;
pub(crate) mod restrictions;
pub(crate) mod run_quota;
pub(crate) mod run_rules;
pub(crate) mod running;
pub(crate) mod runs;
pub(crate) mod shares;
