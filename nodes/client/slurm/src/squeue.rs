//! `squeue` lists the jobs that wait or run.

use super::columns::{CodedField, SlurmColumns, add_empty_fields};
use super::jobs::{JobFilter, JobHistory, SlurmClusters};
use super::json::print_jobs;
use super::machines::SlurmCluster;
use super::record::{PENDING, SlurmJob, or_null};
use super::times::{DAY, UNLIMITED, format_short, format_time, now, print_date};
use clap::Args;
use std::cmp::Ordering;
use std::rc::Rc;
use tidegate_client::ClientError;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_os::env_vars::SQUEUE_FORMAT;
use tidegate_spec::compress_host_list;
use tidegate_types::sorting::CompactSort;

const DEFAULT_FORMAT: &str = "%.18i %.9P %.8j %.8u %.2t %.10M %.6D %R";
const LONG_FORMAT: &str = "%.18i %.9P %.8j %.8u %.8T %.10M %.9l %.6D %R";
const START_FORMAT: &str = "%.18i %.9P %.8j %.8u %.2t %.19S %.6D %20Y %R";
const ABSENT: &str = "N/A";

const FIELDS: &[CodedField<SlurmJob>] = &[
    ("i", "JobArrayID", "JOBID", |job| Ok(job.id())),
    ("A", "JobID", "JOBID", |job| Ok(job.number())),
    ("F", "ArrayJobID", "ARRAY_JOB_ID", |job| Ok(job.array_id().to_owned())),
    ("K", "ArrayTaskID", "ARRAY_TASK_ID", |job| {
        Ok(job.task.as_ref().map_or(ABSENT.to_owned(), |task| task.index.to_string()))
    }),
    ("j", "Name", "NAME", |job| Ok(job.name().to_owned())),
    ("u", "UserName", "USER", |job| Ok(job.summary().owner.clone())),
    ("P", "Partition", "PARTITION", SlurmJob::find_partition),
    ("a", "Account", "ACCOUNT", |job| job.find_account().map(or_null)),
    ("q", "QOS", "QOS", |job| job.find_qos().map(str::to_owned)),
    ("Q", "PriorityLong", "PRIORITY", |job| Ok(job.details()?.priority.to_string())),
    ("p", "Priority", "PRIORITY", |job| Ok(format!("{:.14}", f64::from(job.details()?.priority) / 100.0))),
    ("T", "State", "STATE", |job| Ok(job.state()[0].to_owned())),
    ("t", "StateCompact", "ST", |job| Ok(job.state()[1].to_owned())),
    ("r", "Reason", "REASON", |job| job.find_reason().map(str::to_owned)),
    ("R", "ReasonList", "NODELIST(REASON)", format_machines_or_reason),
    ("N", "NodeList", "NODELIST", SlurmJob::format_machines),
    ("B", "BatchHost", "EXEC_HOST", |job| {
        Ok(job.list_machines()?.first().map_or("n/a", String::as_str).to_owned())
    }),
    ("Y", "SchedNodes", "SCHEDNODES", |_| Ok("(null)".to_owned())),
    ("M", "TimeUsed", "TIME", |job| job.find_elapsed().map(format_short)),
    ("l", "TimeLimit", "TIME_LIMIT", |job| {
        Ok(job.find_time_limit()?.map_or(UNLIMITED.to_owned(), format_short))
    }),
    ("L", "TimeLeft", "TIME_LEFT", format_time_left),
    ("V", "SubmitTime", "SUBMIT_TIME", |job| Ok(format_time(job.submit_time(), ABSENT))),
    ("S", "StartTime", "START_TIME", |job| Ok(format_time(job.estimate_start()?, ABSENT))),
    ("e", "EndTime", "END_TIME", |job| Ok(format_time(job.predict_end()?, ABSENT))),
    ("D", "NumNodes", "NODES", |job| Ok(job.count_nodes().to_string())),
    ("C", "NumCPUs", "CPUS", |job| Ok(job.count_cpus()?.to_string())),
    ("c", "MinCpus", "MIN_CPUS", |job| Ok(job.count_cpus_per_task()?.to_string())),
    ("", "cpus-per-task", "CPUS_PER_TASK", |job| Ok(job.count_cpus_per_task()?.to_string())),
    ("", "NumTasks", "TASKS", |job| Ok(job.count_tasks()?.to_string())),
    ("m", "MinMemory", "MIN_MEMORY", |job| job.format_memory(1)),
    ("b", "tres-per-node gres", "TRES_PER_NODE", |job| Ok(job.format_gpus()?.unwrap_or(ABSENT.to_owned()))),
    ("", "tres-alloc tres", "TRES_ALLOC", SlurmJob::format_resources),
    ("E", "Dependency", "DEPENDENCY", |job| job.format_dependencies().map(or_null)),
    ("k", "Comment", "COMMENT", |job| Ok(or_null(job.details()?.description.clone()))),
    ("o", "Command", "COMMAND", |job| job.format_command().map(or_null)),
    ("Z", "WorkDir", "WORK_DIR", |job| job.find_directory().map(str::to_owned)),
    ("", "StdOut", "STDOUT", |job| job.format_output_path(false)),
    ("", "StdErr", "STDERR", |job| job.format_output_path(true)),
    ("", "RestartCnt", "RESTART_COUNT", |job| Ok(job.count_restarts()?.to_string())),
    ("", "exit_code", "EXIT_CODE", |job| Ok((job.find_exit().0 * 256 + job.find_exit().1).to_string())),
    ("", "Cluster", "CLUSTER", |job| Ok(job.run.cluster.name().to_owned())),
    ("v", "Reservation", "RESERVATION", |job| job.find_reservation().map(or_null)),
    ("y", "Nice", "NICE", |job| Ok(job.find_nice()?.to_string())),
    ("n", "ReqNodes", "REQ_NODES", |job| Ok(compress_host_list(&job.details()?.settings.machines))),
    ("x", "ExcNodes", "EXC_NODES", |job| Ok(compress_host_list(&job.details()?.settings.exclude_machines))),
    ("", "Requeue", "REQUEUE", |job| Ok(u8::from(!job.starts_once()?).to_string())),
];

