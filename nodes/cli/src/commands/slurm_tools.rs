//! What the program does under the names `squeue`, `sacct`, `sinfo`, `scancel`, `scontrol`, `srun` and `salloc`.
//!
//! All of them describe a run by one record, [`record::SlurmJob`]. An option or a field that they lack is refused by name.

mod columns;
mod jobs;
mod json;
mod machines;
mod record;
mod sacct;
mod scancel;
mod scontrol;
mod sinfo;
mod squeue;
mod srun;
mod times;

use crate::error::CliError;
use crate::global_options::{GlobalOptions, is_in_batch_script};
use crate::output::{note, print_line};
use clap::error::{ContextKind, ErrorKind};
use clap::{Args, Parser};
pub(crate) use jobs::{JobReference, find_job_references};
use machines::SlurmCluster;
use std::ffi::OsString;
use std::path::Path;
use tidegate_launch::ranks::run_slurm_part;
use tidegate_os::env_vars::{TIDEGATE_RUN, TIDEGATE_SLURM_DEFAULTS};

/// The job property that holds the script's path, as it was given to `sbatch`.
pub(crate) const SCRIPT_PROPERTY: &str = "slurm.script";
/// The name of each emulated Slurm command, and the more capable Tidegate command that corresponds to it.
const TOOLS: [(&str, &str); 7] = [
    ("squeue", "list"),
    ("sacct", "list"),
    ("scancel", "cancel"),
    ("sinfo", "pool list"),
    ("scontrol", "run"),
    ("srun", "submit"),
    ("salloc", "submit"),
];

#[derive(Debug, Args)]
pub(crate) struct SlurmToolArgs {
    /// The name of Slurm's command, and its arguments
    #[arg(required = true)]
    words: Vec<String>,
}

#[derive(Debug, Parser)]
#[command(multicall = true, infer_long_args = true, args_override_self = true)]
enum SlurmTool {
    /// List the Tidegate runs that have not ended
    Squeue(squeue::SqueueArgs),
    /// List Tidegate runs
    Sacct(sacct::SacctArgs),
    /// Cancel or signal Tidegate runs
    Scancel(scancel::ScancelArgs),
    /// List Tidegate pools and machines
    Sinfo(sinfo::SinfoArgs),
    /// Show and change Tidegate runs
    Scontrol(scontrol::ScontrolArgs),
}

impl SlurmToolArgs {
    /// Rewrites the process's arguments to `tidegate as-slurm -- TOOL ...` if the program was started through a link
    /// with the name of a Slurm tool. Otherwise returns them unchanged.
    pub(crate) fn prepare_args(args: impl Iterator<Item = OsString>) -> impl Iterator<Item = OsString> {
        let mut args: Vec<OsString> = args.collect();
        let is_called = |name: &str| args.first().is_some_and(|program| Path::new(program).ends_with(name));
        if let Some((name, _)) = TOOLS.into_iter().find(|(name, _)| is_called(name)) {
            args.splice(..1, ["tidegate", "as-slurm", "--", name].map(OsString::from));
        }
        args.into_iter()
    }

    pub(crate) fn run(&self, global: &GlobalOptions) -> Result<(), CliError> {
        let (name, args) = (self.words[0].as_str(), &self.words[1..]);
        match name {
            _ if args == ["--version"] || args == ["-V"] => {
                print_line(concat!("tidegate ", env!("BUILD_VERSION")))
            }
            // Inside a batch script, delegate to the job's own `srun`. The script may have put this symlink first in
            // its `PATH`.
            "srun" if is_in_batch_script() => run_slurm_part("srun", args).repeat(),
            "srun" | "salloc" => srun::run(name, args, global),
            _ => match self.run_tool(global) {
                // Batch scripts often end with a report command, and must not fail because Tidegate lacks that report.
                Err(CliError::Usage(text)) if self.is_report() && is_in_batch_script() => {
                    let run = std::env::var(TIDEGATE_RUN).unwrap_or_default();
                    note(format_args!("{text}\n{name}: there is no report here; see `tidegate show {run}`"));
                    Ok(())
                }
                result => result,
            },
        }
    }

    fn is_report(&self) -> bool {
        self.words[0] == "sacct"
            || self.words[0] == "scontrol" && self.words.iter().any(|word| word == "show")
    }

    fn run_tool(&self, global: &GlobalOptions) -> Result<(), CliError> {
        let name = self.words[0].as_str();
        let tool = SlurmTool::try_parse_from(&self.words).map_err(|error| {
            let own = TOOLS.iter().find(|(known, _)| *known == name);
            match (error.kind(), error.get(ContextKind::InvalidArg), own) {
                (ErrorKind::UnknownArgument, Some(arg), Some((_, own))) => CliError::Usage(format!(
                    "{name}: `{arg}` has no counterpart in Tidegate; see `tidegate {own} --help`"
                )),
                _ if error.use_stderr() => CliError::Usage(format!(
                    "{name}: {}",
                    error.to_string().trim_start_matches("error: ").trim_end()
                )),
                _ => error.exit(),
            }
        })?;
        let connect = || SlurmCluster::connect(global);
        match tool {
            SlurmTool::Squeue(squeue) => squeue.run(&connect()?),
            SlurmTool::Sacct(sacct) => sacct.run(&connect()?),
            SlurmTool::Scancel(scancel) => scancel.run(&connect()?),
            SlurmTool::Sinfo(sinfo) => sinfo.run(&connect()?),
            SlurmTool::Scontrol(scontrol) => scontrol.run(global),
        }
    }
}

/// Returns whether the user has chosen Slurm's defaults where those of Tidegate differ.
pub(crate) fn wants_slurm_defaults() -> bool {
    std::env::var_os(TIDEGATE_SLURM_DEFAULTS).is_some_and(|value| value == "1")
}

/// Expands lists of hosts or of job IDs, such as `gpu[1-2]` and `7_[3-4]`.
fn expand_lists(lists: &[String]) -> Result<Vec<String>, CliError> {
    tidegate_spec::expand_host_list(&lists.join(",")).map_err(|error| CliError::Usage(error.to_string()))
}
