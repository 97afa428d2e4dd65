//! Scenario files of the capacity planner.
//!
//! ```text
//! scenario   the whole file, and its variations
//! pools      VM sizes, pools, quotas and prices
//! serverless runs that name no pool, and their account
//! machines   the machines of a pool, and their bookings
//! run_quotas quota on what runs hold
//! market     what the provider does: boots, stock-outs, evictions
//! workload   the jobs: a trace, or how to draw them
//! overlay    a variation as changes of the file
//! amounts    prices, rates and parts
//! ```

mod amounts;
mod machines;
mod market;
mod overlay;
mod pools;
mod run_quotas;
mod scenario;
mod serverless;
#[cfg(test)]
mod tests;
mod workload;

pub use machines::{PlanBooking, PlanMachines};
pub use market::{PlanEvictions, PlanMarket, PlanStockOuts, PlanZone};
pub use pools::{PlanPool, PlanPrice, PlanQuota, PlanSize};
pub use run_quotas::PlanRunQuota;
pub use scenario::{PlanCheckpoints, PlanFile, PlanSpec, read_plan, read_prices};
pub use serverless::{PlanDeadline, PlanServerless};
pub use workload::{PlanElasticJobs, PlanGenerator, PlanJobSize, PlanRunTimes, PlanUser, PlanWorkload};
