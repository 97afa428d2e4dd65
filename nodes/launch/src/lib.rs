//! What executes inside a run, as processes of the `tidegate` program that the keeper or the agent starts.
//!
//! The agent writes a plan for each and reads what it reports, so those types are here too.

pub mod container;
pub mod enter;
mod nccl_settings;
pub mod ranks;
pub mod serve;
