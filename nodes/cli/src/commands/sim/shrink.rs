//! `tidegate sim shrink` reduces a failing simulation.

use super::exit_code::conclude;
use super::simulation_options::SimulationArgs;
use clap::Args;
use serde::Serialize;
use tidegate_console::error::CliError;
use tidegate_console::output::{self, OutputFormat, note};
use tidegate_sim::shrink;

#[derive(Debug, Args)]
pub(crate) struct SimShrinkArgs {
    /// Seed of the failing simulation
    #[arg(long, value_name = "SEED")]
    seed: u64,
    /// Maximum number of simulations to try
    #[arg(long, value_name = "N", default_value_t = 300)]
    tries: u32,
    #[command(flatten)]
    simulation_options: SimulationArgs,
}

/// The machine-readable description of the reduced simulation.
#[derive(Serialize)]
struct SmallestSimulation {
    seed: u64,
    exit_code: i32,
    failure: String,
    replay: String,
    faults: usize,
    requests: usize,
}

impl SimShrinkArgs {
    pub(crate) fn run(self, format: OutputFormat) -> Result<(), CliError> {
        let mut report = |simulated: &tidegate_sim::SimulationResult| {
            note(format_args!(
                "{} faults, {} requests left",
                simulated.faults.len(),
                simulated.planned.len()
            ));
        };
        let Some(smallest) =
            shrink(self.seed, &self.simulation_options.build_options()?, self.tries, &mut report)
        else {
            note(format_args!("seed {} does not fail", self.seed));
            return Ok(());
        };
        if format == OutputFormat::Table {
            output::print_line(&smallest.to_string())?;
        } else {
            let report = SmallestSimulation {
                seed: smallest.seed,
                exit_code: smallest.verdict.exit_code(),
                failure: smallest.verdict.to_string(),
                replay: smallest.replay_command(),
                faults: smallest.faults.len(),
                requests: smallest.planned.len(),
            };
            format.print(&report, |_| String::new())?;
        }
        conclude(&smallest.verdict)
    }
}
