//! `tidegate contained` enters a container image and executes a run's command in place of its own process. Nodes start
//! it.

use clap::Args;
use std::path::PathBuf;
use tidegate_console::error::CliError;
use tidegate_launch::container::run_contained;

#[derive(Debug, Args)]
pub(crate) struct ContainedArgs {
    /// File that specifies the command and its image
    plan: PathBuf,
}

impl ContainedArgs {
    /// Enters the container and replaces this process with the run's command. If the command cannot be started, exits
    /// or returns an error.
    pub(crate) fn run(self) -> Result<(), CliError> {
        std::process::exit(run_contained(&self.plan).map_err(anyhow::Error::from)?)
    }
}
