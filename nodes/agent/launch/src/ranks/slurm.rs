//! Runs a batch script as Slurm does: once, on the first instance, with `srun` for starting tasks on all of them.
//!
//! `srun` listens at a port, and requests a supervisor for each task from the launchers. The supervisor connects with
//! the run's key, receives its task, and relays the task's input, output and signals. For an MPI program, `mpirun`
//! starts the supervisors.

mod allocation;
mod environment;
mod failed_steps;
mod files;
mod last_line;
mod multi_prog;
mod node_names;
mod script;
mod session;
mod signals;
mod slots;
mod srun;
mod step;
mod submitter;
mod task;
mod time_limit;

use std::{collections::BTreeMap, io, time::Duration};

use serde::{Deserialize, Serialize};
use tidegate_spec::{SlurmOptionError, SlurmSettings};

use super::RankEnd;
pub(super) use allocation::{FOLDER, SlurmAllocation};
pub(super) use failed_steps::report_failed_steps;
pub(super) use script::start_script;
pub(super) use time_limit::LimitAlarm;

/// The time to wait for more output after a process has ended. Processes that it left behind may hold its output open.
const REST: Duration = Duration::from_secs(2);

/// The agent's description of a batch script.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlurmPlan {
    pub settings: SlurmSettings,
    /// The `SLURM_*` variables that identify the job and its array element.
    pub variables: BTreeMap<String, String>,
    /// The run's share of each instance's CPUs.
    pub cpus: u32,
    pub gpus: u32,
    /// The time limit at the start, or 0 for none.
    #[serde(default)]
    pub time_limit_ms: u64,
    /// The memory that each instance has reserved, or 0 for none.
    #[serde(default)]
    pub memory_mib: u64,
}

#[derive(Debug, thiserror::Error)]
enum SlurmError {
    #[error(transparent)]
    System(#[from] io::Error),
    #[error(transparent)]
    Option(#[from] SlurmOptionError),
    #[error("--{0} has no counterpart in Tidegate; remove it")]
    Unsupported(&'static str),
    #[error("Requested operation is presently disabled: the job has --no-requeue")]
    NoRequeue,
    #[error("the file of --multi-prog has no line for task {0}; add one such as `{0} ./program`")]
    NoProgram(usize),
    #[error(
        "the script uses the home directory, which is {own} here and not {home}, because the job has another Unix user or \
         works in a copy; write whole paths, or begin the script with `export HOME=DIRECTORY`"
    )]
    OtherHome { home: String, own: String },
    #[error("--distribution=cyclic is not possible for an MPI program; remove it")]
    CyclicMpi,
    #[error("no command is given")]
    NoCommand,
    #[error("a run can requeue only itself, with `scontrol requeue {0}`")]
    OtherJob(String),
    #[error("{0} is no node of this run; SLURM_JOB_NODELIST names them")]
    UnknownNode(String),
    #[error(
        "the step needs more nodes, CPUs or GPUs than the run has; ask for them with `#SBATCH`, or share CPUs with --overcommit"
    )]
    TooLarge,
    #[error("--gpu-bind names more GPUs than the {0} that the step has on a node")]
    GpuBinding(u32),
    #[error("cannot use {path}: {error}")]
    Path { path: String, error: io::Error },
    #[error("not all tasks have reached {0}; let the nodes connect to each other at any TCP port")]
    Unreached(String),
}

/// Acts as one of the processes of a batch script: `srun`, `task`, `requeue`, `signal`, the `ssh` of `mpirun`, or
/// `hold`, `attach` and `join` for an `srun` outside the job. Blocks, and writes errors
/// to the run's log. The caller must exit as the result says.
pub fn run_slurm_part(part: &str, args: &[String]) -> RankEnd {
    let run = || -> Result<RankEnd, SlurmError> {
        let job = if part == "attach" { session::wait_for_allocation()? } else { SlurmAllocation::read()? };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let ended = match (part, args) {
            ("task", [srun, rank]) => runtime.block_on(task::run(&job, srun, rank)),
            ("srun", _) => runtime.block_on(srun::run(&job, step::JobStep::read(&job, args)?)),
            ("hold", []) => runtime.block_on(session::hold(&job)),
            ("attach", _) => runtime.block_on(session::attach(&job, args)),
            ("join", _) => runtime.block_on(session::join(&job, args)),
            ("signal", [number, target]) => signals::send(&job, number, target),
            ("requeue", _) => time_limit::requeue(&job, args),
            ("ssh", [host, line @ ..]) => {
                runtime.block_on(srun::run(&job, step::JobStep::for_daemon(&job, host, line)?))
            }
            _ => Err(SlurmError::NoCommand),
        };
        // Do not wait for the runtime's threads, because one may still be blocked reading input.
        runtime.shutdown_background();
        ended
    };
    run().unwrap_or_else(|error| {
        eprintln!("{}: error: {error}", if part == "srun" { part } else { "tidegate" });
        RankEnd::Code(1)
    })
}
