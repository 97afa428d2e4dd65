//! `tidegate controller` manages the controllers of a cluster.

mod acknowledge_loss;
mod members;
mod renew_authority;

use acknowledge_loss::ControllerAcknowledgeLossArgs;
use clap::Subcommand;
use members::{ControllerAddArgs, ControllerLeadArgs, ControllerRemoveArgs, list};
use renew_authority::ControllerRenewAuthorityArgs;
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::OutputFormat;

pub use members::parse_controller_id as controller_number;
pub use members::warn_of_two;
pub(super) use renew_authority::describe as describe_renewal;

// The help begins with the commands that the full program adds.
#[derive(Debug, Subcommand)]
#[command(next_display_order = 10)]
pub(crate) enum ControllerCommand {
    /// Add a controller to the cluster
    Add(ControllerAddArgs),
    /// Remove a controller from the cluster
    #[command(alias = "delete")]
    Remove(ControllerRemoveArgs),
    /// List controllers with their roles and states
    List,
    /// Make a controller the leader
    Lead(ControllerLeadArgs),
    /// Rotate the key of the cluster's certificate authority
    RenewAuthority(ControllerRenewAuthorityArgs),
    /// Accept that stored files are lost, so that backups succeed again
    AcknowledgeLoss(ControllerAcknowledgeLossArgs),
}

impl ControllerCommand {
    pub(crate) fn run(self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let client = || global.client();
        match self {
            ControllerCommand::Add(add) => add.run(format, &client()?),
            ControllerCommand::Remove(remove) => remove.run(format, &client()?),
            ControllerCommand::List => list(format, &client()?),
            ControllerCommand::Lead(lead) => lead.run(format, &client()?),
            ControllerCommand::RenewAuthority(renew) => renew.run(format, &client()?),
            ControllerCommand::AcknowledgeLoss(loss) => loss.run(format, &client()?),
        }
    }
}
