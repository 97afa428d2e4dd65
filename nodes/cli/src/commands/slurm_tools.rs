//! What the program does under the names `squeue`, `sacct`, `scancel`, `sinfo` and `srun`.
//!
//! It answers what submitit, Hydra's launcher and Snakemake ask. Any other option or field is refused by name.

mod columns;
mod jobs;

use crate::array_index::resolve_element;
use crate::commands::run::names::in_one_workspace;
use crate::error::CliError;
use crate::global_options::GlobalOptions;
use crate::output::{self, note};
use clap::error::{ContextKind, ErrorKind};
use clap::{Args, Parser};
use columns::{SACCT_FIELDS, SQUEUE_FORMAT, SlurmColumns};
use jobs::{SlurmJobFilter, SlurmJobId, SlurmListing};
use std::ffi::OsString;
use std::path::Path;
use tidegate_api::Timestamp;
use tidegate_client::Client;
use tidegate_launch::ranks::run_slurm_part;
use tidegate_os::env_vars::TIDEGATE_RANKS_FOLDER;

/// Each name, and our command that can do more.
const TOOLS: [(&str, &str); 5] = [
    ("squeue", "list"),
    ("sacct", "list"),
    ("scancel", "cancel"),
    ("sinfo", "pool list"),
    ("srun", "submit"),
];
const SCANCEL_FILTERS: [&str; 3] = ["user", "me", "name"];
/// How far back ended jobs are listed, unless they are asked for by ID or name.
const RECENT_MILLIS: u64 = 24 * 3600 * 1000;

#[derive(Debug, Args)]
pub(crate) struct SlurmToolArgs {
    /// The name of Slurm's command, and its arguments
    #[arg(required = true)]
    words: Vec<String>,
}

#[derive(Debug, Parser)]
#[command(multicall = true)]
enum SlurmTool {
    /// List the runs of Tidegate that have not ended
    Squeue(SqueueArgs),
    /// List the runs of Tidegate
    Sacct(SacctArgs),
    /// Cancel runs of Tidegate
    Scancel(ScancelArgs),
    /// List the pools of Tidegate
    Sinfo(SinfoArgs),
}

#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
struct SqueueArgs {
    #[command(flatten)]
    filter: SlurmJobFilter,
    #[arg(short, long, value_delimiter = ',')]
    name: Vec<String>,
    #[arg(short = 't', long, alias = "state", value_delimiter = ',')]
    states: Vec<String>,
    #[arg(long)]
    me: bool,
    #[arg(short = 'o', long, default_value = SQUEUE_FORMAT)]
    format: String,
    #[arg(short = 'h', long)]
    noheader: bool,
    /// Each task of an array has its own line anyway
    #[arg(short = 'r', long = "array")]
    _array: bool,
    #[arg(long = "help", action = clap::ArgAction::Help)]
    _help: Option<bool>,
}

#[derive(Debug, Args)]
struct SacctArgs {
    #[command(flatten)]
    filter: SlurmJobFilter,
    #[arg(long, value_delimiter = ',')]
    name: Vec<String>,
    #[arg(short, long, value_delimiter = ',')]
    state: Vec<String>,
    #[arg(short, long)]
    allusers: bool,
    #[arg(short = 'S', long, value_parser = parse_timestamp)]
    starttime: Option<Timestamp>,
    #[arg(short = 'E', long = "endtime", value_name = "TIME", value_parser = ["now"])]
    _endtime: Option<String>,
    #[arg(short = 'o', long, default_value = SACCT_FIELDS)]
    format: String,
    #[arg(short, long)]
    noheader: bool,
    #[arg(short = 'P', long)]
    parsable2: bool,
    /// Steps are never listed
    #[arg(short = 'X', long = "allocations")]
    _allocations: bool,
}

#[derive(Debug, Args)]
struct ScancelArgs {
    #[arg(value_delimiter = ',', required_unless_present_any = SCANCEL_FILTERS, conflicts_with_all = SCANCEL_FILTERS)]
    jobs: Vec<String>,
    #[arg(short, long)]
    user: Option<String>,
    #[arg(long)]
    me: bool,
    #[arg(short, long)]
    name: Vec<String>,
    #[command(flatten)]
    _clusters: jobs::SlurmClusters,
}

#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
struct SinfoArgs {
    #[arg(short = 'o', long = "format", value_name = "FORMAT", value_parser = ["%P"])]
    _format: Option<String>,
    #[arg(short = 'h', long)]
    noheader: bool,
}

impl SlurmToolArgs {
    /// Prepares the arguments of this process, if a link with the name of a tool has started it.
    pub(crate) fn prepare_args(args: impl Iterator<Item = OsString>) -> impl Iterator<Item = OsString> {
        let mut args: Vec<OsString> = args.collect();
        let is_called = |name: &str| args.first().is_some_and(|program| Path::new(program).ends_with(name));
        if let Some((name, _)) = TOOLS.into_iter().find(|(name, _)| is_called(name)) {
            args.splice(..1, ["tidegate", "as-slurm", "--", name].map(OsString::from));
        }
        args.into_iter()
    }

