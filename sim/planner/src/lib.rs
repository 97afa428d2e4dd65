//! The capacity planner: simulates a workload in virtual time, and tells what it would need, wait and cost.
//!
//! ```text
//! workload   jobs as people submitted them: read from traces, or drawn
//! policies   the schedulers of the literature, on identical processors
//! scenario   what a simulation assumes: pools, quotas, prices, and what the provider does
//! cluster    Tidegate's own planner, on pools with quotas, boots, evictions and prices
//! outcome    what became of each job, and figures over all of them
//! question   looks for the nodes, quota and prices that answer a question
//! study      several plans with the same seeds
//! summary    their figures over seeds, and how plans differ
//! report     all of it as one value: JSON, CSV and a page
//! ```
//!
//! Nothing here reads a file or a clock: callers pass readers, and the same input and seed give the same bytes everywhere.

pub mod back_test;
pub mod cluster;
pub mod outcome;
mod percentile;
pub mod policies;
pub mod question;
pub mod report;
pub mod scenario;
pub mod study;
pub mod summary;
pub mod workload;

pub use tidegate_sim_base::{Micros, Random};
