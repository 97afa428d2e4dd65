//! The options of `tidegate submit` that concern sessions, and the choice of the token that submits.

use super::outside_inputs;
use clap::Args;
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_spec::{CommandJob, JobProgram};
use tidegate_store::OutsideLinks;

#[derive(Debug, Default, Args)]
pub(crate) struct SessionOptions {
    /// Let a session work in your lasting home, which is the default
    #[arg(long, conflicts_with = "from_checkpoint")]
    pub(crate) home: bool,
    /// Inside a session, submit a run that outlives the session
    #[arg(long, conflicts_with_all = ["home", "dry_run"])]
    pub(crate) independent: bool,
}

impl SessionOptions {
    pub(crate) fn apply(&self, job: &mut CommandJob) -> Result<(), CliError> {
        if !self.home {
            return Ok(());
        }
        if !job.program.is_session() {
            return Err(CliError::Usage(format!(
                "--home is for sessions, as in `tidegate submit --home -- {}`; to give a training your files, submit it \
                 in a session with `--independent`",
                JobProgram::SESSION_COMMAND
            )));
        }
        job.tidegate.home = Some(true);
        Ok(())
    }

    /// A link in a session often leads to private files of its machine, which the form does not upload either.
    pub(crate) fn choose_outside_links(&self) -> OutsideLinks {
        if self.independent { OutsideLinks::LeaveOut } else { OutsideLinks::Follow }
    }

    pub(crate) fn build_client(&self, job: &CommandJob, global: &GlobalOptions) -> Result<Client, CliError> {
        if self.independent {
            return global.client_for_own_run();
        }
        let parent = job.parent_job_name.as_deref();
        global.client_for_child_of(parent).map_err(|error| outside_inputs::or_without_server(error, job))
    }
}
