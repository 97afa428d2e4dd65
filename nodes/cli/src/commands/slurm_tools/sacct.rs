//! `sacct` lists jobs, also those that have ended.

use super::columns::{NamedField, SlurmColumns};
use super::jobs::{JobFilter, JobHistory, SlurmClusters};
use super::machines::SlurmCluster;
use super::record::{CANCELLED, PENDING, SlurmJob};
use super::times::{DAY, UNLIMITED, format_long, format_time, now, parse_time};
use super::wants_slurm_defaults;
use crate::error::CliError;
use crate::output::{note, print_line};
use clap::Args;
use std::rc::Rc;
use tidegate_client::ClientError;
use tidegate_os::env_vars::{SACCT_FORMAT, TIDEGATE_SLURM_DEFAULTS};

/// The default columns of `sacct`. Slurm also prints `Account` and `AllocCPUS`, but scripts rely on the positions of
/// these released columns.
const DEFAULT_FORMAT: &str = "JobID,JobName,Partition,State,ExitCode";
const SLURM_FORMAT: &str = "JobID,JobName,Partition,Account,AllocCPUS,State,ExitCode";
const BRIEF_FORMAT: &str = "JobID,State,ExitCode";
const ABSENT: &str = "Unknown";
/// How far before the requested period the search begins. A job that ended in the period but was submitted earlier than
/// this is not found.
const LONGEST_JOB: u64 = 31 * DAY;

const FIELDS: &[NamedField<SlurmJob>] = &[
    ("JobID", -16, |job| Ok(job.id())),
    // Snakemake expects `JOB_INDEX` in this field. Otherwise it takes one task's state for the state of the whole
    // array.
    ("JobIDRaw", -16, |job| Ok(job.id())),
    ("JobName", 10, |job| Ok(job.name().to_owned())),
    ("Partition", 10, |job| Ok(job.summary().pool.clone())),
    ("User", 9, |job| Ok(job.summary().owner.clone())),
    // Leave the account empty, or Snakemake would adopt it as the user's account and fail to verify it with `sacctmgr`.
    ("Account", 10, |_| Ok(String::new())),
    ("QOS", 10, |job| job.find_qos().map(str::to_owned)),
    ("Cluster", 10, |_| Ok("tidegate".to_owned())),
    ("Priority", 10, |job| Ok(job.details()?.priority.to_string())),
    ("State", 10, |job| Ok(job.state()[0].to_owned())),
    ("ExitCode", 8, |job| Ok(job.format_exit())),
    ("Reason", 22, |job| Ok(if job.state() == PENDING { job.find_reason()? } else { "None" }.to_owned())),
    ("Submit", 19, |job| Ok(format_time(job.submit_time(), ABSENT))),
    ("Start", 19, |job| Ok(format_time(job.find_start()?, ABSENT))),
    ("End", 19, |job| Ok(format_time(job.end_time(), ABSENT))),
    ("Elapsed", 10, |job| job.find_elapsed().map(format_long)),
    ("ElapsedRaw", 10, |job| Ok(job.find_elapsed()?.to_string())),
    ("Timelimit", 10, |job| Ok(job.find_time_limit()?.map_or(UNLIMITED.to_owned(), format_long))),
    ("TimelimitRaw", 10, |job| {
        Ok(job.find_time_limit()?.map_or(UNLIMITED.to_owned(), |limit| limit.div_ceil(60).to_string()))
    }),
    ("NodeList", 15, |job| {
        Ok(Some(job.format_machines()?).filter(|list| !list.is_empty()).unwrap_or("None assigned".to_owned()))
    }),
    ("NNodes", 8, |job| Ok(job.count_nodes().to_string())),
    ("ReqNodes", 8, |job| Ok(job.count_nodes().to_string())),
    ("NTasks", 8, |job| Ok(job.count_tasks()?.to_string())),
    ("AllocCPUS", 10, format_cpus),
    ("AllocNodes", 10, |job| Ok(job.list_machines()?.len().to_string())),
    ("NCPUS", 10, format_cpus),
    ("ReqCPUS", 8, format_cpus),
    ("ReqMem", 10, |job| job.format_memory(job.count_nodes())),
    ("ReqTRES", 10, SlurmJob::format_resources),
    ("AllocTRES", 10, |job| {
        if job.list_machines()?.is_empty() { Ok(String::new()) } else { job.format_resources() }
    }),
    ("CPUTime", 10, |job| Ok(format_long(job.find_elapsed()? * job.count_cpus()?))),
    ("CPUTimeRAW", 10, |job| Ok((job.find_elapsed()? * job.count_cpus()?).to_string())),
    ("TotalCPU", 10, |job| {
        Ok(format_long(list_usage(job)?.iter().filter_map(|(cpu, _)| *cpu).sum::<f64>() as u64))
    }),
    ("MaxRSS", 10, format_peak_memory),
    ("WorkDir", 20, |job| job.find_directory().map(str::to_owned)),
    ("Comment", 14, |job| Ok(job.details()?.description.clone().unwrap_or_default())),
];

