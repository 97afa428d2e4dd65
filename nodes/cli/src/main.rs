//! `tidegate`: the full program, for servers, agents and user commands.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // SAFETY: no thread has been started yet.
    match unsafe { tidegate_front::hand_over::accept() } {
        Ok(()) => tidegate::run(),
        Err(failure) => tidegate_commands::report_failure(&failure, None),
    }
}
