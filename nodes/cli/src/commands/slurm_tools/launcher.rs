//! Runs the parts of Slurm's commands that need the launcher of the calling batch script.

pub(super) use implementation::{replace_with_part, run_part};

#[cfg(feature = "server")]
mod implementation {
    use crate::error::CliError;
    use tidegate_launch::ranks::{RankEnd, run_slurm_part};

    /// Runs `part`, and ends this process as it has ended.
    pub(crate) fn replace_with_part(part: &str, args: &[String]) -> Result<(), CliError> {
        run_slurm_part(part, args).repeat()
    }

    /// Runs `part`, and returns whether it has succeeded.
    pub(crate) fn run_part(part: &str, args: &[String]) -> Result<bool, CliError> {
        Ok(run_slurm_part(part, args) == RankEnd::Code(0))
    }
}

/// A script from a login node may find the client first in its `PATH`. The client then calls the node's program.
#[cfg(not(feature = "server"))]
mod implementation {
    use crate::error::CliError;
    use anyhow::Context as _;
    use std::process::Command;
    use tidegate_os::env_vars::TIDEGATE_RANKS_LAUNCHER;

    const FAILURE: &str = "cannot start the program of the node";

    pub(crate) fn replace_with_part(part: &str, args: &[String]) -> Result<(), CliError> {
        #[cfg(unix)]
        return Err(std::os::unix::process::CommandExt::exec(&mut build_command(part, args)?))
            .context(FAILURE)?;
        #[cfg(windows)]
        crate::commands::run::exec::exit_with((!run_part(part, args)?).into())
    }

    pub(crate) fn run_part(part: &str, args: &[String]) -> Result<bool, CliError> {
        Ok(build_command(part, args)?.status().context(FAILURE)?.success())
    }

    fn build_command(part: &str, args: &[String]) -> Result<Command, CliError> {
        let launcher =
            std::env::var_os(TIDEGATE_RANKS_LAUNCHER).ok_or_else(|| crate::server_only::to_error("ranks"))?;
        let mut command = Command::new(launcher);
        command.args(["ranks", "slurm", "--", part]).args(args);
        Ok(command)
    }
}
