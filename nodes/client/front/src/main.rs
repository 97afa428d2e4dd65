//! The program of the client.

use std::process::ExitCode;

fn run() -> ExitCode {
    tidegate_commands::run(&tidegate_front::ClientEdition)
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
