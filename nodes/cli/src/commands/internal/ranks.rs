//! `tidegate ranks` starts the processes of a distributed run. Nodes and `mpirun` call it.

use clap::Subcommand;
use std::path::PathBuf;
use tidegate_console::error::CliError;
use tidegate_launch::ranks::{run_ranks, run_slurm_part, stand_in_for_rank, start_daemon};

#[derive(Debug, Subcommand)]
pub(crate) enum RanksCommand {
    /// Run the ranks of one instance
    Run {
        /// File that specifies what to run; it is deleted
        plan: PathBuf,
    },
    /// Act as one of the processes of a batch script
    Slurm {
        /// `srun`, `task`, `requeue` or `ssh`
        part: String,
        /// The arguments of that part
        words: Vec<String>,
    },
    /// Stand in for a rank that mpirun starts
    Rank,
    /// Start a daemon of mpirun on another instance, in place of ssh
    Daemon {
        /// The instance, as in the host file of mpirun
        host: String,
        /// The command line for a shell
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
}

impl RanksCommand {
    /// Runs the subcommand, and then exits with the same exit code or signal as the run's own process.
    pub(crate) fn run(self) -> Result<(), CliError> {
        let ended = match self {
            RanksCommand::Run { plan } => run_ranks(&plan),
            RanksCommand::Slurm { part, words: args } => Ok(run_slurm_part(&part, &args)),
            RanksCommand::Rank => stand_in_for_rank(),
            RanksCommand::Daemon { host, command } => start_daemon(host, &command),
        };
        ended.map_err(anyhow::Error::from)?.repeat()
    }
}
