//! The record of a job, which all of Slurm's commands print from. Each task of an array is a job.
//!
//! A list of runs has a job's name and state. Everything else is fetched when a field first needs it, for
//! many jobs of the list at once.

mod names;
mod waiting;

use super::SCRIPT_PROPERTY;
use super::listing::RunListing;
use super::machines::{
    SlurmCluster, fetch_once, find_gpu_type, format_gpu_model, format_gres_prefix, name_machine,
};
use super::times::{now, to_seconds};
use serde_json::Value;
use std::cell::OnceCell;
use std::path::Path;
use std::rc::Rc;
use tidegate_api::{AttemptView, DependsOnName, ElementView, RunDetails, RunState, RunSummary};
use tidegate_client::{Client, ClientError};
use tidegate_console::paging::all_pages;
use tidegate_spec::{ArrayIndices, compress_host_list};
use tidegate_types::event::requeue_reason;
use tidegate_types::message::End;

/// The name and the code of one of Slurm's states.
pub(crate) type SlurmState = [&'static str; 2];

pub(crate) const PENDING: SlurmState = ["PENDING", "PD"];
pub(crate) const RUNNING: SlurmState = ["RUNNING", "R"];
const COMPLETING: SlurmState = ["COMPLETING", "CG"];
pub(crate) const COMPLETED: SlurmState = ["COMPLETED", "CD"];
pub(crate) const CANCELLED: SlurmState = ["CANCELLED", "CA"];
const FAILED: SlurmState = ["FAILED", "F"];
const TIMEOUT: SlurmState = ["TIMEOUT", "TO"];
const OUT_OF_MEMORY: SlurmState = ["OUT_OF_MEMORY", "OOM"];
const PREEMPTED: SlurmState = ["PREEMPTED", "PR"];
const NODE_FAIL: SlurmState = ["NODE_FAIL", "NF"];
pub(crate) const STATES: [SlurmState; 10] = [
    PENDING,
    RUNNING,
    COMPLETING,
    COMPLETED,
    CANCELLED,
    FAILED,
    TIMEOUT,
    OUT_OF_MEMORY,
    PREEMPTED,
    NODE_FAIL,
];

/// A run, which the tasks of an array share.
pub(crate) struct JobRun {
    pub(crate) cluster: Rc<SlurmCluster>,
    pub(crate) summary: RunSummary,
    source: JobOrigin,
    estimated_start: OnceCell<Option<u64>>,
}

/// Where a run's details and the reasons for its wait come from.
enum JobOrigin {
    /// The run was in a list, which has its reasons.
    Listed { listing: Rc<RunListing>, details: OnceCell<Box<RunDetails>> },
    /// The run was fetched by its name.
    Named { details: Box<RunDetails>, reasons: OnceCell<Vec<Value>> },
}

/// A job's place in its array.
#[derive(Clone)]
pub(crate) struct ArrayTask {
    pub(crate) array: String,
    pub(crate) index: u32,
    /// Its own `SLURM_JOB_ID`, if the array's name is a number.
    pub(crate) number: Option<u64>,
    /// Its element of the run.
    pub(crate) element: Option<u32>,
}

#[derive(Clone)]
pub(crate) struct SlurmJob {
    pub(crate) run: Rc<JobRun>,
    pub(crate) task: Option<ArrayTask>,
    /// Its state and its end. If it has several instances, `node` lists their nodes.
    progress: ElementView,
    /// The latest attempt of an array task.
    attempt: OnceCell<Option<AttemptView>>,
}

/// Splits the name of an array task that is a run of its own into the array's ID and the index.
pub(crate) fn split_task_name(name: &str) -> Option<(&str, u32)> {
    let (array, index) = name.split_once('_').filter(|(array, _)| array.parse::<u64>().is_ok())?;
    Some((array, index.parse().ok()?))
}

impl JobRun {
    /// Returns the jobs of listed `runs`.
    pub(crate) fn expand_list(
        cluster: &Rc<SlurmCluster>,
        runs: Vec<RunSummary>,
    ) -> Result<Vec<SlurmJob>, ClientError> {
        let listing = Rc::new(RunListing::new(&runs));
        let mut jobs = Vec::new();
        for summary in runs {
            let source = JobOrigin::Listed { listing: listing.clone(), details: OnceCell::new() };
            let run = JobRun { cluster: cluster.clone(), summary, source, estimated_start: OnceCell::new() };
            jobs.extend(run.into_jobs()?);
        }
        Ok(jobs)
    }

    pub(crate) fn from_details(cluster: &Rc<SlurmCluster>, details: RunDetails) -> JobRun {
        let summary = details.summary.clone();
        let source = JobOrigin::Named { details: Box::new(details), reasons: OnceCell::new() };
        JobRun { cluster: cluster.clone(), summary, source, estimated_start: OnceCell::new() }
    }

    fn fetch_details(&self) -> Result<&RunDetails, ClientError> {
        match &self.source {
            JobOrigin::Listed { listing, details } => Ok(fetch_once(details, || {
                listing.take_details(&self.cluster.client, &self.summary).map(Box::new)
            })?),
            JobOrigin::Named { details, .. } => Ok(details),
        }
    }

    /// Returns the run's one job, or the tasks of an array.
    pub(crate) fn into_jobs(self) -> Result<Vec<SlurmJob>, ClientError> {
        let Some((array, index)) = split_task_name(&self.summary.name) else { return self.list_jobs() };
        let own_id = self.fetch_details()?.job["environment_variables"]["SLURM_JOB_ID"].as_str();
        let task = own_id.and_then(|id| id.parse().ok()).map(|number| ArrayTask {
            array: array.to_owned(),
            index,
            number: Some(number),
            element: None,
        });
        let mut jobs = self.list_jobs()?;
        if let [job] = jobs.as_mut_slice()
            && task.is_some()
        {
            job.task = task;
        }
        Ok(jobs)
    }

    fn list_jobs(self) -> Result<Vec<SlurmJob>, ClientError> {
        let run = Rc::new(self);
        let RunSummary { name, count, .. } = &run.summary;
        let known = match &run.source {
            JobOrigin::Listed { details, .. } => details.get(),
            JobOrigin::Named { details, .. } => Some(details),
        };
        let has_indices = known.is_some_and(|details| !details.job["tidegate"]["array"].is_null());
        if *count == 1 && !has_indices {
            return Ok(vec![SlurmJob::from_whole_run(&run, &[])]);
        }
        let elements = all_pages(&|cursor| run.cluster.client.all_elements(name, cursor))?;
        let details = run.fetch_details()?;
        if details.gang.is_some() {
            return Ok(vec![SlurmJob::from_whole_run(&run, &elements)]);
        }
        let indices = ArrayIndices::of_job(&details.job);
        let to_job = |progress: ElementView| {
            let element = progress.element;
            let number =
                name.parse::<u32>().ok().map(|first| u64::from(first) + u64::from((element + 1) % count));
            let task = ArrayTask {
                array: name.clone(),
                index: indices.index(element),
                number,
                element: Some(element),
            };
            SlurmJob { run: run.clone(), task: Some(task), progress, attempt: OnceCell::new() }
        };
        Ok(elements.into_iter().map(to_job).collect())
    }
}

impl SlurmJob {
    fn from_whole_run(run: &Rc<JobRun>, instances: &[ElementView]) -> SlurmJob {
        let summary = &run.summary;
        let nodes: Vec<&str> = instances.iter().filter_map(|instance| instance.node.as_deref()).collect();
        let failed = instances.iter().find(|instance| instance.state == RunState::Failed);
        let progress = ElementView {
            element: 0,
            state: summary.state,
            node: (!nodes.is_empty()).then(|| nodes.join(",")),
            result: failed.map_or(&summary.result, |failed| &failed.result).clone(),
            exit_code: failed.map_or(summary.exit_code, |failed| failed.exit_code),
            started_at: None,
            ended_at: summary.ended_at.clone(),
        };
        SlurmJob { run: run.clone(), task: None, progress, attempt: OnceCell::new() }
    }

    pub(crate) fn client(&self) -> &Client {
        &self.run.cluster.client
    }

    pub(crate) fn summary(&self) -> &RunSummary {
        &self.run.summary
    }

    pub(crate) fn details(&self) -> Result<&RunDetails, ClientError> {
        self.run.fetch_details()
    }

    /// The element of the run, if the job is only one.
    pub(crate) fn element(&self) -> Option<u32> {
        self.task.as_ref()?.element
    }

    /// `JOB` or `JOB_INDEX`.
    pub(crate) fn id(&self) -> String {
        self.task
            .as_ref()
            .map_or_else(|| self.summary().name.clone(), |task| format!("{}_{}", task.array, task.index))
    }

    /// The `SLURM_JOB_ID` of its script.
    pub(crate) fn number(&self) -> String {
        self.task.as_ref().and_then(|task| task.number).map_or_else(|| self.id(), |number| number.to_string())
    }

    pub(crate) fn array_id(&self) -> &str {
        self.task.as_ref().map_or(&self.summary().name, |task| &task.array)
    }

    pub(crate) fn name(&self) -> &str {
        self.summary().display_name.as_ref().unwrap_or(&self.summary().name)
    }

    pub(crate) fn is_over(&self) -> bool {
        self.progress.state.is_over()
    }

    /// The API tells the kinds of failures apart only by these words of the core.
    fn has_ended_as(&self, end: &End) -> bool {
        self.progress.result.as_ref().is_some_and(|result| result.contains(&end.to_string()))
    }

    pub(crate) fn state(&self) -> SlurmState {
        match self.progress.state {
            RunState::Queued => PENDING,
            RunState::Preparing | RunState::Starting | RunState::Running | RunState::NotResponding => RUNNING,
            RunState::Finalizing | RunState::CancelRequested => COMPLETING,
            RunState::Completed => COMPLETED,
            RunState::Canceled => CANCELLED,
            RunState::Failed if self.has_ended_as(&End::TimedOut) => TIMEOUT,
            RunState::Failed if self.has_ended_as(&End::Signaled { signal: 9, out_of_memory: true }) => {
                OUT_OF_MEMORY
            }
            RunState::Failed if self.progress.exit_code.is_none() && self.was_stopped() => PREEMPTED,
            RunState::Failed if self.progress.exit_code.is_none() && self.starts_once().unwrap_or(false) => {
                let lacks_reason = |end: fn(String) -> End| !self.has_ended_as(&end(String::new()));
                if lacks_reason(|reason| End::CannotStart { reason })
                    && lacks_reason(|reason| End::Stalled { reason })
                {
                    NODE_FAIL
                } else {
                    FAILED
                }
            }
            RunState::Failed => FAILED,
        }
    }

    /// Returns the exit code, and the signal that has ended the script.
    pub(crate) fn find_exit(&self) -> (i32, i32) {
        let code = self.progress.exit_code.unwrap_or((self.state() == FAILED).into());
        let signal = code - 128;
        let is_signal = signal > 0 && self.has_ended_as(&End::Signaled { signal, out_of_memory: false });
        if is_signal { (0, signal) } else { (code, 0) }
    }

    pub(crate) fn format_exit(&self) -> String {
        let (code, signal) = self.find_exit();
        format!("{code}:{signal}")
    }

    /// Says why the job waits or has failed.
    pub(crate) fn find_reason(&self) -> Result<&'static str, ClientError> {
        Ok(match self.state() {
            PENDING => self.find_wait_reason()?,
            TIMEOUT => "TimeLimit",
            OUT_OF_MEMORY => "OutOfMemory",
            FAILED if self.progress.exit_code.is_some() => "NonZeroExitCode",
            FAILED => "JobLaunchFailure",
            _ => "None",
        })
    }

    /// Returns the latest attempt, unless the job waits for another one.
    pub(crate) fn fetch_attempt(&self) -> Result<Option<&AttemptView>, ClientError> {
        match self.element() {
            _ if self.state() == PENDING => Ok(None),
            None if self.attempt.get().is_none() => Ok(self.details()?.attempts.last()),
            element => {
                let fetch = || Ok(self.client().run(&self.summary().name, element)?.attempts.pop());
                Ok(fetch_once(&self.attempt, fetch)?.as_ref())
            }
        }
    }

    pub(crate) fn submit_time(&self) -> Option<u64> {
        to_seconds(self.summary().submitted_at.as_ref())
    }

    /// Returns when the latest attempt has started. Like Slurm's, the times begin again after a requeue.
    pub(crate) fn find_start(&self) -> Result<Option<u64>, ClientError> {
        Ok(to_seconds(match &self.progress.started_at {
            Some(start) => Some(start),
            // A pipeline has no attempts, so use the start time of the run itself.
            None if self.summary().pool.is_empty() => self.summary().started_at.as_ref(),
            None => self.fetch_attempt()?.and_then(|attempt| attempt.started_at.as_ref()),
        }))
    }

    pub(crate) fn end_time(&self) -> Option<u64> {
        to_seconds(self.progress.ended_at.as_ref().or(self.summary().ended_at.as_ref()))
    }

    /// Returns the start, or the earliest start of a job that waits for one.
    pub(crate) fn predict_start(&self) -> Result<Option<u64>, ClientError> {
        Ok(self.find_start()?.or(to_seconds(self.summary().deferred_until.as_ref())))
    }

    /// Returns the end, or the moment at which the time limit is reached.
    pub(crate) fn predict_end(&self) -> Result<Option<u64>, ClientError> {
        let at_limit = self.find_start()?.zip(self.find_time_limit()?).map(|(start, limit)| start + limit);
        Ok(self.end_time().or(at_limit))
    }

    pub(crate) fn find_elapsed(&self) -> Result<u64, ClientError> {
        Ok(self.find_start()?.map_or(0, |start| self.end_time().unwrap_or_else(now).saturating_sub(start)))
    }

    pub(crate) fn find_time_limit(&self) -> Result<Option<u64>, ClientError> {
        let run = self.details()?;
        Ok(run.settings.timeout.or(run.job["limits"]["timeout"].as_u64()).filter(|seconds| *seconds > 0))
    }

    /// Returns the nodes by Tidegate's names, such as `n7`.
    fn list_nodes(&self) -> Result<Vec<&str>, ClientError> {
        Ok(match &self.progress.node {
            Some(nodes) => nodes.split(',').collect(),
            None if self.element().is_some() => Vec::new(),
            None => self.fetch_attempt()?.map(|attempt| attempt.node.as_str()).into_iter().collect(),
        })
    }

    pub(crate) fn list_machines(&self) -> Result<Vec<String>, ClientError> {
        let name =
            |node: &str| Ok(self.run.cluster.fetch_nodes()?.get(node).map_or(node, name_machine).to_owned());
        self.list_nodes()?.into_iter().map(name).collect()
    }

    pub(crate) fn format_machines(&self) -> Result<String, ClientError> {
        // Remove duplicates, because several instances can share a machine.
        let mut names = self.list_machines()?;
        let mut seen = std::collections::BTreeSet::new();
        names.retain(|name| seen.insert(name.clone()));
        Ok(compress_host_list(&names))
    }

    pub(crate) fn count_nodes(&self) -> u32 {
        if self.element().is_some() { 1 } else { self.summary().count }
    }

    pub(crate) fn count_cpus(&self) -> Result<u64, ClientError> {
        let run = self.details()?;
        let mut of_whole_nodes = 0;
        if run.need.whole_node {
            let all = self.run.cluster.fetch_nodes()?;
            of_whole_nodes = self
                .list_nodes()?
                .iter()
                .filter_map(|node| all.get(*node))
                .map(|node| u64::from(node.vcpu))
                .sum();
        }
        Ok(of_whole_nodes.max(u64::from(run.need.vcpu.max(1)) * u64::from(self.count_nodes())))
    }

    /// Returns one of the settings in `tidegate.slurm`.
    pub(crate) fn find_setting(&self, name: &str) -> Result<&Value, ClientError> {
        Ok(&self.details()?.job["tidegate"]["slurm"][name])
    }

    pub(crate) fn count_tasks(&self) -> Result<u64, ClientError> {
        let by_nodes =
            self.find_setting("ntasks_per_node")?.as_u64().unwrap_or(1) * u64::from(self.count_nodes());
        Ok(self.find_setting("ntasks")?.as_u64().unwrap_or(by_nodes))
    }

    pub(crate) fn count_cpus_per_task(&self) -> Result<u64, ClientError> {
        Ok(self.find_setting("cpus_per_task")?.as_u64().unwrap_or(1))
    }

    /// Formats the memory of so many of its nodes, as in `500M` or `2G`.
    pub(crate) fn format_memory(&self, nodes: u32) -> Result<String, ClientError> {
        Ok(match self.details()?.need.memory_mib * u64::from(nodes) {
            0 => "0".to_owned(),
            mebibytes if mebibytes % 1024 == 0 => format!("{}G", mebibytes / 1024),
            mebibytes => format!("{mebibytes}M"),
        })
    }

    /// Formats the GPUs of each node, as in `gres:gpu:a100:2`.
    pub(crate) fn format_gpus(&self) -> Result<Option<String>, ClientError> {
        let Some(count) = self.summary().gpus else { return Ok(None) };
        let model =
            self.details()?.settings.require.get("gpu").map(|model| format!("{}:", format_gpu_model(model)));
        Ok(Some(format!("gres:gpu:{}{count}", model.unwrap_or_default())))
    }

    /// Formats the resources of all nodes together, as in `cpu=8,gres/gpu=2,mem=1000M,node=2`.
    pub(crate) fn format_resources(&self) -> Result<String, ClientError> {
        let nodes = self.count_nodes();
        let gpus = self.summary().gpus.map(|each| format!(",gres/gpu={}", each * f64::from(nodes)));
        let memory =
            Some(self.format_memory(nodes)?).filter(|text| text != "0").map(|text| format!(",mem={text}"));
        Ok(format!(
            "cpu={}{}{},node={nodes}",
            self.count_cpus()?,
            gpus.unwrap_or_default(),
            memory.unwrap_or_default()
        ))
    }

    fn find_variable(&self, name: &str) -> Result<Option<&str>, ClientError> {
        Ok(self.details()?.job["environment_variables"][name].as_str())
    }

    /// Returns whether the last attempt was stopped, and did not end by itself.
    fn was_stopped(&self) -> bool {
        self.progress.result.as_ref().is_some_and(|result| result.starts_with(&End::Stopped.to_string()))
    }

    /// Returns whether the job has `--no-requeue`.
    pub(crate) fn starts_once(&self) -> Result<bool, ClientError> {
        Ok(self.find_variable(tidegate_os::env_vars::SLURM_NO_REQUEUE)?.is_some())
    }

    /// Returns the job as it was in each attempt before the current one, with the state in which that attempt ended.
    pub(crate) fn list_earlier_attempts(&self) -> Result<Vec<(SlurmJob, &'static str)>, ClientError> {
        let mut attempts = self.client().run(&self.summary().name, self.element())?.attempts;
        if self.state() != PENDING {
            attempts.pop();
        }
        let rewind = |attempt: AttemptView| {
            let AttemptView { node, result, exit_code, started_at, ended_at, .. } = attempt.clone();
            let is_preempted = result.as_deref().and_then(requeue_reason::cause).is_some();
            let progress = ElementView {
                element: self.progress.element,
                state: RunState::Failed,
                node: Some(node),
                result,
                exit_code: exit_code.or(Some(0)),
                started_at,
                ended_at,
            };
            (
                SlurmJob { progress, attempt: Some(attempt).into(), ..self.clone() },
                if is_preempted { "PREEMPTED" } else { "REQUEUED" },
            )
        };
        Ok(attempts.into_iter().map(rewind).collect())
    }

    /// Formats the allocated resources, with the billing weight and the type of the GPUs.
    pub(crate) fn format_allocation(&self) -> Result<String, ClientError> {
        let Some(first) = self.list_nodes()?.first().copied() else { return Ok(String::new()) };
        let mut list = self.format_resources()?;
        let model = self.run.cluster.fetch_nodes()?.get(first).and_then(find_gpu_type);
        if let Some((model, each)) = model.zip(self.summary().gpus) {
            list = list.replace(
                "gres/gpu=",
                &format!("gres/gpu:{model}={},gres/gpu=", each * f64::from(self.count_nodes())),
            );
        }
        Ok(format!("billing={},{list}", self.count_cpus()?))
    }

    /// Returns the lines of `scontrol --details` that say which GPUs a running job has.
    pub(crate) fn describe_gpus(&self) -> Result<Vec<String>, ClientError> {
        let (cluster, mut lines) = (&self.run.cluster, Vec::new());
        let Some(each) = self.summary().gpus.filter(|_| self.state() == RUNNING) else { return Ok(lines) };
        for name in self.list_nodes()? {
            let Some(node) = cluster.fetch_nodes()?.get(name) else { continue };
            let prefix = format_gres_prefix(node);
            if lines.is_empty() {
                lines.push(format!("JOB_GRES={prefix}{}", each * f64::from(self.count_nodes())));
            }
            let indexes = cluster.format_gpu_indexes(&|gpu| {
                gpu.node == name
                    && gpu.holders.iter().any(|holder| {
                        holder.run == self.summary().name
                            && self.element().is_none_or(|own| own == holder.element.unwrap_or(0))
                    })
            })?;
            lines.push(format!(
                "  Nodes={} Mem={} GRES={prefix}{indexes}",
                name_machine(node),
                self.details()?.need.memory_mib
            ));
        }
        Ok(lines)
    }

    /// Returns the directory in which the script starts. That of a copy differs between nodes, so it is relative.
    pub(crate) fn find_directory(&self) -> Result<&str, ClientError> {
        Ok(self.find_setting("chdir")?.as_str().unwrap_or("."))
    }

    /// Formats the script's path and arguments. A job of `--wrap` has none.
    pub(crate) fn format_command(&self) -> Result<Option<String>, ClientError> {
        let Some(Some(script)) = self.details()?.properties.get(SCRIPT_PROPERTY) else { return Ok(None) };
        let path = Path::new(self.find_variable("SLURM_SUBMIT_DIR")?.unwrap_or(".")).join(script);
        let arguments =
            self.find_setting("arguments")?.as_array().into_iter().flatten().filter_map(Value::as_str);
        Ok(Some(arguments.fold(path.display().to_string(), |line, argument| format!("{line} {argument}"))))
    }

    /// Formats the path of the file for standard output, or for standard error.
    pub(crate) fn format_output_path(&self, is_error: bool) -> Result<String, ClientError> {
        let error = self.find_setting("error")?.as_str().filter(|_| is_error);
        let default = if self.task.is_some() { "slurm-%A_%a.out" } else { "slurm-%j.out" };
        let mut name = error.or(self.find_setting("output")?.as_str()).unwrap_or(default).to_owned();
        let index = self.task.as_ref().map_or(u32::MAX - 1, |task| task.index).to_string();
        let (number, owner) = (self.number(), &self.summary().owner);
        for (code, value) in
            [("%j", &*number), ("%A", self.array_id()), ("%a", &index), ("%u", owner), ("%x", self.name())]
        {
            name = name.replace(code, value);
        }
        Ok(Path::new(self.find_directory()?).join(name).display().to_string())
    }

    /// Formats the dependencies that are not met yet.
    pub(crate) fn format_dependencies(&self) -> Result<Option<String>, ClientError> {
        let open = self.details()?.after.iter().filter(|after| after.ended.is_none()).map(|after| {
            let kind = match after.on {
                DependsOnName::Completed => "afterok",
                DependsOnName::Failed => "afternotok",
                DependsOnName::Ended => "afterany",
            };
            format!("{kind}:{}(unfulfilled)", after.run)
        });
        Ok(open.reduce(|all, next| format!("{all},{next}")))
    }

    pub(crate) fn count_restarts(&self) -> Result<u32, ClientError> {
        Ok(self.fetch_attempt()?.map_or(0, |attempt| attempt.attempt.saturating_sub(1)))
    }

    /// Returns the class of the pool, which `--qos` selects.
    pub(crate) fn find_qos(&self) -> Result<&str, ClientError> {
        match &self.details()?.settings.class {
            Some(class) => Ok(class),
            // Slurm's default QOS must not be mistaken for a class whose limits the job does not have.
            None if self.find_pool().is_some_and(|pool| pool.tidegate["classes"].get("normal").is_some()) => {
                Ok("(null)")
            }
            None => Ok("normal"),
        }
    }
}

/// Slurm prints this for a text that is not set.
pub(crate) fn or_null(text: Option<impl Into<String>>) -> String {
    text.map_or_else(|| "(null)".to_owned(), Into::into)
}
