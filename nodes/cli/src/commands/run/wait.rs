//! `tidegate run wait` waits for the end of a run.

use crate::error::CliError;
use crate::follow;
use crate::output::OutputFormat;
use clap::Args;
use tidegate_client::Client;

#[derive(Debug, Args)]
pub(crate) struct RunWaitArgs {
    /// Name of the run
    pub(super) name: String,
}

impl RunWaitArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let status = if follow::trials::is_sweep(client, &self.name) {
            follow::trials::wait(client, &self.name)?
        } else if follow::steps::is_pipeline(client, &self.name) {
            follow::steps::wait(client, &self.name, None)?
        } else {
            follow::wait(client, &self.name)?
        };
        format.print(&status, |_| String::new())?;
        follow::conclude(client, &status)
    }
}
