//! The commands of the program `tidegate`. Other programs use `tidegate-client` or `tidegate-server`.
//!
//! Cargo compiles a library while the crates below it are still being optimised, whereas a binary waits for all of them.

mod args;

mod array_index;
mod checkpoint;
mod cluster;
mod commands;

mod copy;
mod csv;
mod duration;
mod error;
mod exec;
mod failures;
mod file_argument;
mod follow;
mod global_options;
mod help;
mod interrupt;
mod invalid_argument;
mod join_token;
mod local_time;
mod log;
mod other_servers;
mod output;
mod printable;
mod private_file;
mod prompt;
mod reader_watch;
mod server;
mod shell_record;
mod table;
mod tracing_setup;
mod upload;
mod use_text;
mod wait_reason;

use std::process::ExitCode;

/// Executes the command that the arguments of the process name.
pub fn run() -> ExitCode {
    if let Some(commit) = option_env!("BUILD_COMMIT") {
        tidegate_controller::set_commit(commit);
    }
    tidegate_worker::set_version(env!("BUILD_VERSION"));
    tidegate_gateway::set_portal(tidegate_portal::file);
    let cli = args::read();
    let workspace = cli.iter().flatten().find_map(|cli| cli.global.workspace.clone());
    match cli.and_then(|cli| cli.map_or(Ok(()), args::Cli::run)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            failure.print_in(workspace.as_deref());
            error::report::write(&failure);
            ExitCode::from(failure.code())
        }
    }
}
