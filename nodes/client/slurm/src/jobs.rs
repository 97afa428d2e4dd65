//! Finds the jobs that a command names by their IDs, or selects by filters.

use super::expand_lists;
use super::listing::list_open_states;
use super::machines::SlurmCluster;
use super::record::{JobRun, STATES, SlurmJob, SlurmState, split_task_name};
use super::times::{to_seconds, to_wall};
use clap::Args;
use std::collections::BTreeMap;
use std::env;
use std::rc::Rc;
use tidegate_api::{RunDetails, RunSummary, Timestamp, format_wall};
use tidegate_client::{Client, ClientError, RunSelection};
use tidegate_console::error::CliError;
use tidegate_console::global_options::{GlobalOptions, find_calling_run};
use tidegate_console::paging::all_pages;
use tidegate_os::env_vars::{SLURM_ARRAY_JOB_ID, SLURM_ARRAY_TASK_ID, SLURM_JOB_ID, USER};
use tidegate_types::limits::agreed;
use tidegate_types::sorting::CompactSort;

/// The lower bound of the job IDs that `sbatch` assigns.
const LOWEST_ID: u64 = 100_000_000;
/// The Slurm states that filters accept, but that no run ever has.
const UNUSED_STATES: &str = "BF BOOT_FAIL CF CONFIGURING DL DEADLINE RD RESV_DEL_HOLD RF REQUEUE_FED RH \
    REQUEUE_HOLD RQ REQUEUED RS RESIZING RV REVOKED SI SIGNALING SE SPECIAL_EXIT SO STAGE_OUT ST STOPPED S SUSPENDED";

#[derive(Debug, Args)]
pub(crate) struct SlurmClusters {
    #[arg(short = 'M', long = "clusters", alias = "cluster", value_name = "NAME", id = "clusters")]
    _clusters: Option<String>,
}

/// Selects the jobs that a command acts on. An empty list matches everything.
#[derive(Default)]
pub(crate) struct JobFilter {
    pub(crate) ids: Vec<String>,
    pub(crate) users: Vec<String>,
    /// Whether only the caller's jobs match when no IDs or users are given.
    pub(crate) is_only_own: bool,
    pub(crate) names: Vec<String>,
    pub(crate) partitions: Vec<String>,
    pub(crate) states: Vec<String>,
    pub(crate) machines: Vec<String>,
    pub(crate) accounts: Vec<String>,
    pub(crate) qos: Vec<String>,
    pub(crate) reservations: Vec<String>,
    /// The ended runs to include. `None` excludes all ended runs.
    pub(crate) history: Option<JobHistory>,
}

/// Selects the ended runs to list. The server can only search by submission time.
#[derive(Clone, Copy)]
pub(crate) struct JobHistory {
    pub(crate) submitted_since: u64,
    pub(crate) ended_since: u64,
}

impl JobFilter {
    pub(crate) fn find(&self, cluster: &Rc<SlurmCluster>) -> Result<Vec<SlurmJob>, CliError> {
        check_states(&self.states)?;
        let mut jobs = Vec::new();
        let mut finder = JobFinder::new(cluster);
        for id in expand_lists(&self.ids)? {
            jobs.extend(finder.find(&id)?.unwrap_or_default());
        }
        if self.ids.is_empty() {
            let mut runs = self.list_runs(&cluster.client)?;
            // Filter by name early too, because expanding an array into tasks costs extra requests.
            runs.retain(|run| {
                self.names.is_empty() || self.names.contains(run.display_name.as_ref().unwrap_or(&run.name))
            });
            jobs = JobRun::expand_list(cluster, runs)?;
        }
        self.select(jobs)
    }

    /// Keeps the jobs that fit all filters but the IDs.
    pub(crate) fn select(&self, jobs: Vec<SlurmJob>) -> Result<Vec<SlurmJob>, CliError> {
        check_states(&self.states)?;
        let machines = expand_lists(&self.machines)?;
        let allows = |list: &[String], value: &str| list.is_empty() || list.iter().any(|one| one == value);
        let mut selected = Vec::new();
        for job in jobs {
            let RunSummary { owner, .. } = job.summary();
            let fits = allows(&self.names, job.name())
                && (allows(&self.users, owner) || self.users.iter().any(|user| is_own_name(user)))
                && (self.partitions.is_empty() || job.is_in_any_partition(&self.partitions)?)
                && (self.states.is_empty() || self.states.iter().any(|name| names_state(name, job.state())))
                && (machines.is_empty() || job.list_machines()?.iter().any(|name| machines.contains(name)))
                && (self.accounts.is_empty()
                    || has_name(&self.accounts, job.find_account()?)
                    || has_name(&self.accounts, job.find_team()?))
                && (self.reservations.is_empty() || has_name(&self.reservations, job.find_reservation()?))
                && (self.qos.is_empty() || allows(&self.qos, job.find_qos()?));
            selected.extend(fits.then_some(job));
        }
        Ok(selected)
    }

