//! `tidegate`: the program for servers, agents and user commands.
//!
//! This binary only installs the allocator and calls `tidegate::run`. Argument parsing and all commands are in the
//! library of the same package.

use mimalloc::MiMalloc;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    tidegate::run()
}
