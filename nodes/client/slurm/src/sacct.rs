//! `sacct` lists jobs, also those that have ended.

use super::columns::{NamedField, SlurmColumns, SlurmRow, SlurmTableStyle, list_named_fields};
use super::efficiency::JobUsage;
use super::jobs::{JobFilter, JobHistory, SlurmClusters};
use super::machines::SlurmCluster;
use super::record::{CANCELLED, PENDING, SlurmJob};
use super::times::{DAY, UNLIMITED, format_long, format_time, now, parse_time_option, to_seconds};
use clap::Args;
use std::rc::Rc;
use tidegate_client::ClientError;
use tidegate_console::error::CliError;
use tidegate_console::output::{note, print_line};
use tidegate_os::env_vars::SACCT_FORMAT;
use tidegate_wire::run_text::FailedStep;

const DEFAULT_FORMAT: &str = "JobID,JobName,Partition,Account,AllocCPUS,State,ExitCode";
const BRIEF_FORMAT: &str = "JobID,State,ExitCode";
const ABSENT: &str = "Unknown";
/// How far before the requested period the search begins. A job that ended in the period but was submitted earlier than
/// this is not found.
const LONGEST_JOB: u64 = 31 * DAY;

const FIELDS: &[NamedField<SlurmJob>] = &[
    ("JobID", -16, |job| Ok(job.id())),
    ("JobIDRaw", -16, |job| Ok(job.number())),
    ("JobName", 10, |job| Ok(job.name().to_owned())),
    ("Partition", 10, SlurmJob::find_partition),
    ("User", 9, |job| Ok(job.summary().owner.clone())),
    ("Account", 10, |job| Ok(job.find_team()?.unwrap_or_default().to_owned())),
    ("QOS", 10, |job| job.find_qos().map(str::to_owned)),
    ("Cluster", 10, |job| Ok(job.run.cluster.name().to_owned())),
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
    ("AllocTRES", 10, SlurmJob::format_allocation),
    ("CPUTime", 10, |job| Ok(format_long(job.find_elapsed()? * job.count_cpus()?))),
    ("CPUTimeRAW", 10, |job| Ok((job.find_elapsed()? * job.count_cpus()?).to_string())),
    ("TotalCPU", 10, format_cpu_time),
    ("MaxRSS", 10, |job| Ok(JobUsage::fetch(job)?.format_peak())),
    ("WorkDir", 20, |job| job.find_directory().map(str::to_owned)),
    ("Comment", 14, |job| Ok(job.details()?.description.clone().unwrap_or_default())),
    ("Eligible", 19, |job| Ok(format_time(find_eligible_time(job)?, ABSENT))),
    ("Reserved", 10, format_wait),
    ("Planned", 10, format_wait),
    ("Reservation", 20, |job| Ok(job.find_reservation()?.unwrap_or_default().to_owned())),
    ("DerivedExitCode", 15, |job| {
        Ok(format_step_exit(list_failed_steps(job)?.iter().map(|step| step.code).max().unwrap_or(0)))
    }),
];

const EMPTY_FIELDS: &str = "AdminComment AssocID BlockID Constraints Container DBIndex Flags GID Group Layout \
    McsLabel QOSRAW ReservationId ResvCPU ResvCPURAW SubmitLine Suspended SystemComment \
    SystemCPU UID UserCPU WCKey WCKeyID AveCPU AveCPUFreq AveDiskRead AveDiskWrite \
    AvePages AveRSS AveVMSize ConsumedEnergy ConsumedEnergyRaw MaxDiskRead \
    MaxDiskReadNode MaxDiskReadTask MaxDiskWrite MaxDiskWriteNode MaxDiskWriteTask \
    MaxPages MaxPagesNode MaxPagesTask MaxRSSNode MaxRSSTask MaxVMSize MaxVMSizeNode \
    MaxVMSizeTask MinCPU MinCPUNode MinCPUTask ReqCPUFreq ReqCPUFreqMin ReqCPUFreqMax \
    ReqCPUFreqGov TRESUsageInAve TRESUsageInMax TRESUsageInMaxNode TRESUsageInMaxTask \
    TRESUsageInMin TRESUsageInMinNode TRESUsageInMinTask TRESUsageInTot TRESUsageOutAve \
    TRESUsageOutMax TRESUsageOutMaxNode TRESUsageOutMaxTask TRESUsageOutMin \
    TRESUsageOutMinNode TRESUsageOutMinTask TRESUsageOutTot";
const LONG_FORMAT: &str = "JobID JobIDRaw JobName Partition MaxVMSize MaxVMSizeNode MaxVMSizeTask AveVMSize \
    MaxRSS MaxRSSNode MaxRSSTask AveRSS MaxPages MaxPagesNode MaxPagesTask AvePages \
    MinCPU MinCPUNode MinCPUTask AveCPU NTasks AllocCPUS Elapsed State ExitCode \
    AveCPUFreq ReqCPUFreqMin ReqCPUFreqMax ReqCPUFreqGov ReqMem ConsumedEnergy \
    MaxDiskRead MaxDiskReadNode MaxDiskReadTask AveDiskRead MaxDiskWrite \
    MaxDiskWriteNode MaxDiskWriteTask AveDiskWrite ReqTRES AllocTRES TRESUsageInAve \
    TRESUsageInMax TRESUsageInMaxNode TRESUsageInMaxTask TRESUsageInMin \
    TRESUsageInMinNode TRESUsageInMinTask TRESUsageInTot TRESUsageOutMax \
    TRESUsageOutMaxNode TRESUsageOutMaxTask TRESUsageOutAve TRESUsageOutTot";
