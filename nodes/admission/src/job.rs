//! Converts a submitted job into the command that the core queues.

mod environment;
mod image_digest;
pub(crate) mod local_inputs;
mod provided;
mod registry;
mod serverless;
mod this_machine;

use crate::problem::{self, ApiError};
use std::collections::BTreeSet;
use std::str::FromStr;
use tidegate_api::SubmitRequest;
use tidegate_scheduler::command::{After, DependsOn, OnDisconnect, Scheduling, Submit};
use tidegate_scheduler::ids::ContentId;
use tidegate_scheduler::job::JobSettings;
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::policy::{Gang, Serverless};
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_scheduler::time::Millis;
use tidegate_spec::{CommandJob, DataPath, JobInput, Tier, unsupported};
use tidegate_store::{Digest, HeldContent};

pub(crate) use environment::{
    EnvironmentDefinition, complete_environment, content_of_definition, read_definition,
};
pub(crate) use image_digest::ImageDigests;
pub(crate) use serverless::choices;
pub(crate) use this_machine::choose_this_machine;

/// Time between SIGTERM and SIGKILL if the job does not set `grace_period`.
const DEFAULT_GRACE: Millis = Millis::seconds(30);
/// The experiment of jobs that do not name one.
const DEFAULT_EXPERIMENT: &str = "Default";

/// A checked submission.
pub(crate) struct ParsedSubmission {
    pub(crate) submit: Submit,
    /// Settings that `submit` has no field for.
    pub(crate) settings: JobSettings,
    pub(crate) references: Vec<ContentReference>,
    /// Names of the secrets that its environment variables and package lists refer to.
    pub(crate) secrets: BTreeSet<String>,
}

/// Content in the blob store that a job refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ContentReference {
    /// Dotted path of the job's key that refers to the content.
    pub(crate) key: String,
    pub(crate) digest: Digest,
    /// The content is a folder: the blob lists the blobs of its files.
    pub(crate) tree: bool,
}

impl ContentReference {
    pub(crate) fn content(&self) -> HeldContent {
        if self.tree { HeldContent::Folder(self.digest) } else { HeldContent::File(self.digest) }
    }
}

/// Checks a request and converts it. `default_name` makes a name if the request has none. `choices` selects VM sizes if the
/// job names a size or tier but no pool.
pub(crate) fn read(
    request: SubmitRequest,
    default_name: impl FnOnce() -> String,
    choices: impl FnOnce(&CommandJob, Tier, &Need) -> Result<Serverless, ApiError>,
) -> Result<ParsedSubmission, ApiError> {
    read_with(request, default_name, choices, references)
}

/// Like `read`, but for a dry run: the content that the job refers to need not be stored.
pub(crate) fn read_for_dry_run(
    request: SubmitRequest,
    default_name: impl FnOnce() -> String,
    choices: impl FnOnce(&CommandJob, Tier, &Need) -> Result<Serverless, ApiError>,
) -> Result<ParsedSubmission, ApiError> {
    read_with(request, default_name, choices, |_| Ok(Vec::new()))
}

