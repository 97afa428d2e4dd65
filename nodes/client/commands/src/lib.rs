//! The commands of the program `tidegate` that only call a cluster, one module each, with the parser and the help.
//!
//! Submission is in `tidegate-submit`, and Slurm's other commands are in `tidegate-slurm`. None of these crates needs the
//! code of servers or agents, and all of them also build for macOS and Windows. The full program adds its own commands
//! through an [`Edition`](edition::Edition).

pub mod access;
mod apply;
pub mod args;
mod assets;
pub mod capacity;
mod checkpoint;
pub mod cluster;
mod completions;
mod convert;
pub mod edition;
mod find_credentials;
pub mod help;
mod man;
mod metric;
mod progress;
mod run;
mod server_only;
mod spec;
mod ssh;
pub mod tensorboard;
mod top;

use std::process::ExitCode;
use tidegate_console::error;

/// Parses the arguments of the process, executes the command, prints any error, and returns the exit code.
pub fn run(edition: &dyn edition::Edition) -> ExitCode {
    #[cfg(windows)]
    tidegate_console::exec::enable_escape_codes();
    let cli = error::json::check_variable().and_then(|()| args::read(edition));
    let workspace = cli.iter().flatten().find_map(|cli| cli.global.workspace.clone());
    match cli.and_then(|cli| cli.map_or(Ok(()), |cli| cli.run(edition))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => report_failure(&failure, workspace.as_deref()),
    }
}

/// Prints the error of a command that has named `workspace`, and returns its exit code.
pub fn report_failure(failure: &error::CliError, workspace: Option<&str>) -> ExitCode {
    failure.print_in(workspace);
    error::report::write(failure);
    ExitCode::from(failure.code())
}
