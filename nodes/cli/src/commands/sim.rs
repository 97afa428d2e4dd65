//! `tidegate sim` runs the simulator.

mod exit_code;
mod fuzz;
mod replay;
mod shrink;
mod simulation_options;

use clap::Subcommand;
use fuzz::SimFuzzArgs;
use replay::SimReplayArgs;
use shrink::SimShrinkArgs;
use tidegate_console::error::CliError;
use tidegate_console::output::OutputFormat;

#[derive(Debug, Subcommand)]
pub(crate) enum SimCommand {
    /// Simulate many clusters and report violated guarantees
    Fuzz(SimFuzzArgs),
    /// Simulate one seed, or replay a real controller's recording
    Replay(SimReplayArgs),
    /// Reduce a failing simulation to fewer faults and requests
    Shrink(SimShrinkArgs),
}

impl SimCommand {
    pub(crate) fn run(self, format: OutputFormat) -> Result<(), CliError> {
        match self {
            SimCommand::Fuzz(fuzz) => fuzz.run(format),
            SimCommand::Replay(replay) => replay.run(format),
            SimCommand::Shrink(shrink) => shrink.run(format),
        }
    }
}
