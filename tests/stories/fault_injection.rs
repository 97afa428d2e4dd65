//! Tests of the fault injection itself, with other programs: if a cut had no effect or a verdict found no bug, all
//! other tests would pass without testing anything.

mod client_model;
mod clock;
mod disk;
mod fake_servers;
mod hosts;
mod machines;
mod network;
mod pause;

use std::{
    env,
    process::{Command, Stdio},
};

use anyhow::Result;

/// A command that runs one ignored test of this program in a new process.
pub(crate) fn ignored_test(test: &str) -> Result<Command> {
    let mut command = Command::new(env::current_exe()?);
    command.args(["--exact", test, "--include-ignored", "--nocapture", "--quiet"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    Ok(command)
}
