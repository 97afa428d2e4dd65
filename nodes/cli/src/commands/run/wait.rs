//! `tidegate run wait` waits for the end of a run.

use crate::error::CliError;
use crate::follow;
use crate::output::{OutputFormat, note};
use clap::Args;
use tidegate_client::Client;
use tidegate_spec::PipelineDocument;

#[derive(Debug, Args)]
pub(crate) struct RunWaitArgs {
    /// Name of the run
    pub(super) name: String,
}

impl RunWaitArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let name = &self.name;
        let workspace = client.workspace_option();
        // Ignore errors: the wait below reports an unknown run or an unreachable server.
        let run = client.clone().notifying(drop).run(name, None).ok();
        if run.as_ref().is_some_and(|run| run.summary.held && !run.summary.state.is_over()) {
            note(format_args!("run {name} is held until `tidegate run release {name}{workspace}`"));
        }
        let is_sweep = run.is_some_and(|run| PipelineDocument::is_sweep(&run.job));
        let status = if is_sweep {
            follow::trials::wait(client, &self.name)?
        } else if follow::steps::is_pipeline(client, &self.name) {
            follow::steps::wait(client, &self.name, None)?
        } else {
            follow::wait(client, &self.name)?
        };
        format.print(&status, |_| String::new())?;
        // A sweep has already printed the log of its first failed trial.
        follow::conclude(client, &status, !is_sweep)
    }
}
