//! `tidegate`: the program for servers, agents and user commands.
//!
//! This binary only prepares the process and calls `tidegate::run`. Argument parsing and all commands are in the
//! library of the same package.

use std::process::ExitCode;

#[cfg(feature = "server")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(unix)]
fn main() -> ExitCode {
    tidegate::run()
}

/// The main thread of Windows has a stack of 1 MiB, so the commands run on a thread with as much as Linux gives.
#[cfg(windows)]
fn main() -> ExitCode {
    let thread = std::thread::Builder::new().stack_size(8 << 20).spawn(tidegate::run);
    thread.expect("cannot start a thread").join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
