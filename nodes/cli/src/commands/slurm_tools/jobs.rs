//! Finds runs, and describes them as Slurm's jobs. Each element of an array is a job.

use crate::commands::run::list::all_pages;
use crate::error::CliError;
use clap::Args;
use std::collections::BTreeMap;
use std::rc::Rc;
use tidegate_api::{ElementView, RunDetails, RunState, RunSummary, Timestamp};
use tidegate_client::{Client, ClientError, RunSelection};
use tidegate_os::env_vars::USER;
use tidegate_scheduler::message::End;
use tidegate_spec::ArrayIndices;

/// The name and the code of one of Slurm's states.
type SlurmState = [&'static str; 2];

const PENDING: SlurmState = ["PENDING", "PD"];
const RUNNING: SlurmState = ["RUNNING", "R"];
const COMPLETING: SlurmState = ["COMPLETING", "CG"];
const COMPLETED: SlurmState = ["COMPLETED", "CD"];
const CANCELLED: SlurmState = ["CANCELLED", "CA"];
const FAILED: SlurmState = ["FAILED", "F"];
const TIMEOUT: SlurmState = ["TIMEOUT", "TO"];
const OUT_OF_MEMORY: SlurmState = ["OUT_OF_MEMORY", "OOM"];
const STATES: [SlurmState; 8] =
    [PENDING, RUNNING, COMPLETING, COMPLETED, CANCELLED, FAILED, TIMEOUT, OUT_OF_MEMORY];

#[derive(Debug, Args)]
pub(super) struct SlurmClusters {
    #[arg(short = 'M', long = "clusters", value_name = "NAME", value_parser = ["all", "tidegate"])]
    _clusters: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct SlurmJobFilter {
    #[arg(short, long, alias = "job", value_delimiter = ',')]
    jobs: Vec<String>,
    #[arg(short, long)]
    user: Option<String>,
    #[command(flatten)]
    _clusters: SlurmClusters,
}

/// `JOB` or `JOB_INDEX`.
pub(super) struct SlurmJobId {
    pub(super) run: String,
    pub(super) index: Option<u32>,
}

impl SlurmJobId {
    pub(super) fn read(text: &str) -> Self {
        let task = text.split_once('_').filter(|(run, _)| run.parse::<u64>().is_ok());
        match task.and_then(|(run, index)| Some((run, index.parse().ok()?))) {
            Some((run, index)) => Self { run: run.to_owned(), index: Some(index) },
            None => Self { run: text.to_owned(), index: None },
        }
    }
}

pub(super) struct SlurmJob {
    pub(super) run: Rc<RunSummary>,
    /// Its index in an array.
    pub(super) index: Option<u32>,
    /// Its state and its end. `node` lists all its nodes.
    pub(super) element: ElementView,
}

impl SlurmJob {
    pub(super) fn state(&self) -> SlurmState {
        // The API tells the kinds of failures apart only by these words of the core.
        let has_ended =
            |end: End| self.element.result.as_ref().is_some_and(|result| result.contains(&end.to_string()));
        match self.element.state {
            RunState::Queued => PENDING,
            RunState::Preparing | RunState::Starting | RunState::Running | RunState::NotResponding => RUNNING,
            RunState::Finalizing | RunState::CancelRequested => COMPLETING,
            RunState::Completed => COMPLETED,
            RunState::Canceled => CANCELLED,
            RunState::Failed if has_ended(End::TimedOut) => TIMEOUT,
            RunState::Failed if has_ended(End::Signaled { signal: 9, out_of_memory: true }) => OUT_OF_MEMORY,
            RunState::Failed => FAILED,
        }
    }

    /// The job of a run that is no array.
    fn whole(run: RunSummary, instances: &[ElementView]) -> Self {
        let nodes: Vec<&str> = instances.iter().filter_map(|instance| instance.node.as_deref()).collect();
        let failed = instances.iter().find(|instance| instance.state == RunState::Failed);
        let element = ElementView {
            element: 0,
            state: run.state,
            node: (!nodes.is_empty()).then(|| nodes.join(",")),
            result: failed.map_or(&run.result, |failed| &failed.result).clone(),
            exit_code: failed.map_or(run.exit_code, |failed| failed.exit_code),
            started_at: run.started_at.clone(),
            ended_at: run.ended_at.clone(),
        };
        Self { run: Rc::new(run), index: None, element }
    }

    fn fetch_all(client: &Client, run: RunDetails) -> Result<Vec<Self>, ClientError> {
        let elements = all_pages(&|cursor| client.all_elements(&run.summary.name, cursor))?;
        if run.gang.is_some() || run.summary.count == 1 && run.job["tidegate"]["array"].is_null() {
            return Ok(vec![Self::whole(run.summary, &elements)]);
        }
        let indices = ArrayIndices::of_job(&run.job);
        let run = Rc::new(run.summary);
        let job = |element: ElementView| Self {
            run: run.clone(),
            index: Some(indices.index(element.element)),
            element,
        };
        Ok(elements.into_iter().map(job).collect())
    }
}

/// What a command lists unless it is given IDs.
pub(super) struct SlurmListing<'a> {
    pub(super) names: &'a [String],
    pub(super) is_only_own: bool,
    /// `None` leaves out the jobs that have ended.
    pub(super) since: Option<Timestamp>,
    /// Nodes cost requests for each run.
    pub(super) has_nodes: bool,
}

impl SlurmJobFilter {
    pub(super) fn of_user(user: Option<String>) -> Self {
        Self { jobs: Vec::new(), user, _clusters: SlurmClusters { _clusters: None } }
    }

    pub(super) fn find(
        &self,
        client: &Client,
        listing: &SlurmListing<'_>,
    ) -> Result<Vec<SlurmJob>, ClientError> {
        let mut jobs = Vec::new();
        for SlurmJobId { run, index } in self.jobs.iter().map(|id| SlurmJobId::read(id)) {
            let all = match client.run(&run, None) {
                // Like sacct, list nothing for an unknown job, or for a step such as `JOB.0`.
                Err(ClientError::Refused(problem)) if problem.status == 404 => continue,
                run => SlurmJob::fetch_all(client, run?)?,
            };
            jobs.extend(all.into_iter().filter(|job| index.is_none() || job.index == index));
        }
        if self.jobs.is_empty() {
            for run in self.list(client, listing)? {
                if run.count > 1 || listing.has_nodes && run.state != RunState::Queued {
                    jobs.extend(SlurmJob::fetch_all(client, client.run(&run.name, None)?)?);
                } else {
                    jobs.push(SlurmJob::whole(run, &[]));
                }
            }
        }
        jobs.retain(|job| listing.names.is_empty() || listing.names.contains(job_name(&job.run)));
        Ok(jobs)
    }

    /// The runs in the order of their submission.
    fn list(&self, client: &Client, listing: &SlurmListing<'_>) -> Result<Vec<RunSummary>, ClientError> {
        // People write `-u $USER`, whatever their name is on the server.
        let owner = self.user.clone().filter(|user| std::env::var(USER).ok().as_ref() != Some(user));
        let mine = owner.is_none() && (listing.is_only_own || self.user.is_some());
        let all = RunSelection { owner, mine, ..RunSelection::default() };
        let open = RunState::ALL.iter().filter(|state| !state.is_over()).map(RunState::to_string);
        let open = RunSelection { states: open.collect(), ..all.clone() };
        let selections = match (&listing.since, listing.names) {
            (None, _) => vec![open],
            (Some(since), []) => vec![open, RunSelection { since: Some(since.0.clone()), ..all }],
            // A workflow must also see the end of a job that it has submitted long ago.
            (Some(_), names) => {
                names.iter().map(|name| RunSelection { text: Some(name.clone()), ..all.clone() }).collect()
            }
        };
        let micros = |moment: &Option<Timestamp>| moment.as_ref().and_then(Timestamp::micros);
        let mut runs = BTreeMap::new();
        for selection in &selections {
            for run in all_pages(&|cursor| client.runs(selection, 1000, cursor))? {
                if run.ended_at.is_none() || micros(&run.ended_at) >= micros(&listing.since) {
                    runs.insert((micros(&run.submitted_at), run.name.clone()), run);
                }
            }
        }
        Ok(runs.into_values().collect())
    }
}

pub(super) fn job_name(run: &RunSummary) -> &String {
    run.display_name.as_ref().unwrap_or(&run.name)
}

/// Keeps the jobs in one of these states, or all if none is named.
pub(super) fn keep_states(jobs: &mut Vec<SlurmJob>, wanted: &[String]) -> Result<(), CliError> {
    let means = |token: &str, state: SlurmState| {
        state.iter().chain(&["all"]).any(|name| name.eq_ignore_ascii_case(token))
    };
    if let Some(unknown) = wanted.iter().find(|name| !STATES.iter().any(|state| means(name, *state))) {
        let known = STATES.map(|[name, _]| name).join(", ");
        return Err(CliError::Usage(format!(
            "the state `{unknown}` has no counterpart in Tidegate, which has {known}"
        )));
    }
    jobs.retain(|job| wanted.is_empty() || wanted.iter().any(|name| means(name, job.state())));
    Ok(())
}
