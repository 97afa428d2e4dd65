//! `scancel` cancels jobs, or sends them a signal.

use super::expand_lists;
use super::jobs::{JobFilter, JobFinder, SlurmClusters};
use super::machines::SlurmCluster;
use super::record::{RUNNING, SlurmJob};
use crate::commands::run::exec::exit_with;
use crate::error::CliError;
use crate::exec::{CommandStreams, EnteredRun, LocalSignals, exec};
use crate::global_options::find_calling_run;
use crate::output::note;
use clap::Args;
use std::rc::Rc;
use std::{env, io};
use tidegate_api::{ExecStart, Problem};
use tidegate_client::ClientError;
use tidegate_launch::ranks::{RankEnd, run_slurm_part};
use tidegate_os::env_vars::{SLURM_ARRAY_TASK_ID, TIDEGATE_RANKS_LAUNCHER};
use tidegate_spec::LimitSignal;

const FILTERS: [&str; 8] = ["user", "me", "name", "partition", "state", "nodelist", "account", "qos"];

#[derive(Debug, Args)]
pub(super) struct ScancelArgs {
    #[arg(required_unless_present_any = FILTERS)]
    jobs: Vec<String>,
    #[arg(short, long)]
    user: Option<String>,
    #[arg(long)]
    me: bool,
    #[arg(short, long, alias = "jobname")]
    name: Vec<String>,
    #[arg(short, long)]
    partition: Vec<String>,
    #[arg(short = 't', long, value_delimiter = ',')]
    state: Vec<String>,
    #[arg(short = 'w', long)]
    nodelist: Vec<String>,
    #[arg(short = 'A', long)]
    account: Vec<String>,
    #[arg(short, long)]
    qos: Vec<String>,
    /// Send this signal to the tasks of all steps, and do not cancel
    #[arg(short, long, value_parser = parse_signal)]
    signal: Option<i32>,
    /// Signal only the script
    #[arg(short, long)]
    batch: bool,
    /// Signal the script, its processes and the tasks
    #[arg(short, long)]
    full: bool,
    /// Do not fail for an unknown job
    #[arg(short = 'Q', long)]
    quiet: bool,
    #[command(flatten)]
    _clusters: SlurmClusters,
}

fn parse_signal(text: &str) -> Result<i32, &'static str> {
    LimitSignal::parse(text).map(|signal| signal.number).ok_or("expected a signal such as USR1 or 10")
}

impl ScancelArgs {
    /// One job that cannot be cancelled does not leave the others running.
    pub(super) fn run(self, cluster: &Rc<SlurmCluster>) -> Result<(), CliError> {
        let filter = JobFilter {
            users: self.user.iter().filter(|_| !self.me).cloned().collect(),
            is_only_own: true,
            names: self.name.clone(),
            partitions: self.partition.clone(),
            states: self.state.clone(),
            machines: self.nodelist.clone(),
            accounts: self.account.clone(),
            qos: self.qos.clone(),
            ..JobFilter::default()
        };
        let mut result = Ok(());
        let mut jobs = if self.jobs.is_empty() { keep_scripts(filter.find(cluster)?)? } else { Vec::new() };
        let mut finder = JobFinder::new(cluster);
        for id in expand_lists(&self.jobs)? {
            match finder.find(&id)? {
                Some(found) => jobs.extend(filter.select(found)?),
                None if self.quiet => {}
                None => {
                    note(format_args!("scancel: job {id} was not cancelled"));
                    result = result.and(Err(refuse_unknown_job(&id)));
                }
            }
        }
        jobs.retain(|job| !job.is_over());
        // Cancel the calling job last, because a script that cancels itself is stopped immediately.
        let calling_run = find_calling_run(&cluster.client);
        jobs.sort_by_cached_key(|job| {
            (Some(&job.summary().name) == calling_run.as_ref(), job.summary().name.clone(), job.element())
        });
        jobs.dedup_by_key(|job| job.id());
        for of_run in jobs.chunk_by(|a, b| a.summary().name == b.summary().name) {
            let done = match self.signal {
                // As in Slurm, SIGKILL for the whole job is a cancellation.
                Some(number) if number != 9 || self.batch => {
                    of_run.iter().try_for_each(|job| self.send_signal(job, number))
                }
                _ => cancel(of_run),
            };
            if let Err(error) = done {
                note(format_args!("scancel: job {} was not cancelled", of_run[0].array_id()));
                result = result.and(Err(error));
            }
        }
        result
    }

