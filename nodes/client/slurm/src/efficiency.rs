//! `seff` and `sstat` report what a job uses.

use super::columns::{SlurmRow, SlurmTableStyle};
use super::expand_lists;
use super::machines::SlurmCluster;
use super::record::{PENDING, RUNNING, SlurmJob};
use super::scontrol::find_jobs;
use super::times::format_long;
use clap::Args;
use std::rc::Rc;
use tidegate_client::ClientError;
use tidegate_console::error::CliError;
use tidegate_console::output::{note, print_line};

/// What the latest attempt of a job has used.
#[derive(Default)]
pub(crate) struct JobUsage {
    pub(crate) cpu_seconds: f64,
    /// The peak memory of each node in MiB, as far as it is known.
    peaks: Vec<f64>,
}

impl JobUsage {
    pub(crate) fn fetch(job: &SlurmJob) -> Result<JobUsage, ClientError> {
        let mut usage = JobUsage::default();
        let Some(first) = job.fetch_attempt()? else { return Ok(usage) };
        let mut attempts = vec![first.clone()];
        for instance in 1..job.count_nodes() {
            let own = job.client().run(&job.summary().name, Some(instance))?.attempts;
            attempts.extend(own.into_iter().rfind(|attempt| attempt.attempt == first.attempt));
        }
        for attempt in attempts {
            // The exact figures arrive when the attempt ends. Until then there are samples.
            let sampled = attempt.usage.as_ref();
            usage.cpu_seconds += attempt
                .cpu_seconds
                .or(sampled.map(|used| used.vcpu.mean * used.measured_seconds))
                .unwrap_or(0.0);
            usage.peaks.extend(attempt.max_rss_mib.or(sampled.map(|used| used.memory_mib.peak)));
        }
        Ok(usage)
    }

    pub(crate) fn format_peak(&self) -> String {
        self.peaks
            .iter()
            .copied()
            .reduce(f64::max)
            .map(|mebibytes| format!("{:.0}K", mebibytes * 1024.0))
            .unwrap_or_default()
    }
}

#[derive(Debug, Args)]
pub(crate) struct SeffArgs {
    job: String,
}

fn format_memory(mebibytes: f64) -> String {
    if mebibytes < 1024.0 { format!("{mebibytes:.2} MB") } else { format!("{:.2} GB", mebibytes / 1024.0) }
}

impl SeffArgs {
    pub(crate) fn run(self, cluster: &Rc<SlurmCluster>) -> Result<(), CliError> {
        // The last task of an array has the array's own ID.
        let Some(job) = find_jobs(cluster, &self.job)?.pop() else { return Ok(()) };
        let (cpus, nodes, elapsed) = (job.count_cpus()?, u64::from(job.count_nodes()), job.find_elapsed()?);
        let exit = if job.is_over() { format!(" (exit code {})", job.find_exit().0) } else { String::new() };
        let mut lines = vec![format!("Job ID: {}", job.number())];
        lines.extend(job.task.as_ref().map(|_| format!("Array Job ID: {}", job.id())));
        lines.extend([
            format!("Cluster: {}", cluster.name()),
            format!("User/Group: {}/{}", job.summary().owner, job.find_team()?.unwrap_or_default()),
            format!("State: {}{exit}", job.state()[0]),
            if cpus == 1 {
                "Cores: 1".to_owned()
            } else {
                format!("Nodes: {nodes}\nCores per node: {}", cpus / nodes)
            },
        ]);
        if job.state() == PENDING {
            lines.push("Efficiency not available for jobs in the PENDING state.".to_owned());
            return print_line(&lines.join("\n"));
        }
        let usage = JobUsage::fetch(&job)?;
        let (used, reserved) =
            (usage.peaks.iter().sum::<f64>().abs(), (job.details()?.need.memory_mib * nodes) as f64);
        let percent = |part: f64, all: f64| if all > 0.0 { 100.0 * part / all } else { 0.0 };
        lines.extend([
            format!("CPU Utilized: {}", format_long(usage.cpu_seconds as u64)),
            format!(
                "CPU Efficiency: {:.2}% of {} core-walltime",
                percent(usage.cpu_seconds, (elapsed * cpus) as f64),
                format_long(elapsed * cpus)
            ),
            format!("Job Wall-clock time: {}", format_long(elapsed)),
            format!("Memory Utilized: {}", format_memory(used)),
            format!("Memory Efficiency: {:.2}% of {}", percent(used, reserved), format_memory(reserved)),
        ]);
        if !job.is_over() {
            lines.push("WARNING: Efficiency statistics may be misleading for RUNNING jobs.".to_owned());
        }
        print_line(&lines.join("\n"))
    }
}

#[derive(Debug, Args)]
pub(crate) struct SstatArgs {
    #[arg(short, long, required_unless_present = "ids")]
    jobs: Vec<String>,
    ids: Vec<String>,
    #[arg(short = 'o', long, alias = "fields", default_value = "JobID,MaxRSS,AveCPU,NTasks")]
    format: String,
    /// Ignored: the line of the script covers all steps
    #[arg(short = 'a', long = "allsteps")]
    _all_steps: bool,
    #[command(flatten)]
    style: SlurmTableStyle,
}

impl SstatArgs {
    pub(crate) fn run(self, cluster: &Rc<SlurmCluster>) -> Result<(), CliError> {
        let columns = self.style.choose_columns(&super::sacct::list_fields(), &self.format)?;
        let mut rows = Vec::new();
        for id in expand_lists(&[self.jobs, self.ids].concat())? {
            for job in find_jobs(cluster, id.split('.').next().unwrap_or_default())? {
                if job.state() != RUNNING {
                    note(format_args!("sstat: no steps running for job {}", job.id()));
                    continue;
                }
                let usage = JobUsage::fetch(&job)?;
                if usage.peaks.is_empty() {
                    note(format_args!("sstat: job {} has not been measured yet", job.id()));
                }
                rows.push(SlurmRow::from([
                    ("JobID", format!("{}.batch", job.id())),
                    ("MaxRSS", usage.format_peak()),
                    ("AveCPU", format_long(usage.cpu_seconds as u64 / u64::from(job.count_nodes()))),
                    ("NTasks", job.count_nodes().to_string()),
                    ("NodeList", job.format_machines()?),
                ]));
            }
        }
        columns.print_rows(&rows, !self.style.noheader)
    }
}