    /// Returns the runs in the order of their submission.
    fn list_runs(&self, client: &Client) -> Result<Vec<RunSummary>, ClientError> {
        let of_user = |user: &String| {
            let mine = is_own_name(user);
            RunSelection { owner: (!mine).then(|| user.clone()), mine, ..RunSelection::default() }
        };
        let mut owners: Vec<RunSelection> = self.users.iter().map(of_user).collect();
        if owners.is_empty() {
            owners.push(RunSelection { mine: self.is_only_own, ..RunSelection::default() });
        }
        let mut selections = Vec::new();
        for all in owners {
            match (self.history, &self.names[..]) {
                (None, _) => {}
                (Some(history), []) => {
                    let since = Some(format_wall(to_wall(history.submitted_since)));
                    selections.push(RunSelection { since, ..all.clone() });
                }
                // With job names, apply no limit on the submission time, so that a workflow sees the end of a job that
                // it submitted long ago.
                (Some(_), names) => {
                    selections.extend(
                        names.iter().map(|name| RunSelection { text: Some(name.clone()), ..all.clone() }),
                    );
                }
            }
            // Query unfinished runs last, so that their entries, which include the wait reasons, replace earlier
            // duplicates.
            selections.push(RunSelection { states: list_open_states(), reasons: true, ..all });
        }
        let ended_since = self.history.map_or(0, |history| history.ended_since);
        let mut runs = BTreeMap::new();
        for selection in &selections {
            for run in all_pages(&|cursor| client.runs(selection, 1000, cursor))? {
                if to_seconds(run.ended_at.as_ref()).is_none_or(|end| end >= ended_since) {
                    runs.insert(
                        (run.submitted_at.as_ref().and_then(Timestamp::micros), run.name.clone()),
                        run,
                    );
                }
            }
        }
        Ok(runs.into_values().collect())
    }
}

fn has_name(list: &[String], name: Option<&str>) -> bool {
    name.is_some_and(|name| list.iter().any(|one| one.eq_ignore_ascii_case(name)))
}

/// People write `-u $USER`, whatever their name is on the server.
pub(crate) fn is_own_name(user: &str) -> bool {
    env::var(USER).is_ok_and(|own| own == user)
}

fn names_state(name: &str, state: SlurmState) -> bool {
    state.iter().chain(&["all"]).any(|known| known.eq_ignore_ascii_case(name))
}

fn check_states(names: &[String]) -> Result<(), CliError> {
    let is_known = |name: &str| {
        STATES.iter().any(|state| names_state(name, *state))
            || UNUSED_STATES.split(' ').any(|known| known.eq_ignore_ascii_case(name))
    };
    let Some(unknown) = names.iter().find(|name| !is_known(name)) else { return Ok(()) };
    let known = STATES.map(|[name, _]| name).join(", ");
    Err(CliError::Usage(format!("the state `{unknown}` has no counterpart in Tidegate, which has {known}")))
}

/// The location, among Tidegate's runs, of the job or array task that a Slurm ID names.
#[derive(Debug)]
pub struct JobReference {
    pub run: String,
    /// The index of the task's element, if the run has several tasks.
    pub element: Option<u32>,
    pub index: Option<u32>,
}

/// Looks up a job's ID for a dependency. The list is empty if the ID is unknown.
pub fn find_job_references(global: &GlobalOptions, id: &str) -> Result<Vec<JobReference>, CliError> {
    let cluster = SlurmCluster::connect(global)?;
    let jobs = JobFinder::new(&cluster).find(id)?.unwrap_or_default();
    let to_reference = |job: SlurmJob| JobReference {
        run: job.summary().name.clone(),
        element: job.element().filter(|_| job.summary().count > 1),
        index: job.task.as_ref().map(|task| task.index),
    };
    Ok(jobs.into_iter().map(to_reference).collect())
}

/// Finds jobs by ID. Each run is fetched only once, because tools often name many tasks of one array.
pub(crate) struct JobFinder<'a> {
    cluster: &'a Rc<SlurmCluster>,
    runs: BTreeMap<String, Option<Vec<SlurmJob>>>,
}

