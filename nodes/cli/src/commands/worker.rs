//! `tidegate worker` makes this machine a member of a cluster, and runs its agents.

mod join;
mod node_options;
mod status;

use crate::server_errors::from_member;
use crate::tracing_setup::log_to_stderr;
use clap::{Args, Subcommand};
use join::WorkerJoinArgs;
use std::path::PathBuf;
use tidegate_console::error::CliError;
use tidegate_console::output::{self, OutputFormat, note};
use tidegate_machine::{self as machine, MachineFolder, SystemdUnit};
use tidegate_os::env_vars;
use tidegate_worker::WorkerConfig;

#[derive(Debug, Subcommand)]
pub(crate) enum WorkerCommand {
    /// Join a cluster with a token from `tidegate token create`
    Join(WorkerJoinArgs),
    /// Run the agents of this machine's nodes
    Run(WorkerRunArgs),
    /// Show which cluster this machine belongs to, and how long its certificates are valid
    Status(MachineDataArgs),
    /// Leave the cluster: stop all runs here, and delete the machine's files
    Leave(MachineDataArgs),
    /// Stop this machine's runs as for an eviction, and wait until their checkpoints are stored
    PrepareShutdown(MachineDataArgs),
    /// Print a systemd unit that runs the agents
    Unit,
    /// Create the user of the systemd units, with subordinate IDs for podman
    AddUser,
}

impl WorkerCommand {
    pub(crate) fn run(self, format: OutputFormat) -> Result<(), CliError> {
        match self {
            WorkerCommand::Join(join) => join.run(format),
            WorkerCommand::Run(worker) => worker.run(),
            WorkerCommand::Status(data) => status::run(format, &data.open_folder()?),
            WorkerCommand::Leave(data) => leave(&data.open_folder()?),
            WorkerCommand::PrepareShutdown(data) => prepare_shutdown(&data.open_folder()?),
            WorkerCommand::Unit => output::print_line(SystemdUnit::WORKER.text()?.trim_end()),
            WorkerCommand::AddUser => Ok(machine::add_service_user().map(drop)?),
        }
    }
}

/// The option for the machine's data folder.
#[derive(Debug, Args)]
pub(crate) struct MachineDataArgs {
    /// Data directory of this machine [default: /var/lib/tidegate-worker for root, otherwise `tidegate-worker` in
    /// $XDG_DATA_HOME]
    #[arg(long, value_name = "DIR", env = env_vars::TIDEGATE_WORKER_DATA, hide_env_values = true)]
    data: Option<PathBuf>,
}

impl MachineDataArgs {
    fn open_folder(&self) -> Result<MachineFolder, CliError> {
        let folder = MachineFolder::choose(self.data.as_deref())?;
        folder.continue_as_owner()?;
        Ok(folder)
    }
}

#[derive(Debug, Args)]
pub(crate) struct WorkerRunArgs {
    /// Run a single agent with this configuration file, in TOML
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    data: MachineDataArgs,
}

impl WorkerRunArgs {
    fn run(&self) -> Result<(), CliError> {
        log_to_stderr();
        let Some(config) = &self.config else {
            return machine::run(self.data.open_folder()?).map_err(from_member);
        };
        let config = WorkerConfig::load(config).map_err(anyhow::Error::from)?;
        let reason = tidegate_worker::run(config).map_err(anyhow::Error::from)?;
        tracing::info!(?reason, "the agent ends");
        Ok(())
    }
}

fn prepare_shutdown(folder: &MachineFolder) -> Result<(), CliError> {
    tidegate_worker::prepare_shutdown(folder.path()).map_err(anyhow::Error::from)?;
    note("the runs of this machine have stopped; it takes runs again in a minute unless it shuts down");
    Ok(())
}

fn leave(folder: &MachineFolder) -> Result<(), CliError> {
    let member = machine::leave(folder, note).map_err(from_member)?;
    note(format_args!("this machine has left cluster {}", member.cluster));
    Ok(())
}