    pub(crate) fn run(&self, global: &GlobalOptions) -> Result<(), CliError> {
        let name = self.words[0].as_str();
        if name == "srun" {
            return run_srun(&self.words[1..]);
        }
        let tool = SlurmTool::try_parse_from(&self.words).map_err(|error| {
            let own = TOOLS.iter().find(|(known, _)| *known == name);
            match (error.kind(), error.get(ContextKind::InvalidArg), own) {
                (ErrorKind::UnknownArgument, Some(arg), Some((_, own))) => CliError::Usage(format!(
                    "{name}: `{arg}` has no counterpart in Tidegate; see `tidegate {own} --help`"
                )),
                _ => error.exit(),
            }
        })?;
        let client = in_one_workspace(&global.client()?);
        match tool {
            SlurmTool::Squeue(squeue) => squeue.run(&client),
            SlurmTool::Sacct(sacct) => sacct.run(&client),
            SlurmTool::Scancel(scancel) => scancel.run(&client),
            SlurmTool::Sinfo(sinfo) => sinfo.run(&client),
        }
    }
}

/// Outside a job, submitit only checks that the name exists. Within one, a script may have put the link first in its `PATH`.
fn run_srun(args: &[String]) -> Result<(), CliError> {
    if std::env::var_os(TIDEGATE_RANKS_FOLDER).is_some() {
        run_slurm_part("srun", args).repeat()
    } else {
        Err(CliError::Usage(
            "srun works only within a batch script; use `sbatch --wait --wrap 'srun COMMAND'` or `tidegate submit --stream -- \
             COMMAND`"
                .to_owned(),
        ))
    }
}

/// Reads `YYYY-MM-DD[THH:MM[:SS]]` as UTC.
fn parse_timestamp(text: &str) -> Result<Timestamp, &'static str> {
    let moment = Timestamp(format!("{text}{}", "YYYY-MM-DDT00:00:00Z".get(text.len()..).unwrap_or_default()));
    moment.micros().map(|_| moment).ok_or("expected a time such as 2027-03-31 or 2027-03-31T18:00")
}

impl SqueueArgs {
    fn run(self, client: &Client) -> Result<(), CliError> {
        let columns = SlurmColumns::parse_squeue(&self.format)?;
        let since = Timestamp::ago(RECENT_MILLIS).filter(|_| !self.states.is_empty());
        let listing =
            SlurmListing { names: &self.name, is_only_own: self.me, since, has_nodes: columns.has_nodes() };
        let mut jobs = self.filter.find(client, &listing)?;
        // Scripts wait until their job is no longer listed.
        jobs.retain(|job| !self.states.is_empty() || !job.element.state.is_over());
        jobs::keep_states(&mut jobs, &self.states)?;
        columns.print(&jobs, !self.noheader)
    }
}

impl SacctArgs {
    fn run(self, client: &Client) -> Result<(), CliError> {
        let columns = SlurmColumns::parse_sacct(&self.format, self.parsable2)?;
        let since = self.starttime.or_else(|| Timestamp::ago(RECENT_MILLIS));
        let listing = SlurmListing {
            names: &self.name,
            is_only_own: !self.allusers,
            since,
            has_nodes: columns.has_nodes(),
        };
        let mut jobs = self.filter.find(client, &listing)?;
        jobs::keep_states(&mut jobs, &self.state)?;
        columns.print(&jobs, !self.noheader)
    }
}

impl ScancelArgs {
    /// One job that cannot be cancelled does not leave the others running.
    fn run(self, client: &Client) -> Result<(), CliError> {
        let cancel = |SlurmJobId { run, index }| -> Result<(), CliError> {
            if !client.run_status(&run)?.state.is_over() {
                client.cancel_run(&run, resolve_element(client, &run, index)?)?;
            }
            Ok(())
        };
        let mut result = Ok(());
        let jobs = if self.jobs.is_empty() { self.find_matching_scripts(client)? } else { self.jobs };
        for job in &jobs {
            if let Err(error) = cancel(SlurmJobId::read(job)) {
                note(format_args!("scancel: job {job} was not cancelled"));
                result = result.and(Err(error));
            }
        }
        result
    }

    /// A filter spares the runs that Slurm would not have, such as a notebook or a pipeline.
    fn find_matching_scripts(&self, client: &Client) -> Result<Vec<String>, CliError> {
        let listing = SlurmListing { names: &self.name, is_only_own: true, since: None, has_nodes: false };
        let user = self.user.clone().filter(|_| !self.me);
        let mut jobs = SlurmJobFilter::of_user(user).find(client, &listing)?;
        jobs.dedup_by_key(|job| job.run.name.clone());
        let mut scripts = Vec::new();
        for name in jobs.iter().map(|job| &job.run.name) {
            if client.run(name, None)?.job["tidegate"]["slurm"].is_object() {
                scripts.push(name.clone());
            } else {
                note(format_args!(
                    "scancel: run {name} is no batch script, so it continues; `scancel {name}` ends it"
                ));
            }
        }
        Ok(scripts)
    }
}

impl SinfoArgs {
    fn run(self, client: &Client) -> Result<(), CliError> {
        let pools = client.pools()?.items;
        if !self.noheader {
            output::print_line("PARTITION")?;
        }
        pools.iter().try_for_each(|pool| {
            output::print_line(&format!("{}{}", pool.name, if pool.is_default { "*" } else { "" }))
        })
    }
}
