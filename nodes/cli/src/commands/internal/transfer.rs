//! `tidegate transfer` moves and mounts the data of one attempt. Nodes start it.

use clap::Args;
use std::path::PathBuf;
use tidegate_console::error::CliError;

#[derive(Debug, Args)]
pub(crate) struct TransferArgs {
    /// Directory that specifies what to transfer
    folder: PathBuf,
    /// Only detach the mounts, and delete the folder
    #[arg(long)]
    released: bool,
}

impl TransferArgs {
    pub(crate) fn run(self) -> Result<(), CliError> {
        crate::tracing_setup::log_to_stderr();
        Ok(tidegate_worker::run_transfers(&self.folder, self.released).map_err(anyhow::Error::from)?)
    }
}
