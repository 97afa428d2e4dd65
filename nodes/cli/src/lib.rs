//! The commands of the program `tidegate` that run a server, an agent, a keeper, the planner or the simulator in this
//! process. All others are in `tidegate-commands`. Other programs use `tidegate-client` or `tidegate-server`.
//!
//! The commands are in a library because Cargo compiles a library while the crates below it are still being optimised,
//! whereas a binary waits for all of them.

#[cfg(not(target_os = "linux"))]
compile_error!("the server needs Linux; build the client with `cargo build -p tidegate-front`");

mod cluster;
mod commands;
mod full_edition;
mod join_token;
mod server;
mod server_errors;
mod tracing_setup;

use std::process::ExitCode;

/// Parses the arguments of the process, executes the command, prints any error, and returns the exit code.
pub fn run() -> ExitCode {
    if let Some(commit) = tidegate_front::COMMIT {
        tidegate_controller::set_commit(commit);
    }
    tidegate_worker::set_version(tidegate_front::VERSION);
    tidegate_gateway::set_portal(tidegate_portal::file);
    tidegate_commands::run(&full_edition::FullEdition)
}
