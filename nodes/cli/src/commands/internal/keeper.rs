//! `tidegate keeper` runs the process that owns the runs of a node. The node's agent starts it.

use crate::tracing_setup::log_to_stderr;
use clap::Args;
use std::path::PathBuf;
use std::time::Duration;
use tidegate_console::error::CliError;
use tidegate_keeper::KeeperConfig;

#[derive(Debug, Args)]
pub(crate) struct KeeperArgs {
    /// Folder of the node
    #[arg(long)]
    folder: PathBuf,
    /// Name of the node
    #[arg(long)]
    node: String,
    /// Milliseconds after which the keeper exits if it has neither runs nor an agent
    #[arg(long)]
    linger_ms: Option<u64>,
    /// Do not use cgroups
    #[arg(long)]
    no_cgroups: bool,
}

impl KeeperArgs {
    pub(crate) fn run(self) -> Result<(), CliError> {
        log_to_stderr();
        let mut config = KeeperConfig::new(self.folder, self.node);
        if let Some(linger) = self.linger_ms {
            config.linger = Duration::from_millis(linger);
        }
        config.cgroups = !self.no_cgroups;
        tidegate_keeper::run(config).map_err(|error| anyhow::Error::from(error).into())
    }
}
