//! What the loops read of runs. Routes read it in the same way.

pub(crate) mod address;
pub mod artifacts;
pub mod checkpoints;
pub mod costs;
pub mod history;
pub mod live;
pub mod outputs;
pub mod states;
pub mod tracking;