#[derive(Debug, Args)]
pub(super) struct SacctArgs {
    #[arg(short, long, alias = "job")]
    jobs: Vec<String>,
    #[arg(short, long, alias = "uid", value_delimiter = ',')]
    user: Vec<String>,
    #[arg(short, long)]
    allusers: bool,
    #[arg(long, value_delimiter = ',')]
    name: Vec<String>,
    #[arg(short = 'r', long, value_delimiter = ',')]
    partition: Vec<String>,
    #[arg(short, long, value_delimiter = ',')]
    state: Vec<String>,
    #[arg(short = 'N', long)]
    nodelist: Vec<String>,
    #[arg(short = 'A', long, value_delimiter = ',')]
    accounts: Vec<String>,
    #[arg(short, long, value_delimiter = ',')]
    qos: Vec<String>,
    #[arg(short = 'S', long, value_parser = parse_time)]
    starttime: Option<u64>,
    #[arg(short = 'E', long, value_parser = parse_time)]
    endtime: Option<u64>,
    #[arg(short = 'o', long, alias = "fields")]
    format: Vec<String>,
    #[arg(short, long)]
    brief: bool,
    /// List the fields of --format
    #[arg(short = 'e', long)]
    helpformat: bool,
    #[arg(short, long)]
    noheader: bool,
    #[arg(short, long)]
    parsable: bool,
    #[arg(short = 'P', long)]
    parsable2: bool,
    #[arg(long, default_value = "|")]
    delimiter: String,
    /// Ignored: steps are never listed
    #[arg(short = 'X', long)]
    allocations: bool,
    #[command(flatten)]
    _clusters: SlurmClusters,
}

impl SacctArgs {
    pub(super) fn run(self, cluster: &Rc<SlurmCluster>) -> Result<(), CliError> {
        if self.helpformat {
            return FIELDS.iter().try_for_each(|(name, ..)| print_line(name));
        }
        let format = match &self.format[..] {
            [] if self.brief => BRIEF_FORMAT.to_owned(),
            [] => std::env::var(SACCT_FORMAT).unwrap_or_else(|_| choose_default_format().to_owned()),
            lists => lists.join(","),
        };
        let delimiter = (self.parsable || self.parsable2).then_some(self.delimiter.as_str());
        let columns =
            SlurmColumns::parse_sacct(FIELDS, &format, delimiter, self.parsable && !self.parsable2)?;
        let ended_since = self.starttime.unwrap_or_else(|| now().saturating_sub(DAY));
        let names_step = self.jobs.iter().any(|id| id.contains(".batch"));
        let filter = JobFilter {
            ids: self.jobs,
            users: self.user,
            is_only_own: !self.allusers,
            names: self.name,
            partitions: self.partition,
            states: self.state,
            machines: self.nodelist,
            accounts: self.accounts,
            qos: self.qos,
            history: Some(JobHistory {
                submitted_since: ended_since.saturating_sub(LONGEST_JOB),
                ended_since,
            }),
        };
        let mut jobs = filter.find(cluster)?;
        // Ignore an end time of about `now`, which would hide a job just submitted to a server whose clock is ahead.
        if let Some(end) = self.endtime.filter(|end| end + 60 < now()) {
            jobs.retain(|job| job.submit_time() <= Some(end));
        }
        columns.print(&jobs, !self.noheader)?;
        // Tools poll `sacct`, so print a note only when this call's output differs from Slurm's.
        let has = |heading: &str| columns.columns.iter().any(|column| column.heading == heading);
        if names_step || !self.allocations && !jobs.is_empty() && (has("MaxRSS") || has("TotalCPU")) {
            note("sacct: steps such as JOB.batch have no lines; MaxRSS and TotalCPU are on the job's line");
        }
        if !filter.ids.is_empty() && has("State") && jobs.iter().any(|job| job.state() == CANCELLED) {
            note("sacct: the state CANCELLED is never followed by Slurm's `by UID`");
        }
        Ok(())
    }
}

fn choose_default_format() -> &'static str {
    if wants_slurm_defaults() {
        return SLURM_FORMAT;
    }
    note(format_args!(
        "sacct: steps, Account and AllocCPUS are left out; for the columns, set {TIDEGATE_SLURM_DEFAULTS}=1"
    ));
    DEFAULT_FORMAT
}

fn format_cpus(job: &SlurmJob) -> Result<String, ClientError> {
    Ok(job.count_cpus()?.to_string())
}

/// The CPU time in seconds and the peak memory in MiB of an instance, once it has ended.
type InstanceUsage = (Option<f64>, Option<f64>);

fn list_usage(job: &SlurmJob) -> Result<Vec<InstanceUsage>, ClientError> {
    let mut attempts: Vec<_> = job.fetch_attempt()?.cloned().into_iter().collect();
    for instance in (1..job.count_nodes()).filter(|_| job.is_over()) {
        attempts.extend(job.client().run(&job.summary().name, Some(instance))?.attempts.pop());
    }
    Ok(attempts.iter().map(|attempt| (attempt.cpu_seconds, attempt.max_rss_mib)).collect())
}

fn format_peak_memory(job: &SlurmJob) -> Result<String, ClientError> {
    let peak = list_usage(job)?.iter().filter_map(|(_, mebibytes)| *mebibytes).reduce(f64::max);
    Ok(peak.map(|mebibytes| format!("{:.0}K", mebibytes * 1024.0)).unwrap_or_default())
}
