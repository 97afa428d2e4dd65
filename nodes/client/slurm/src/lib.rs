//! What the program does under the names of Slurm's commands other than `sbatch`.
//!
//! All of them describe a run by one record, [`record::SlurmJob`], and translate names through [`policy`]. A field that
//! only Slurm knows is empty, and an option that they lack is refused by name.

mod accounts;
mod columns;
mod efficiency;
mod jobs;
mod json;
mod launcher;
mod listing;
mod machines;
mod policy;
mod record;
mod reservations;
mod sacct;
mod saved_login;
mod scancel;
mod scontrol;
mod shares;
mod sinfo;
mod squeue;
mod srun;
mod times;
mod update;

use clap::error::{ContextKind, ErrorKind};
use clap::{Args, CommandFactory, FromArgMatches, Parser};
pub use jobs::{JobReference, find_job_references};
pub use machines::SlurmCluster;
pub use policy::{apply_nice, find_class, list_partition_machines};
use std::ffi::{OsStr, OsString};
use std::path::Path;
use tidegate_console::error::CliError;
use tidegate_console::global_options::{GlobalOptions, is_in_batch_script};
use tidegate_console::output::{note, print_line};
use tidegate_os::env_vars::TIDEGATE_RUN;

/// The job property that holds the script's path, as it was given to `sbatch`.
pub const SCRIPT_PROPERTY: &str = "slurm.script";
/// The property of a job whose dependency could not be met even at submission. Such a job is stored on hold and without
/// the dependency, and the value says whether its user asked for the hold: `held` or `queued`.
pub const MISSED_PROPERTY: &str = "slurm.missed_dependency";
/// The name of each emulated Slurm command, and the more capable Tidegate command that corresponds to it.
pub const TOOLS: [(&str, &str); 13] = [
    ("sshare", "share"),
    ("sprio", "explain"),
    ("sacctmgr", "quota"),
    ("sreport", "usage"),
    ("seff", "show"),
    ("sstat", "top"),
    ("squeue", "list"),
    ("sacct", "list"),
    ("scancel", "cancel"),
    ("sinfo", "pool list"),
    ("scontrol", "run"),
    ("srun", "submit"),
    ("salloc", "submit"),
];

#[derive(Debug, Args)]
pub struct SlurmToolArgs {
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
    /// List the fair shares of Tidegate teams and users
    Sshare(shares::SshareArgs),
    /// List the priorities of queued Tidegate runs
    Sprio(shares::SprioArgs),
    /// List Tidegate teams, users and classes, with their limits
    Sacctmgr(accounts::SacctmgrArgs),
    /// Report the usage of Tidegate teams and users
    Sreport(shares::SreportArgs),
    /// Show how well a Tidegate run has used its CPUs and memory
    Seff(efficiency::SeffArgs),
    /// Show what running Tidegate runs use
    Sstat(efficiency::SstatArgs),
}

fn is_version_option(word: &OsStr) -> bool {
    word == "--version" || word == "-V"
}

impl SlurmToolArgs {
    /// Rewrites the process's arguments to `tidegate as-slurm -- TOOL ...` if the program was started through a link
    /// with the name of a Slurm tool. Otherwise returns them unchanged.
    pub fn prepare_args(args: impl Iterator<Item = OsString>) -> impl Iterator<Item = OsString> {
        let mut args: Vec<OsString> = args.collect();
        let is_called = |name: &str| args.first().is_some_and(|program| Path::new(program).ends_with(name));

        // All tools have the same version. Any other call of `sbatch` is a submission.
        let asks_sbatch_version = is_called("sbatch") && args.len() == 2 && is_version_option(&args[1]);
        let tool = TOOLS.into_iter().map(|(name, _)| name).find(|name| is_called(name));
        if let Some(name) = tool.or(asks_sbatch_version.then_some("sbatch")) {
            args.splice(..1, ["tidegate", "as-slurm", "--", name].map(OsString::from));
        }
        args.into_iter()
    }

    pub fn run(&self, global: &GlobalOptions) -> Result<(), CliError> {
        let (name, args) = (self.words[0].as_str(), &self.words[1..]);
        match name {
            // Tools choose their options by this version.
            _ if args.len() == 1 && is_version_option(args[0].as_ref()) => print_line("slurm 22.05.8"),
            // Inside a batch script, delegate to the job's own `srun`. The script may have put this symlink first in
            // its `PATH`.
            "srun" if is_in_batch_script() => launcher::replace_with_part("srun", args),
            "srun" | "salloc" => srun::run(name, args, global),
            _ => match self.run_tool(global) {
                // Batch scripts often end with a report command, and must not fail because Tidegate lacks that report.
                Err(error) if ["seff", "sstat"].contains(&name) && is_in_batch_script() => {
                    note(format_args!("{name}: there is no report here: {error}"));
                    Ok(())
                }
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
        let explain = |error: clap::Error| {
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
        };
        let matches = SlurmTool::command().try_get_matches_from(&self.words).map_err(explain)?;
        let connect = || SlurmCluster::connect(global);
        if let Some((_, options)) = matches.subcommand()
            && let Ok(Some(cluster)) = options.try_get_one::<String>("clusters")
            && !connect()?.has_name(cluster)
        {
            return Err(CliError::Usage(format!(
                "{name}: there is no cluster {cluster}; choose one with TIDEGATE_CONTEXT"
            )));
        }
        match SlurmTool::from_arg_matches(&matches).map_err(explain)? {
            SlurmTool::Sshare(sshare) => sshare.run(&connect()?),
            SlurmTool::Sprio(sprio) => sprio.run(&connect()?),
            SlurmTool::Sacctmgr(sacctmgr) => sacctmgr.run(&connect()?),
            SlurmTool::Sreport(sreport) => sreport.run(&connect()?),
            SlurmTool::Seff(seff) => seff.run(&connect()?),
            SlurmTool::Sstat(sstat) => sstat.run(&connect()?),
            SlurmTool::Squeue(squeue) => squeue.run(&connect()?),
            SlurmTool::Sacct(sacct) => sacct.run(&connect()?),
            SlurmTool::Scancel(scancel) => scancel.run(&connect()?),
            SlurmTool::Sinfo(sinfo) => sinfo.run(&connect()?),
            SlurmTool::Scontrol(scontrol) => scontrol.run(global),
        }
    }
}

/// Expands lists of hosts or of job IDs, such as `gpu[1-2]` and `7_[3-4]`.
fn expand_lists(lists: &[String]) -> Result<Vec<String>, CliError> {
    tidegate_spec::expand_host_list(&lists.join(",")).map_err(|error| CliError::Usage(error.to_string()))
}
