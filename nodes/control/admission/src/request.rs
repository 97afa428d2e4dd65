//! A submission after its job was parsed. This is the only place where admission parses a submitted command job.

use crate::error::{AdmissionError, AdmissionFault};
use crate::passwords::check_passwords;
use serde_json::Value;
use tidegate_api::SubmitRequest;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_spec::{CommandJob, PipelineDocument, is_spark};

/// A run that is to be admitted.
#[derive(Debug)]
pub enum JobRequest {
    /// A command job, or a Spark job that has been converted to one.
    Command(CommandRequest),
    /// A pipeline, a sweep or a parallel job. Compiling the document parses the job of each step.
    Pipeline {
        /// The run itself, with its labels and settings. Its command is not used.
        head: CommandRequest,
        document: PipelineDocument,
    },
}

/// A run of a command job. The steps of admission edit the job in place.
#[derive(Clone, Debug)]
pub struct CommandRequest {
    pub name: String,
    pub workspace: String,
    /// The experiment that overrides the job's own, if any.
    pub experiment: Option<String>,
    /// The number of elements of an array.
    pub count: Option<u32>,
    /// The team that the run will get from a parent which may not exist yet.
    pub parent_team: Option<String>,
    /// The job. It is boxed, since the futures that hold it exist for each run of a batch.
    pub job: Box<CommandJob>,
}

impl CommandRequest {
    /// Creates the request for a single run in the job's own experiment.
    pub fn new(workspace: &str, name: &str, job: CommandJob) -> CommandRequest {
        CommandRequest {
            name: name.to_owned(),
            workspace: workspace.to_owned(),
            experiment: None,
            count: None,
            parent_team: None,
            job: Box::new(job),
        }
    }
}

impl JobRequest {
    pub(crate) fn parse(
        request: SubmitRequest,
        default_name: &dyn Fn() -> String,
    ) -> Result<JobRequest, AdmissionError> {
        let SubmitRequest { name, job: mut keys, count, experiment, workspace } = request;
        let run_of = |job: CommandJob| CommandRequest {
            name: name.or_else(|| job.name.clone()).unwrap_or_else(default_name),
            workspace: workspace.unwrap_or_else(|| DEFAULT_WORKSPACE.to_owned()),
            experiment,
            count,
            parent_team: None,
            job: Box::new(job),
        };
        drop_unset_map(&mut keys);
        if is_spark(&keys) || !PipelineDocument::is_pipeline(&keys) {
            // Only admission may set `tidegate.data`, so discard any value that the client sent.
            if let Some(Value::Object(settings)) = keys.get_mut("tidegate") {
                settings.shift_remove("data");
            }
            let mut job = CommandJob::from_json(&keys).map_err(AdmissionError::in_job)?;
            if job.program.is_session() && job.find_home_conflict(count).is_none() {
                job.tidegate.home.get_or_insert(true);
            }
            return Ok(JobRequest::Command(run_of(job)));
        }
        if count.is_some_and(|count| count != 1) {
            let why =
                "a pipeline or a sweep cannot be an array; leave `count` out, and submit it several times";
            return Err(AdmissionError::new(AdmissionFault::Definition(why.to_owned()), "count"));
        }
        check_passwords(&keys, "job")?;
        let document = PipelineDocument::from_json(keys);
        let head = document.read_head().map_err(AdmissionError::in_job)?;
        Ok(JobRequest::Pipeline { head: CommandRequest { count: None, ..run_of(head) }, document })
    }
}

/// Removes an empty `jobs` or `environment_variables` map that belongs to the other kind of job. Generated clients send
/// an empty map for one that was not set.
fn drop_unset_map(job: &mut Value) {
    let Some(keys) = job.as_object_mut() else { return };
    let other = if keys.contains_key("command") { "jobs" } else { "environment_variables" };
    if keys.get(other).and_then(Value::as_object).is_some_and(|map| map.is_empty()) {
        keys.remove(other);
    }
}
