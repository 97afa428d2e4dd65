//! `tidegate contained` enters a container image and becomes a run's command. Nodes start it.

use crate::error::CliError;
use clap::Args;
use std::path::PathBuf;
use tidegate_launch::container::run_contained;

#[derive(Debug, Args)]
pub(crate) struct ContainedArgs {
    /// The file with what to run, and in which image
    plan: PathBuf,
}

impl ContainedArgs {
    /// Returns only if the command could not be started.
    pub(crate) fn run(self) -> Result<(), CliError> {
        std::process::exit(run_contained(&self.plan).map_err(anyhow::Error::from)?)
    }
}