fn read_with(
    request: SubmitRequest,
    default_name: impl FnOnce() -> String,
    choices: impl FnOnce(&CommandJob, Tier, &Need) -> Result<Serverless, ApiError>,
    references: impl FnOnce(&CommandJob) -> Result<Vec<ContentReference>, ApiError>,
) -> Result<ParsedSubmission, ApiError> {
    let mut job = CommandJob::from_json(&request.job).map_err(|error| problem::bad_spec("job.", &[error]))?;
    let errors = unsupported(&job);
    if !errors.is_empty() {
        return Err(problem::bad_spec("job.", &errors));
    }
    check_code(&job)?;
    check_passwords(&request.job, "job")?;
    let references = references(&job)?;
    // The name is not part of the body, so that jobs that differ only in their names are stored once.
    let name = request.name.or_else(|| job.name.take()).unwrap_or_else(default_name);
    job.name = None;
    let settings = job.tidegate.for_core();
    // The body never contained `continue`, and a repeated submission must have the same digest as the first.
    job.tidegate.on_disconnect.take_if(|choice| *choice == tidegate_spec::OnDisconnect::Continue);
    job.experiment_name = request.experiment.or(job.experiment_name);
    let experiment = job.experiment_name.clone().unwrap_or_else(|| DEFAULT_EXPERIMENT.to_owned());
    let body = serde_json::to_vec(&job).map_err(problem::internal)?;
    if body.len() > agreed::BODY_BYTES {
        let detail = format!(
            "the job has {} bytes, but the limit is {}; move large values into a file in `code` or in an input",
            body.len(),
            agreed::BODY_BYTES
        );
        return Err(problem::too_large(detail).at("job"));
    }
    let need = need(&job);
    let serverless = job.serverless().map(|tier| choices(&job, tier, &need)).transpose()?;
    let submit = Submit {
        name,
        workspace: request.workspace.unwrap_or_else(|| DEFAULT_WORKSPACE.to_owned()),
        experiment,
        pool: job.pool().map(str::to_owned),
        count: count(request.count, job.instance_count())?,
        need,
        priority: job.priority(),
        scheduling: scheduling(&job, serverless),
        retries: u16::try_from(job.tidegate.retries).unwrap_or(u16::MAX),
        on_disconnect: match job.tidegate.on_disconnect {
            Some(tidegate_spec::OnDisconnect::Stop) => OnDisconnect::Stop,
            Some(tidegate_spec::OnDisconnect::Continue) | None => OnDisconnect::Continue,
        },
        grace: job.tidegate.grace_period.map_or(DEFAULT_GRACE, |seconds| Millis::seconds(seconds.into())),
        digest: ContentId(*Digest::of(&body).as_bytes()),
        body,
    };
    let mut secrets = job.secrets();
    secrets.extend(job.environment.secrets());
    Ok(ParsedSubmission { submit, settings, references, secrets })
}

/// The number of elements or instances. A run cannot have both.
fn count(elements: Option<u32>, instances: u32) -> Result<u32, ApiError> {
    match (elements, instances) {
        (None | Some(1), _) => Ok(instances),
        (Some(elements), 1) => Ok(elements),
        (Some(elements), _) => {
            let detail = format!(
                "the job has {instances} instances that start together, so it cannot also be an array of {elements} \
                 elements; omit `count` and submit the job several times, or set `resources.instance_count` to 1"
            );
            Err(ApiError::new(422, "array-of-gangs", "A run is an array or has several instances", detail)
                .at("count"))
        }
    }
}

/// A whole node, unless the job asks for a part of one. Of a resource that the job does not mention, nothing is
/// reserved and its use is not limited.
fn need(job: &CommandJob) -> Need {
    let Some(resources) = job.resources.as_ref().filter(|resources| resources.is_part_of_node()) else {
        return Need::WholeNode;
    };
    Need::Part(Resources {
        vcpu: resources.cpus.unwrap_or(0),
        memory_mib: resources.memory.map_or(0, |memory| memory.mib()),
        gpu_milli: resources.gpus.unwrap_or_default().milli(),
    })
}

fn scheduling(job: &CommandJob, serverless: Option<Serverless>) -> Scheduling {
    let settings = &job.tidegate;
    let on = |on| match on {
        tidegate_spec::DependsOn::Completed => DependsOn::Completed,
        tidegate_spec::DependsOn::Failed => DependsOn::Failed,
        tidegate_spec::DependsOn::Ended => DependsOn::Ended,
    };
    Scheduling {
        team: settings.team.clone(),
        after: settings
            .after
            .iter()
            .map(|after| After { run: after.run.clone(), on: on(after.on) })
            .collect(),
        max_concurrent: settings.max_concurrent,
        gang: (job.instance_count() > 1).then(|| Gang { topology: settings.topology.unwrap_or_default() }),
        expected_time: job.expected_time().map(Millis::seconds),
        protected: settings.preemptible == Some(false),
        dedicated_after: settings.dedicated_after,
        deadline: settings.deadline.map(Millis::seconds),
        serverless: serverless.map(Box::new),
    }
}

