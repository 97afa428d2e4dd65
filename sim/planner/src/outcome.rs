//! The outcome of each job of a workload, and statistics over all jobs.

pub mod figures;
pub mod sample;
pub mod usage;

pub use figures::{Figures, Waits};
pub use sample::{Measured, Sample, Span};
pub use usage::AmountOverTime;

use tidegate_sim_base::Micros;

/// The start and end times of one job in a simulation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JobOutcome {
    /// The time at which the job first started, or `None` if it was still waiting at the end of the simulation.
    pub started: Option<Micros>,
    /// The time at which the job finally ended, or `None` if it had not ended by the end of the simulation.
    pub ended: Option<Micros>,
}