/// The fields that are empty on the line of a step.
const JOB_FIELDS: &str = "Partition User QOS Priority Reason Timelimit TimelimitRaw ReqMem ReqTRES WorkDir \
    Comment Reservation DerivedExitCode";
const MEMORY_UNITS: [&str; 5] = ["K", "M", "G", "T", "P"];

pub(crate) fn list_fields() -> Vec<NamedField<SlurmJob>> {
    [FIELDS, &list_named_fields(EMPTY_FIELDS)[..]].concat()
}

#[derive(Debug, Args)]
pub(crate) struct SacctArgs {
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
    #[arg(short = 'S', long)]
    starttime: Option<String>,
    #[arg(short = 'E', long)]
    endtime: Option<String>,
    #[arg(short = 'o', long, alias = "fields")]
    format: Vec<String>,
    #[arg(short, long)]
    brief: bool,
    /// List the fields of --format
    #[arg(short = 'e', long)]
    helpformat: bool,
    #[command(flatten)]
    style: SlurmTableStyle,
    #[arg(short, long)]
    long: bool,
    /// Also list the earlier attempts of a job
    #[arg(short = 'D', long)]
    duplicates: bool,
    /// Print the scripts of the jobs
    #[arg(short = 'B', long, requires = "jobs")]
    batch_script: bool,
    #[arg(long, value_parser = MEMORY_UNITS, ignore_case = true)]
    units: Option<String>,
    /// Print requested memory in MiB
    #[arg(long)]
    noconvert: bool,
    /// Ignored: there is one cluster
    #[arg(short = 'L', long = "allclusters")]
    _all_clusters: bool,
    /// List no steps
    #[arg(short = 'X', long)]
    allocations: bool,
    #[command(flatten)]
    _clusters: SlurmClusters,
}

impl SacctArgs {
    pub(crate) fn run(self, cluster: &Rc<SlurmCluster>) -> Result<(), CliError> {
        if self.helpformat {
            return list_fields().iter().try_for_each(|(name, ..)| print_line(name));
        }
        let format = match &self.format[..] {
            [] if self.long || self.batch_script => LONG_FORMAT.to_owned(),
            [] if self.brief => BRIEF_FORMAT.to_owned(),
            [] => std::env::var(SACCT_FORMAT).unwrap_or_else(|_| DEFAULT_FORMAT.to_owned()),
            lists => lists.join(","),
        };
        let mut columns = self.style.choose_columns(&list_fields(), &format)?;
        // In this query, Snakemake needs `JOB_INDEX`. Otherwise it takes one task's state for that of the whole array.
        if format == "JobIdRaw,State" && !self.name.is_empty() {
            columns.columns[0].value = |job| Ok(job.id());
        }
        let jobs = self.find_jobs(cluster)?;
        if self.batch_script {
            return jobs.iter().try_for_each(|job| {
                print_line(&format!(
                    "Batch Script for {}\n{:-<80}\n{}",
                    job.id(),
                    "",
                    super::scontrol::find_script(job)?
                ))
            });
        }
        let has = |heading: &str| columns.columns.iter().any(|column| column.heading == heading);
        let mut rows = Vec::new();
        for job in &jobs {
            for (earlier, state) in if self.duplicates { job.list_earlier_attempts()? } else { Vec::new() } {
                let mut row = self.build_row(&earlier, &columns)?;
                row.insert("State", state.to_owned());
                rows.push(row);
            }
            let mut row = self.build_row(job, &columns)?;
            let steps = if self.allocations { Vec::new() } else { split_off_steps(job, &mut row)? };
            let is_named = |id: &str| self.jobs.iter().any(|list| list.split(',').any(|named| named == id));
            if is_named(&job.id()) || !is_named(&format!("{}.batch", job.id())) {
                rows.push(row);
            }
            rows.extend(steps);
        }
        columns.print_rows(&rows, !self.style.noheader)?;
        // Tools poll `sacct`, so print a note only when this call's output differs from Slurm's.
        if !self.jobs.is_empty() && has("State") && jobs.iter().any(|job| job.state() == CANCELLED) {
            note("sacct: the state CANCELLED is never followed by Slurm's `by UID`");
        }
        Ok(())
    }

