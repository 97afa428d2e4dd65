//! `tidegate controller` manages the controllers of a cluster.

mod acknowledge_loss;
mod init;
mod install;
mod join;
mod members;
mod renew_authority;
mod run;
mod service;

use crate::error::CliError;
use crate::global_options::GlobalOptions;
use crate::output::OutputFormat;
use acknowledge_loss::ControllerAcknowledgeLossArgs;
use clap::Subcommand;
use init::ControllerInitArgs;
use install::ControllerInstallArgs;
use join::ControllerJoinArgs;
use members::{ControllerAddArgs, ControllerLeadArgs, ControllerRemoveArgs, list};
use renew_authority::ControllerRenewAuthorityArgs;
use run::ControllerRunArgs;

pub(crate) use members::parse_controller_id as controller_number;
pub(super) use members::warn_of_two;
pub(super) use renew_authority::describe as describe_renewal;

#[derive(Debug, Subcommand)]
pub(crate) enum ControllerCommand {
    /// Make this machine the first controller of a new cluster, run by systemd
    Install(ControllerInstallArgs),
    /// Create the join bundles of a new cluster
    Init(ControllerInitArgs),
    /// Run a controller in the foreground
    Run(ControllerRunArgs),
    /// Join a cluster with a token from `tidegate token create`
    Join(ControllerJoinArgs),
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
            ControllerCommand::Install(install) => install.run(format),
            ControllerCommand::Init(init) => init.run(format),
            ControllerCommand::Run(run) => run.run(format),
            ControllerCommand::Join(join) => join.run(format),
            ControllerCommand::Add(add) => add.run(format, &client()?),
            ControllerCommand::Remove(remove) => remove.run(format, &client()?),
            ControllerCommand::List => list(format, &client()?),
            ControllerCommand::Lead(lead) => lead.run(format, &client()?),
            ControllerCommand::RenewAuthority(renew) => renew.run(format, &client()?),
            ControllerCommand::AcknowledgeLoss(loss) => loss.run(format, &client()?),
        }
    }
}
