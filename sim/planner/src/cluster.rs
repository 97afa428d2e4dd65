//! Simulates a workload on pools of VMs in virtual time, with the production planner making the decisions.
//!
//! The planner sees only what users had requested. Jobs end after their true run times. The scenario determines how
//! long VMs take to boot, when the provider is out of stock, and when it evicts VMs. At each moment, ends are processed
//! before starts.
//!
//! ```text
//! simulation   lets jobs arrive, and steps the core
//! ledger       follows jobs and VMs through the core's events, and answers how long everything takes
//! provider     draws what happens to VMs
//! identities   compares independent counts after each simulation
//! ```

mod arrival_jitter;
mod availability;
mod binding;
mod bookings;
mod costs;
mod gauge;
mod identities;
mod ledger;
mod machines;
mod node_kinds;
mod outcome;
mod overtaking;
mod periods;
mod provider;
mod results;
mod seeds;
mod series;
mod set_up;
mod simulation;
mod submission;
mod teams;
mod vms;
mod waits;
mod window;
mod work;

pub use costs::{ByReason, ResourceUse};
pub use gauge::QUANTITIES;
pub use identities::BrokenIdentity;
pub use outcome::{ClusterOutcome, Fate, Misfit, PoolOutcome, SimulatedJob, TeamOutcome, UnpaidWork};
pub use seeds::simulate_seeds;
pub use series::LoadSeries;
pub use simulation::{SimulationError, SimulationProgress, Watch, simulate};
pub use submission::{list_replaced_gpus, list_usable_pools, misfits, sizes_of_jobs};
pub use waits::{Limit, WaitsByLimit};
pub use window::CostWindow;

pub(super) use arrival_jitter::arrival_jitter;
pub(super) use ledger::{part_of_vm, total_work};
pub(super) use set_up::{check_bookings, check_run_quotas};
pub(super) use simulation::simulate_unless;
pub(super) use submission::{list_first_pools, open_pools};
