//! What became of the jobs of a workload, and figures over all of them.

pub mod figures;
pub mod sample;
pub mod usage;

pub use figures::{Figures, Waits};
pub use sample::{Measured, Sample, Span};
pub use usage::AmountOverTime;

use tidegate_sim_base::Micros;

/// What became of one job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JobOutcome {
    /// When the job started for the first time; `None` if it still waited at the end of the simulation.
    pub started: Option<Micros>,
    /// When the job ended for good; `None` if it had not.
    pub ended: Option<Micros>,
}