    fn find_jobs(&self, cluster: &Rc<SlurmCluster>) -> Result<Vec<SlurmJob>, CliError> {
        let ended_since =
            parse_time_option(self.starttime.as_deref())?.unwrap_or_else(|| now().saturating_sub(DAY));
        let filter = JobFilter {
            ids: self.jobs.iter().map(|list| list.replace(".batch", "")).collect(),
            users: self.user.clone(),
            is_only_own: !self.allusers,
            names: self.name.clone(),
            partitions: self.partition.clone(),
            states: self.state.clone(),
            machines: self.nodelist.clone(),
            accounts: self.accounts.clone(),
            qos: self.qos.clone(),
            reservations: Vec::new(),
            history: Some(JobHistory {
                submitted_since: ended_since.saturating_sub(LONGEST_JOB),
                ended_since,
            }),
        };
        let mut jobs = filter.find(cluster)?;
        jobs.dedup_by_key(|job| job.id());
        // Ignore an end time of about `now`, which would hide a job just submitted to a server whose clock is ahead.
        if let Some(end) = parse_time_option(self.endtime.as_deref())?.filter(|end| end + 60 < now()) {
            jobs.retain(|job| job.submit_time() <= Some(end));
        }
        Ok(jobs)
    }

    fn build_row(&self, job: &SlurmJob, columns: &SlurmColumns<SlurmJob>) -> Result<SlurmRow, ClientError> {
        let mut row = SlurmRow::new();
        for column in &columns.columns {
            let text = (column.value)(job)?;
            let unit = match column.heading {
                "ReqMem" => self.units.as_deref().or(self.noconvert.then_some("M")),
                "MaxRSS" => self.units.as_deref(),
                _ => None,
            };
            row.insert(column.heading, unit.and_then(|unit| convert_memory(&text, unit)).unwrap_or(text));
        }
        Ok(row)
    }
}

/// Converts an amount such as `512M` to another unit.
fn convert_memory(text: &str, unit: &str) -> Option<String> {
    let find = |name: &str| MEMORY_UNITS.iter().position(|known| known.eq_ignore_ascii_case(name));
    let (number, own) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let amount = number.parse::<f64>().ok()? * 1024_f64.powi(find(own)? as i32 - find(unit)? as i32);
    Some(format!("{amount:.0$}{1}", if amount.fract() == 0.0 { 0 } else { 2 }, unit.to_uppercase()))
}

/// Returns the lines of a job's script and of its failed steps. The script's line takes over the usage of the whole job.
fn split_off_steps(job: &SlurmJob, row: &mut SlurmRow) -> Result<Vec<SlurmRow>, ClientError> {
    if job.fetch_attempt()?.is_none() {
        return Ok(Vec::new());
    }
    let mut batch = row.clone();
    batch.retain(|heading, _| !JOB_FIELDS.split(' ').any(|field| field == *heading));
    row.remove("MaxRSS");
    let raw_id = row.get("JobIDRaw").cloned().unwrap_or_default();
    let describe = |step: &str, name: &str| {
        // Memory is measured for each node, so a node counts as one task.
        let tasks = job.count_nodes().to_string();
        SlurmRow::from([
            ("JobID", format!("{}.{step}", job.id())),
            ("JobIDRaw", format!("{raw_id}.{step}")),
            ("JobName", name.to_owned()),
            ("NTasks", tasks),
        ])
    };
    batch.extend(describe("batch", "batch"));
    let mut rows = vec![batch];
    for step in list_failed_steps(job)? {
        let mut row = describe(&step.number.to_string(), &step.program);
        row.insert("State", if step.code > 128 { "CANCELLED" } else { "FAILED" }.to_owned());
        row.insert("ExitCode", format_step_exit(step.code));
        rows.push(row);
    }
    Ok(rows)
}

fn list_failed_steps(job: &SlurmJob) -> Result<Vec<FailedStep>, ClientError> {
    let parse = |lines: &[String]| lines.iter().filter_map(|line| FailedStep::parse(line)).collect();
    Ok(match job.element() {
        _ if !job.is_over() => Vec::new(),
        None => parse(&job.details()?.notes),
        element => parse(&job.client().run(&job.summary().name, element)?.notes),
    })
}

fn format_step_exit(code: i32) -> String {
    if code > 128 { format!("0:{}", code - 128) } else { format!("{code}:0") }
}

fn format_cpus(job: &SlurmJob) -> Result<String, ClientError> {
    Ok(job.count_cpus()?.to_string())
}

fn format_cpu_time(job: &SlurmJob) -> Result<String, ClientError> {
    let millis = (JobUsage::fetch(job)?.cpu_seconds * 1000.0) as u64;
    Ok(match millis {
        1..3_600_000 => {
            format!("{:02}:{:02}.{:03}", millis / 60_000, millis / 1000 % 60, millis % 1000)
        }
        _ => format_long(millis / 1000),
    })
}

/// Returns the submission or the earliest start. It is unknown for a job that is held or has dependencies.
fn find_eligible_time(job: &SlurmJob) -> Result<Option<u64>, ClientError> {
    let run = job.details()?;
    Ok(job
        .submit_time()
        .max(to_seconds(run.settings.begin.as_ref()))
        .filter(|_| !run.summary.held && run.after.is_empty()))
}

fn format_wait(job: &SlurmJob) -> Result<String, ClientError> {
    let until = job.find_start()?.or(job.end_time()).unwrap_or_else(now);
    Ok(find_eligible_time(job)?.map(|since| format_long(until.saturating_sub(since))).unwrap_or_default())
}