const EMPTY_FIELDS: &str = "MinTmpDisk:d:MIN_TMP_DISK Feature:f:FEATURES GroupID:G:GROUP GroupName:g:GROUP \
    Sockets:H:SOCKETS_PER_NODE OverSubscribe:h:OVER_SUBSCRIBE Cores:I:CORES_PER_SOCKET \
    Threads:J:THREADS_PER_CORE Contiguous:O:CONTIGUOUS SelectJobInfo:s: UserID:U:UID \
    Licenses:W:LICENSES WCKey:w:WCKEY CoreSpec:X:CORE_SPEC SCT:z:S:C:T AccrueTime \
    admin_comment AllocNodes AllocSID AssocID BatchFlag BoardsPerNode BurstBuffer \
    BurstBufferState ClusterFeature Container CPUFreq cpus-per-tres Deadline DelayBoot \
    DerivedEC EligibleTime HetJobID HetJobIDSet HetJobOffset LastSchedEval MaxCPUs \
    MaxNodes MCSLabel mem-per-tres MinTime Network Nodes NTPerBoard NTPerCore NTPerNode \
    NTPerSocket Origin OriginRaw PendingTime PreemptTime Prefer Profile Reboot ReqSwitch \
    ResizeTime ResvPort SiblingsActive SiblingsActiveRaw SiblingsViable \
    SiblingsViableRaw SPerBoard STDIN system_comment tres-bind tres-freq tres-per-job \
    tres-per-socket tres-per-task Wait4Switch";

#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct SqueueArgs {
    #[arg(short, long, alias = "job")]
    jobs: Vec<String>,
    #[arg(short, long, alias = "users", value_delimiter = ',')]
    user: Vec<String>,
    #[arg(long)]
    me: bool,
    #[arg(short, long, value_delimiter = ',')]
    name: Vec<String>,
    #[arg(short, long, alias = "partitions", value_delimiter = ',')]
    partition: Vec<String>,
    #[arg(short = 't', long, alias = "state", value_delimiter = ',')]
    states: Vec<String>,
    #[arg(short = 'w', long)]
    nodelist: Vec<String>,
    #[arg(short = 'A', long, value_delimiter = ',')]
    account: Vec<String>,
    #[arg(short, long, value_delimiter = ',')]
    qos: Vec<String>,
    #[arg(short = 'R', long, value_delimiter = ',')]
    reservation: Vec<String>,
    #[arg(short = 'o', long)]
    format: Option<String>,
    #[arg(short = 'O', long = "Format", value_name = "FIELDS")]
    long_format: Option<String>,
    #[arg(short, long)]
    long: bool,
    /// List pending jobs with their expected start
    #[arg(long)]
    start: bool,
    /// Field codes to sort by, each with an optional `-` for descending order
    #[arg(short = 'S', long, value_delimiter = ',', allow_hyphen_values = true)]
    sort: Vec<String>,
    /// Print the jobs in the JSON of Slurm 22.05
    #[arg(long)]
    json: bool,
    #[arg(short = 'h', long)]
    noheader: bool,
    /// Ignored: each array task always has its own line
    #[arg(short = 'r', long = "array")]
    _array: bool,
    /// Ignored: no pool is hidden
    #[arg(short = 'a', long = "all")]
    _all: bool,
    #[command(flatten)]
    _clusters: SlurmClusters,
    #[arg(long = "help", action = clap::ArgAction::Help)]
    _help: Option<bool>,
}

