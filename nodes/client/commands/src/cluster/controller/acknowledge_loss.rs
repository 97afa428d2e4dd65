//! `tidegate controller acknowledge-loss` lets the cluster continue without files that no controller has.

use clap::Args;
use tidegate_api::LossAcknowledgement;
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::OutputFormat;
use tidegate_console::table::count;

#[derive(Debug, Args)]
pub(crate) struct ControllerAcknowledgeLossArgs {
    /// SHA-256 digests of the files, as `tidegate doctor` shows them
    #[arg(value_name = "DIGEST", required_unless_present = "all")]
    digests: Vec<String>,
    /// Acknowledge all files that are lost now
    #[arg(long, conflicts_with = "digests")]
    all: bool,
}

impl ControllerAcknowledgeLossArgs {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let done =
            client.acknowledge_losses(&LossAcknowledgement { digests: self.digests, all: self.all })?;
        format.print(&done, |done| format!("acknowledged the loss of {}", count(done.files as usize, "file")))
    }
}