impl<'a> JobFinder<'a> {
    pub(crate) fn new(cluster: &'a Rc<SlurmCluster>) -> JobFinder<'a> {
        JobFinder { cluster, runs: BTreeMap::new() }
    }

    /// Finds a job, all tasks of an array, or one task by `JOB_INDEX` or by its own number. `None` if the ID is unknown, as
    /// that of a step is.
    pub(crate) fn find(&mut self, id: &str) -> Result<Option<Vec<SlurmJob>>, ClientError> {
        let id = id.strip_suffix("_*").unwrap_or(id);
        let task = id.split_once('_').filter(|(array, _)| array.parse::<u64>().is_ok());
        let (mut name, mut index) =
            match task.and_then(|(array, index)| Some((array, index.parse::<u32>().ok()?))) {
                Some((array, index)) => (array.to_owned(), Some(index)),
                None => (id.to_owned(), None),
            };
        // If a run's name is not a number, its script sees Slurm job IDs that differ from the name. Map those IDs back
        // to the run.
        let is_value_of = |variable: &str| env::var(variable).is_ok_and(|value| value == name);
        let is_own_job = is_value_of(SLURM_JOB_ID) && !is_value_of(SLURM_ARRAY_JOB_ID);
        if let Some(calling_run) =
            find_calling_run(&self.cluster.client).filter(|_| is_own_job || is_value_of(SLURM_ARRAY_JOB_ID))
        {
            let is_own_array = |array: &&str| env::var(SLURM_ARRAY_JOB_ID).is_ok_and(|id| id == *array);
            name = split_task_name(&calling_run)
                .map(|(array, _)| array)
                .filter(is_own_array)
                .unwrap_or(&calling_run)
                .to_owned();
            index = index.or(env::var(SLURM_ARRAY_TASK_ID)
                .ok()
                .filter(|_| is_own_job)
                .and_then(|calling_run| calling_run.parse().ok()));
        }
        let has_index = |job: &SlurmJob| index.is_none() || job.task.as_ref().map(|task| task.index) == index;
        if let Some(jobs) = self.fetch_run(&name)? {
            return Ok(Some(jobs.iter().filter(|job| has_index(job)).cloned().collect()));
        }
        let Some(number) = id.parse::<u64>().ok().filter(|number| *number > LOWEST_ID) else {
            return Ok(None);
        };
        let Some(array) = find_preceding_run(&self.cluster.client, number)? else { return Ok(None) };
        let task = self.fetch_run(&array)?.into_iter().flatten().find(|job| job.number() == id);
        Ok(task.map(|task| vec![task.clone()]))
    }

    fn fetch_run(&mut self, name: &str) -> Result<Option<&Vec<SlurmJob>>, ClientError> {
        if !self.runs.contains_key(name) {
            let to_jobs = |run: RunDetails| JobRun::from_details(self.cluster, run).into_jobs();
            let jobs = match self.cluster.client.run(name, None) {
                Err(ClientError::Refused(problem)) if problem.status == 404 => {
                    self.fetch_split_array(name)?
                }
                run => Some(to_jobs(run?)?),
            };
            self.runs.insert(name.to_owned(), jobs);
        }
        Ok(self.runs[name].as_ref())
    }

    /// Finds the tasks of an array that was submitted as one run for each.
    fn fetch_split_array(&self, id: &str) -> Result<Option<Vec<SlurmJob>>, ClientError> {
        let selection = RunSelection { text: Some(format!("{id}_")), ..RunSelection::default() };
        let mut runs = all_pages(&|cursor| self.cluster.client.runs(&selection, 1000, cursor))?;
        runs.retain(|run| split_task_name(&run.name).is_some_and(|(array, _)| array == id));
        let mut jobs = JobRun::expand_list(self.cluster, runs)?;
        jobs.compact_sort_by_key(|job| job.task.as_ref().map(|task| task.index));
        Ok(Some(jobs).filter(|jobs| !jobs.is_empty()))
    }
}

/// Finds the array that may have a task with this number. IDs rise, so it is the newest run with a lower one.
fn find_preceding_run(client: &Client, number: u64) -> Result<Option<String>, ClientError> {
    let candidates = number.saturating_sub(agreed::ELEMENTS.into())..number;
    let mut cursor = None;
    loop {
        let page = client.runs(&RunSelection::default(), 1000, cursor)?;
        // Take the maximum, because jobs that are submitted concurrently may arrive out of ID order.
        let numbers = page.items.iter().filter_map(|run| {
            split_task_name(&run.name).map_or(run.name.as_str(), |(array, _)| array).parse::<u64>().ok()
        });
        let found = numbers.filter(|first| candidates.contains(first)).max();
        cursor = page.next_cursor;
        if found.is_some() || cursor.is_none() {
            return Ok(found.map(|first| first.to_string()));
        }
    }
}
