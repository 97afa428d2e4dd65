//! `scancel` cancels jobs, or sends them a signal.

use super::expand_lists;
use super::jobs::{JobFilter, JobFinder, SlurmClusters};
use super::machines::SlurmCluster;
use super::record::{RUNNING, SlurmJob};
use super::saved_login::{call_as_owner, find_saved_login};
use anyhow::Context;
use clap::Args;
use std::io::Read;
use std::rc::Rc;
use std::{env, io};
use tidegate_api::{ExecStart, Problem};
use tidegate_client::{Client, ClientError};
use tidegate_console::error::CliError;
use tidegate_console::exec::{CommandStreams, EnteredRun, LocalSignals, exec, exit_with};
use tidegate_console::global_options::find_calling_run;
use tidegate_console::output::note;
use tidegate_os::env_vars::{SLURM_ARRAY_TASK_ID, TIDEGATE_RANKS_LAUNCHER};
use tidegate_spec::LimitSignal;

const FILTERS: [&str; 8] = ["user", "me", "name", "partition", "state", "nodelist", "account", "qos"];

#[derive(Debug, Args)]
pub(crate) struct ScancelArgs {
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
    pub(crate) fn run(self, cluster: &Rc<SlurmCluster>) -> Result<(), CliError> {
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
        let index = job.task.as_ref().map(|task| task.index.to_string());
        if find_calling_run(client).as_ref() == Some(name) && index == env::var(SLURM_ARRAY_TASK_ID).ok() {
            let line = format!("exec \"${TIDEGATE_RANKS_LAUNCHER}\" ranks slurm signal {number} {target}");
            let args = ["--overlap", "--input=none", "--mpi=none", "--ntasks-per-node=1", "sh", "-c", &line]
                .map(str::to_owned);
            return exit_with((!super::launcher::run_part("srun", &args)?).into());
        }
        run_in_instances(
            &choose_entering_client(job)?,
            job,
            job.count_nodes(),
            &["signal", &number.to_string(), target],
        )
    }
}

/// Returns a client that may start commands in a job, which the token of a run may not.
pub(crate) fn choose_entering_client(job: &SlurmJob) -> Result<Client, CliError> {
    if find_calling_run(job.client()).is_none() {
        return Ok(job.client().clone());
    }
    find_saved_login(job.client()).ok_or_else(|| {
        CliError::Usage(format!(
            "a batch script can signal only itself; to signal job {}, set TIDEGATE_SERVER and TIDEGATE_TOKEN",
            job.id()
        ))
    })
}

/// Runs a part of the launcher in the first `count` instances of a job. Each gets an empty line, and their input ends at
/// the same moment, once each has printed something or has ended.
pub(crate) fn run_in_instances(
    client: &Client,
    job: &SlurmJob,
    count: u32,
    part: &[&str],
) -> Result<(), CliError> {
    let command: Vec<String> = ["ranks", "slurm"].iter().chain(part).map(|word| (*word).to_owned()).collect();
    std::thread::scope(|scope| {
        let (input, gate) = io::pipe().context("cannot create a pipe")?;
        let mut instances = Vec::new();
        for instance in 0..count {
            let (ready, stdout) = io::pipe().context("cannot create a pipe")?;
            let input =
                Box::new(io::Cursor::new("\n").chain(input.try_clone().context("cannot create a pipe")?));
            let streams = CommandStreams {
                input,
                stdout: Box::new(stdout),
                reports_end: false,
                ..CommandStreams::own()
            };
            let run = EnteredRun { name: &job.summary().name, element: job.element().or(Some(instance)) };
            let start = ExecStart { command: command.clone(), tidegate: true, terminal: None };
            instances.push((
                ready,
                scope.spawn(move || exec(client, &run, start, streams, LocalSignals::Default)),
            ));
        }
        for (ready, _) in &mut instances {
            // An instance that has ended prints nothing, and its result says why.
            drop(ready.read_exact(&mut [0]));
        }
        drop(gate);
        for (instance, (_ready, thread)) in instances.into_iter().enumerate() {
            match thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
                // Accept 137 too: the job may end before the command can report its exit code.
                Ok(0 | 137) => {}
                Err(CliError::Refused(problem)) if problem.status == 409 && instance > 0 => {}
                code => exit_with(code?)?,
            }
        }
        Ok(())
    })
}

/// Cancels these jobs of one run, with a single request if no other is left.
fn cancel(jobs: &[SlurmJob]) -> Result<(), CliError> {
    let run = jobs[0].summary();
    let is_all = jobs.len() as u64 >= u64::from(run.elements.queued) + u64::from(run.elements.running);
    let elements = if is_all { vec![None] } else { jobs.iter().map(SlurmJob::element).collect() };
    for element in elements {
        match call_as_owner(jobs[0].client(), &|client| client.cancel_run(&run.name, element)) {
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

pub(crate) fn refuse_unknown_job(id: &str) -> CliError {
    let advice = match id.split_once('.') {
        Some((job, step)) if step.parse::<u32>().is_ok() => {
            format!("a step cannot be named, but `scancel --signal=TERM {job}` ends all steps of its job")
        }
        _ => "`squeue` and `sacct` list them".to_owned(),
    };
    let detail = format!("Invalid job id specified: there is no job {id}; {advice}");
    Problem::new(404, "not-found", "The job is unknown", detail).into()
}