impl SqueueArgs {
    pub(crate) fn run(mut self, cluster: &Rc<SlurmCluster>) -> Result<(), CliError> {
        let chosen = [(self.long, LONG_FORMAT), (self.start, START_FORMAT)]
            .into_iter()
            .find(|(is_chosen, _)| *is_chosen);
        let format =
            self.format.or(chosen.map(|(_, format)| format.to_owned())).or(std::env::var(SQUEUE_FORMAT).ok());
        let fields = add_empty_fields(FIELDS, EMPTY_FIELDS);
        let columns = match &self.long_format {
            Some(names) => SlurmColumns::parse_names(&fields, names)?,
            None => SlurmColumns::parse_codes(&fields, format.as_deref().unwrap_or(DEFAULT_FORMAT))?,
        };
        // Scripts wait until their job is no longer listed, so ended jobs appear only if states are named.
        let lists_ended = !self.states.is_empty();
        if self.start && !lists_ended {
            self.states.push(PENDING[0].to_owned());
        }
        let since = now().saturating_sub(DAY);
        let filter = JobFilter {
            ids: self.jobs,
            users: self.user,
            is_only_own: self.me,
            names: self.name,
            partitions: self.partition,
            states: self.states,
            machines: self.nodelist,
            accounts: self.account,
            qos: self.qos,
            reservations: self.reservation,
            history: lists_ended.then_some(JobHistory { submitted_since: since, ended_since: since }),
        };
        let mut jobs = filter.find(cluster)?;
        if let [job] = &jobs[..]
            && !lists_ended
            && job.has_missed_dependency()?
        {
            note(format_args!(
                "squeue: job {0} is cancelled, because its dependency cannot be met; `scontrol update JobId={0} Dependency=...` queues it again",
                job.id()
            ));
        }
        jobs.retain(|job| lists_ended || !job.is_over());
        for key in self.sort.iter().rev() {
            jobs = sort_jobs(jobs, key)?;
        }
        if self.json {
            return print_jobs(&jobs);
        }
        if self.long && !self.noheader {
            print_date()?;
        }
        columns.print(&jobs, !self.noheader)
    }
}

/// Sorts by one field, and keeps the order of equal jobs.
fn sort_jobs(jobs: Vec<SlurmJob>, key: &str) -> Result<Vec<SlurmJob>, CliError> {
    let field = SlurmColumns::parse_codes(FIELDS, &format!("%{}", key.trim_start_matches(['+', '-'])))?;
    let Some(column) = field.columns.first() else { return Ok(jobs) };
    let keyed = jobs.into_iter().map(|job| Ok(((column.value)(&job)?, job)));
    let mut keyed = keyed.collect::<Result<Vec<_>, ClientError>>()?;
    // Compare numbers and durations by length first, since the longer string is the larger value.
    let rank =
        |text: &str| if text.starts_with(|c: char| c.is_ascii_digit()) { text.len() } else { usize::MAX };
    let compare = |a: &str, b: &str| -> Ordering { (rank(a), a).cmp(&(rank(b), b)) };
    keyed.compact_sort_by(|(a, _), (b, _)| if key.starts_with('-') { compare(b, a) } else { compare(a, b) });
    Ok(keyed.into_iter().map(|(_, job)| job).collect())
}

fn format_machines_or_reason(job: &SlurmJob) -> Result<String, ClientError> {
    let reason = job.find_reason()?;
    if job.state() == PENDING || reason != "None" { Ok(format!("({reason})")) } else { job.format_machines() }
}

fn format_time_left(job: &SlurmJob) -> Result<String, ClientError> {
    let Some(limit) = job.find_time_limit()? else { return Ok(UNLIMITED.to_owned()) };
    Ok(format_short(limit.saturating_sub(job.find_elapsed()?)))
}
