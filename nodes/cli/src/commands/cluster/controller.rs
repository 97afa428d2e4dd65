//! `tidegate controller` manages the controllers of a cluster.

mod acknowledge_loss;
#[cfg(feature = "server")]
mod init;
#[cfg(feature = "server")]
mod install;
#[cfg(feature = "server")]
mod join;
mod members;
mod renew_authority;
#[cfg(feature = "server")]
mod run;
#[cfg(feature = "server")]
mod service;

use crate::error::CliError;
use crate::global_options::GlobalOptions;
use crate::output::OutputFormat;
use acknowledge_loss::ControllerAcknowledgeLossArgs;
use clap::Subcommand;
use members::{ControllerAddArgs, ControllerLeadArgs, ControllerRemoveArgs, list};
use renew_authority::ControllerRenewAuthorityArgs;
#[cfg(feature = "server")]
use {
    init::ControllerInitArgs, install::ControllerInstallArgs, join::ControllerJoinArgs,
    run::ControllerRunArgs,
};

pub(crate) use members::parse_controller_id as controller_number;
pub(super) use members::warn_of_two;
pub(super) use renew_authority::describe as describe_renewal;

#[derive(Debug, Subcommand)]
pub(crate) enum ControllerCommand {
    /// Make this machine the first controller of a new cluster, run by systemd
    #[cfg(feature = "server")]
    Install(ControllerInstallArgs),
    /// Create the join bundles of a new cluster
    #[cfg(feature = "server")]
    Init(ControllerInitArgs),
    /// Run a controller in the foreground
    #[cfg(feature = "server")]
    Run(ControllerRunArgs),
    /// Join a cluster with a token from `tidegate token create`
    #[cfg(feature = "server")]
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
            #[cfg(feature = "server")]
            ControllerCommand::Install(install) => install.run(format),
            #[cfg(feature = "server")]
            ControllerCommand::Init(init) => init.run(format),
            #[cfg(feature = "server")]
            ControllerCommand::Run(run) => run.run(format),
            #[cfg(feature = "server")]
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
