//! `tidegate`: the program for servers, agents and user commands.
//!
//! This binary only prepares the process and runs the full program or the client.

use std::process::ExitCode;
#[cfg(feature = "server")]
use tidegate::run;

#[cfg(feature = "server")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(not(feature = "server"))]
fn run() -> ExitCode {
    tidegate_commands::run(&tidegate_commands::edition::ClientEdition { version: env!("BUILD_VERSION") })
}

#[cfg(unix)]
fn main() -> ExitCode {
    run()
}

/// The main thread of Windows has a stack of 1 MiB, so the commands run on a thread with as much as Linux gives.
#[cfg(windows)]
fn main() -> ExitCode {
    let thread = std::thread::Builder::new().stack_size(8 << 20).spawn(run);
    thread.expect("cannot start a thread").join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
