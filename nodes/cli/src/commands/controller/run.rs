//! `tidegate controller run` runs a controller in the foreground.

use crate::server::run_controller;
use crate::server_errors::from_server;
use crate::tracing_setup::log_to_stderr;
use anyhow::Context as _;
use clap::Args;
use std::path::{Path, PathBuf};
use tidegate_console::error::CliError;
use tidegate_console::output::OutputFormat;
use tidegate_controller::membership;
use tidegate_os::program;
use tidegate_server::{ControllerFile, MemberOptions};

#[derive(Debug, Args)]
pub(crate) struct ControllerRunArgs {
    /// Configuration file of the controller
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Join bundle, or its directory, for the first start with an empty data directory
    #[arg(long, value_name = "BUNDLE")]
    join: Option<PathBuf>,
    /// Record all scheduler inputs in this file, for `tidegate sim replay --record`
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
    /// Stop when standard input is closed
    #[arg(long, hide = true)]
    supervised: bool,
}

impl ControllerRunArgs {
    pub(crate) fn run(self, format: OutputFormat) -> Result<(), CliError> {
        log_to_stderr();
        let file = ControllerFile::load(&self.config).map_err(from_server)?;
        let program =
            program::current_program().context("cannot find the `tidegate` program to start agents")?;
        let join = match self.join {
            Some(folder) if folder.is_dir() => bundle_in(&folder, &file.data)?,
            bundle => bundle,
        };
        let options = MemberOptions { file, config_file: self.config, join, record: self.record, program };
        actix_rt::System::new().block_on(run_controller(options, self.supervised, format))
    }
}

/// Returns the join bundle in `folder` with which to initialise the data directory `data`: the first founder's bundle
/// (`c1.join`) if present, otherwise the only bundle. Returns `None` if `data` already belongs to a controller or there
/// is no bundle.
fn bundle_in(folder: &Path, data: &Path) -> anyhow::Result<Option<PathBuf>> {
    if membership(data)?.is_some() {
        return Ok(None);
    }
    let read =
        || folder.read_dir()?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<PathBuf>>>();
    let mut bundles = read().with_context(|| format!("cannot read {}", folder.display()))?;
    bundles.retain(|path| path.extension().is_some_and(|ending| ending == "join"));
    if let Some(first) = bundles.iter().find(|path| path.ends_with("c1.join")) {
        return Ok(Some(first.clone()));
    }
    anyhow::ensure!(
        bundles.len() < 2,
        "{} has several join bundles; keep only this controller's",
        folder.display()
    );
    Ok(bundles.pop())
}
