//! Handles Ctrl-C while a command follows a run: the command exits, and the run continues.

use crate::error::CliError;
use crate::output::note;

/// Installs a Ctrl-C handler that prints `farewell` and exits the process.
pub fn detach_with(farewell: String) -> Result<(), CliError> {
    let end = move || {
        note(format_args!("\n{farewell}"));
        std::process::exit(i32::from(CliError::Interrupted.code()));
    };
    ctrlc::set_handler(end)
        .map_err(|error| anyhow::Error::from(error).context("cannot listen for Ctrl-C").into())
}
