//! Runs the parts of Slurm's commands that need the launcher of the calling batch script, which is in the node's program.

use anyhow::Context as _;
#[cfg(unix)]
use std::os::unix::process::CommandExt;
use std::process::Command;
use tidegate_console::error::CliError;
use tidegate_os::env_vars::TIDEGATE_RANKS_LAUNCHER;

const FAILURE: &str = "cannot start the program of the node";

/// Runs `part`, and ends this process as it has ended.
pub(crate) fn replace_with_part(part: &str, args: &[String]) -> Result<(), CliError> {
    #[cfg(unix)]
    return Err(build_command(part, args)?.exec()).context(FAILURE)?;
    #[cfg(windows)]
    tidegate_console::exec::exit_with((!run_part(part, args)?).into())
}

/// Runs `part`, and returns whether it has succeeded.
pub(crate) fn run_part(part: &str, args: &[String]) -> Result<bool, CliError> {
    Ok(build_command(part, args)?.status().context(FAILURE)?.success())
}

fn build_command(part: &str, args: &[String]) -> Result<Command, CliError> {
    // A script may find the client first in its `PATH`. A command that has entered the job lacks the variable.
    let launcher = match std::env::var_os(TIDEGATE_RANKS_LAUNCHER) {
        Some(launcher) => launcher.into(),
        None => std::env::current_exe().context(FAILURE)?,
    };
    let mut command = Command::new(launcher);
    // Under the name of one of Slurm's commands, the program would act as that command again.
    #[cfg(unix)]
    command.arg0("tidegate");
    command.args(["ranks", "slurm", "--", part]).args(args);
    Ok(command)
}
