//! `tidegate find-credentials` lets the Python library exclude the same files as `submit` does when the library packs
//! files itself.

use anyhow::Context;
use clap::Args;
use std::io;
use std::path::PathBuf;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::upload::note_credentials;

#[derive(Debug, Args)]
pub(crate) struct FindCredentialsArgs {
    /// Directory of the files that are listed, as JSON, on standard input
    directory: PathBuf,
    /// List the files that the ignore rules exclude, instead of those with credentials
    #[arg(long)]
    ignored: bool,
}

impl FindCredentialsArgs {
    pub(crate) fn run(self) -> Result<(), CliError> {
        let listed = io::read_to_string(io::stdin()).context("cannot read standard input")?;
        let files: Vec<String> =
            serde_json::from_str(&listed).context("standard input is not a list of files")?;
        let files: Vec<&str> = files.iter().map(String::as_str).collect();
        let found: Vec<String> = if self.ignored {
            let (found, warnings) =
                tidegate_store::find_ignored(&self.directory, &files).map_err(anyhow::Error::from)?;
            warnings.iter().for_each(note);
            found.into_iter().map(str::to_owned).collect()
        } else {
            let found =
                tidegate_store::find_credentials(&self.directory, &files).map_err(anyhow::Error::from)?;
            note_credentials(&found.iter().map(String::as_str).collect::<Vec<_>>());
            found.into_iter().collect()
        };
        Ok(serde_json::to_writer(io::stdout(), &found).context("cannot write to standard output")?)
    }
}
