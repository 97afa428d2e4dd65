//! `tidegate man` writes the man pages.

mod after_help;
mod page;

use anyhow::Context as _;
use clap::{Args, Command};
use std::fs;
use std::path::{Path, PathBuf};
use tidegate_console::error::CliError;
use tidegate_console::output::OutputFormat;

#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// Directory for the pages, one for each command; it is created if it does not exist
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

impl ManArgs {
    pub(crate) fn run(&self, format: OutputFormat, program: &Command) -> Result<(), CliError> {
        format.require_text("a man page has only one form; leave this option out")?;
        fs::create_dir_all(&self.folder)
            .with_context(|| format!("cannot create {}", self.folder.display()))?;
        write(program, &self.folder)?;
        Ok(())
    }
}

/// Writes the man pages of `command` and, recursively, of all its subcommands that the help lists.
fn write(command: &Command, folder: &Path) -> anyhow::Result<()> {
    let path = folder.join(format!("{}.1", page::name(command)));
    fs::write(&path, page::render_page(command)?)
        .with_context(|| format!("cannot write {}", path.display()))?;
    crate::help::listed_commands(command).try_for_each(|below| write(below, folder))
}
