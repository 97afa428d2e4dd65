//! The capacity planner: simulates a workload in virtual time, and reports the nodes that it would need, how long its
//! jobs would wait, and what it would cost.
//!
//! The inputs are a `Workload`, which holds the jobs, and a `Scenario`, which describes the pools, quotas and prices.
//! `cluster::simulate` runs the jobs through Tidegate's production planner with one seed and returns a
//! `ClusterOutcome`. `study::simulate_cases` does so for several plans with the same seeds, and `summary` condenses the
//! outcomes into a `SeedBand` for each figure. `question::answer` takes a `Question`, such as `p90 wait < 1h`, and
//! searches over scenarios for an `Answer`. A `PlanReport` collects all results for output.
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
//! This crate opens no file and reads no clock: callers pass readers, and the same input and seed give the same bytes
//! on every machine.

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