/// Refuses a copy of a job or an environment whose password an answer has hidden. It would fail much later.
fn check_passwords(value: &serde_json::Value, key: &str) -> Result<(), ApiError> {
    if !tidegate_spec::has_hidden_password(value) {
        return Ok(());
    }
    let detail = "a URL has `****` for its password, as Tidegate shows it; write the password again. A package list or a \
                  variable can take it from a secret, as `${{secrets.NAME}}`, and such a job can be copied";
    Err(ApiError::new(422, "hidden-password", "A password is missing", detail).at(key))
}

/// Refuses code that is a file in the store, because a run's code is a folder.
fn check_code(job: &CommandJob) -> Result<(), ApiError> {
    let Some(DataPath::Blob(address)) = job.code.as_ref().filter(|code| code.as_str().starts_with("blob:"))
    else {
        return Ok(());
    };
    let detail = format!(
        "`{address}` is a file, but `code` must be a folder; upload the folder as a tar or zip file with \
         `POST /api/v1/folders`, and use the address in the response, `tree:sha256-…`. `tidegate submit` does this for you"
    );
    Err(ApiError::new(422, "not-a-tree", "The content is no folder", detail).at("job.code"))
}

/// The content that a stored job names. A digest under another key, as in its command, was never checked and does not count.
pub(crate) fn content_of_job(body: &[u8]) -> Vec<HeldContent> {
    let job = serde_json::from_slice(body).ok().and_then(|job| CommandJob::from_json(&job).ok());
    job.iter().flat_map(each_reference).flatten().map(|reference| reference.content()).collect()
}

fn references(job: &CommandJob) -> Result<Vec<ContentReference>, ApiError> {
    each_reference(job).into_iter().collect()
}

fn each_reference(job: &CommandJob) -> Vec<Result<ContentReference, ApiError>> {
    let code = job.code.iter().map(|code| ("job.code".to_owned(), code));
    let inputs = job.inputs.iter().filter_map(|(name, input)| match input {
        JobInput::Data(data) => Some((format!("job.inputs.{name}.path"), &data.path)),
        JobInput::Literal(_) => None,
    });
    let environment = environment::contents(job, "job.environment");
    code.chain(inputs)
        .map(|(key, path)| reference(key, path))
        .chain(environment.iter().map(|(key, path)| reference(key.clone(), path)))
        .collect()
}

fn reference(key: String, path: &DataPath) -> Result<ContentReference, ApiError> {
    let unusable = |what: &str| {
        let detail = format!(
            "{what}; upload a folder as a tar or zip file with `POST /api/v1/folders`, or a file with \
             `PUT /api/v1/blobs/DIGEST`, and use its address: `tree:sha256-…` for a folder, `blob:sha256-…` for a file. \
             `tidegate submit` does this for you"
        );
        Err(ApiError::new(422, "local-path", "The path is local to another machine", detail).at(&key))
    };
    match path {
        DataPath::Blob(address) => {
            match address.split_once(':').map(|(kind, digest)| (kind, Digest::from_str(digest))) {
                Some((kind, Ok(digest))) => Ok(ContentReference { tree: kind == "tree", digest, key }),
                _ => unusable("it is not a content address"),
            }
        }
        DataPath::Local(path) => unusable(&format!("`{path}` is a local path, which the server cannot read")),
        DataPath::Uri(uri) => unusable(&format!("`{uri}` is a URI, which the server cannot fetch")),
    }
}

#[cfg(test)]
#[path = "submission_tests.rs"]
mod tests;
