//! The subcommands of `tidegate controller` that set up or run a controller on this machine.

mod init;
mod install;
mod join;
mod run;
mod service;

use clap::Subcommand;
use tidegate_console::error::CliError;
use tidegate_console::output::OutputFormat;

#[derive(Debug, Subcommand)]
#[command(next_display_order = 0)]
pub(crate) enum LocalControllerCommand {
    /// Make this machine the first controller of a new cluster, run by systemd
    Install(install::ControllerInstallArgs),
    /// Create the join bundles of a new cluster
    Init(init::ControllerInitArgs),
    /// Run a controller in the foreground
    Run(run::ControllerRunArgs),
    /// Join a cluster with a token from `tidegate token create`
    Join(join::ControllerJoinArgs),
}

impl LocalControllerCommand {
    pub(crate) fn run(self, format: OutputFormat) -> Result<(), CliError> {
        match self {
            Self::Install(install) => install.run(format),
            Self::Init(init) => init.run(format),
            Self::Run(run) => run.run(format),
            Self::Join(join) => join.run(format),
        }
    }
}
