//! `tidegate find-credentials`: lets the Python library leave out the same files as `submit` when it packs files itself.

use crate::error::CliError;
use crate::upload::note_credentials;
use anyhow::Context;
use clap::Args;
use std::io;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct FindCredentialsArgs {
    /// The directory of the files that standard input lists, as JSON
    directory: PathBuf,
}

impl FindCredentialsArgs {
    pub(crate) fn run(self) -> Result<(), CliError> {
        let listed = io::read_to_string(io::stdin()).context("cannot read standard input")?;
        let files: Vec<String> =
            serde_json::from_str(&listed).context("standard input is not a list of files")?;
        let files: Vec<&str> = files.iter().map(String::as_str).collect();
        let found = tidegate_store::find_credentials(&self.directory, &files).map_err(anyhow::Error::from)?;
        let found: Vec<&str> = found.iter().map(String::as_str).collect();
        note_credentials(&found);
        Ok(serde_json::to_writer(io::stdout(), &found).context("cannot write to standard output")?)
    }
}