    /// Enters each instance of a job, where the launcher finds the processes.
    fn send_signal(&self, job: &SlurmJob, number: i32) -> Result<(), CliError> {
        let (client, name) = (job.client(), &job.summary().name);
        if job.state() != RUNNING {
            return Err(CliError::Usage(format!(
                "job {} is {}, so it cannot get a signal",
                job.id(),
                job.state()[0]
            )));
        }
        let target = if self.full {
            "full"
        } else if self.batch {
            "batch"
        } else {
            "steps"
        };
        if let Some(own) = find_calling_run(client) {
            let index = job.task.as_ref().map(|task| task.index.to_string());
            if own != *name || index != env::var(SLURM_ARRAY_TASK_ID).ok() {
                return Err(CliError::Usage(format!(
                    "a batch script can signal only itself; to signal job {}, set TIDEGATE_SERVER and TIDEGATE_TOKEN",
                    job.id()
                )));
            }
            let line = format!("exec \"${TIDEGATE_RANKS_LAUNCHER}\" ranks slurm signal {number} {target}");
            let args =
                ["--overlap", "--mpi=none", "--ntasks-per-node=1", "sh", "-c", &line].map(str::to_owned);
            return exit_with((run_slurm_part("srun", &args) != RankEnd::Code(0)).into());
        }
        let command = ["ranks", "slurm", "signal", &number.to_string(), target].map(str::to_owned).to_vec();
        for instance in 0..job.count_nodes() {
            let run = EnteredRun { name, element: job.element().or(Some(instance)) };
            let start = ExecStart { command: command.clone(), tidegate: true, terminal: None };
            let streams =
                CommandStreams { input: Box::new(io::empty()), reports_end: false, ..CommandStreams::own() };
            match exec(client, &run, start, streams, LocalSignals::Default) {
                // Accept 137 too: the signal may end the job before the command can report its exit code.
                Ok(0 | 137) => {}
                Err(CliError::Refused(problem)) if problem.status == 409 && instance > 0 => {}
                code => exit_with(code?)?,
            }
        }
        Ok(())
    }
}

/// Cancels these jobs of one run, with a single request if no other is left.
fn cancel(jobs: &[SlurmJob]) -> Result<(), CliError> {
    let run = jobs[0].summary();
    let is_all = jobs.len() as u64 >= u64::from(run.elements.queued) + u64::from(run.elements.running);
    let elements = if is_all { vec![None] } else { jobs.iter().map(SlurmJob::element).collect() };
    for element in elements {
        match jobs[0].client().cancel_run(&run.name, element) {
            // The job ended in the meantime.
            Err(ClientError::Refused(problem)) if problem.word() == "already-ended" => {}
            cancelled => drop(cancelled?),
        }
    }
    Ok(())
}

/// A filter spares the runs that Slurm would not have, such as a notebook or a pipeline.
fn keep_scripts(jobs: Vec<SlurmJob>) -> Result<Vec<SlurmJob>, CliError> {
    let mut scripts = Vec::new();
    for of_run in jobs.chunk_by(|a, b| a.summary().name == b.summary().name) {
        let name = &of_run[0].summary().name;
        if of_run[0].details()?.job["tidegate"]["slurm"].is_object() {
            scripts.extend_from_slice(of_run);
        } else {
            note(format_args!(
                "scancel: run {name} is no batch script, so it continues; `scancel {name}` ends it"
            ));
        }
    }
    Ok(scripts)
}

pub(super) fn refuse_unknown_job(id: &str) -> CliError {
    let detail = format!("Invalid job id specified: there is no job {id}; `squeue` and `sacct` list them");
    Problem::new(404, "not-found", "The job is unknown", detail).into()
}
