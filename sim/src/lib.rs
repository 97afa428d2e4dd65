//! A deterministic simulator for Tidegate. It runs the real core of several controllers with simulated clocks, network,
//! disks, VM provider, agents and clients, on one thread and from one seed.
//!
//! `simulate` takes a seed and `SimulationOptions`. The seed determines the cluster, the workload and the schedule of
//! faults (`FaultKind`). An `engine::Engine` then delivers events in virtual time: each becomes an input to a
//! controller's core, and the core's effects become further events.
//!
//! A simulation has two phases. First the faults that the seed drew happen, and the guarantees in `checkers/` are
//! checked after each entry. Then a quorum is healed, all other controllers stay broken, and the liveness demands in
//! `liveness/` must be met in time.
//!
//! The `SimulationResult` holds a `SimulationVerdict` and the `Coverage` of situations that occurred. A `Sweep`
//! simulates many seeds, `replay` simulates one seed again with a log of its events, and `shrink` reduces a failing
//! simulation. `simulate_trees`, `simulate_ledger`, `simulate_starvation`, `simulate_slow_disks`,
//! `simulate_slow_network` and `simulate_goodput` are separate simulations that each cover one topic.

pub mod agent;
pub mod clock;
pub mod cloud;
pub mod coverage;
pub mod disk;
pub mod engine;
pub mod faults;
pub mod network;
pub mod options;
pub mod provider;
pub mod queue;
pub mod swarm;
pub mod sweep;
pub mod verdict;
pub mod workload;

mod checkers;
mod client_request;
mod controller;
mod events;
#[cfg(test)]
mod example;
mod goodput;
mod ledger;
mod liveness;
mod naive;
mod quiet_cluster;
mod record;
mod reference;
mod shrink;
mod simulation;
mod simulation_log;
mod single_checker;
mod slow_disks;
mod slow_networks;
mod starvation;
mod trees;
mod vm;
mod world;

pub use coverage::{Coverage, Mark};
pub use faults::FaultKind;
pub use goodput::{GoodputWeek, StallHandling, simulate_goodput};
pub use ledger::simulate_ledger;
pub use options::{RangeError, SimulationOptions, parse_ranges};
pub use record::{Parity, RecordError, replay_record};
pub use shrink::shrink;
pub use simulation::{SimulationResult, simulate};
pub use single_checker::find_failure;
pub use slow_disks::simulate_slow_disks;
pub use slow_networks::simulate_slow_network;
pub use starvation::simulate_starvation;
pub use sweep::{FULL_SWEEP, Sweep, SweepTally};
pub use trees::simulate_trees;
pub use verdict::SimulationVerdict;

/// Simulates a seed and keeps the log of its events.
pub fn replay(seed: u64, options: &SimulationOptions) -> SimulationResult {
    simulate(seed, &SimulationOptions { log: true, ..options.clone() })
}
