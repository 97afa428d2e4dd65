//! Options that change a simulation. A failure report contains them, so that the simulation can be repeated.

use clap::Args;
use tidegate_console::error::CliError;
use tidegate_scheduler::mutants::Mutant;
use tidegate_sim::{FaultKind, SimulationOptions, parse_ranges};

#[derive(Debug, Args)]
pub(super) struct SimulationArgs {
    /// Kinds of faults to leave out, separated by commas, such as `net.loss,process.crash`
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    without: Vec<FaultKind>,
    /// Indices of faults to skip, such as 3-7,12
    #[arg(long, value_name = "NUMBERS")]
    skip_faults: Option<String>,
    /// Indices of client requests to skip, such as 3-7,12
    #[arg(long, value_name = "NUMBERS")]
    skip_requests: Option<String>,
    /// Simulate joined machines that cannot confine runs
    #[arg(long)]
    unconfined: bool,
    /// Known bug to enable; needs a build with the feature `mutants`
    #[arg(long, value_name = "NAME")]
    mutant: Option<Mutant>,
}

impl SimulationArgs {
    pub(super) fn build_options(&self) -> Result<SimulationOptions, CliError> {
        if let Some(mutant) = self.mutant
            && !cfg!(feature = "mutants")
        {
            return Err(CliError::Usage(format!(
                "--mutant {mutant}: this build has no known bugs to enable; build it with `cargo build -p tidegate \
                 --features mutants`"
            )));
        }
        let numbers = |name: &str, text: &Option<String>| {
            let parsed = text.as_deref().map(parse_ranges).transpose();
            parsed
                .map(Option::unwrap_or_default)
                .map_err(|wrong| CliError::Usage(format!("--{name}: {wrong}")))
        };
        Ok(SimulationOptions {
            without: self.without.iter().copied().collect(),
            skip_faults: numbers("skip-faults", &self.skip_faults)?,
            skip_requests: numbers("skip-requests", &self.skip_requests)?,
            mutant: self.mutant,
            are_machines_unconfined: self.unconfined,
            log: false,
        })
    }
}
