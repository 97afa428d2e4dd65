//! Finds the content that jobs refer to.

use crate::error::{AdmissionError, AdmissionFault, PathError};
use serde_json::Value;
use tidegate_history::HeldContent;
use tidegate_spec::{
    CommandJob, DataAddress, DataPath, EnvironmentRef, JobInput, JobProgram, PipelineDocument, PipelinePlan,
};
use tidegate_store::{ContentAddress, Digest};

/// Content in the blob store that a job refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContentReference {
    /// Dotted path of the job's key that refers to the content.
    pub key: String,
    pub digest: Digest,
    /// Whether the content is a folder, whose blob lists the blobs of its files.
    pub tree: bool,
}

impl ContentReference {
    pub fn content(&self) -> HeldContent {
        if self.tree { HeldContent::Folder(self.digest) } else { HeldContent::File(self.digest) }
    }

    /// Returns the content as the readers of the job's workspace get it. An input or a checkpoint may be the directory of
    /// another run, with its credentials.
    fn shared_content(&self) -> HeldContent {
        let may_be_of_run = self.key.starts_with("job.inputs.") || self.key == "job.tidegate.checkpoints";
        if self.tree && may_be_of_run { HeldContent::Written(self.digest) } else { self.content() }
    }
}

/// Returns the content that the stored job `body` refers to. A digest under another key, as in the job's command, was
/// never checked and does not count.
pub fn content_of_job(body: &[u8]) -> Vec<HeldContent> {
    list_content(body, ContentReference::content)
}

fn list_content(body: &[u8], describe: fn(&ContentReference) -> HeldContent) -> Vec<HeldContent> {
    // A pipeline's body refers to its plan blob, which the caller then scans like a job body.
    if let Some(plan) = PipelinePlan::address_in(body) {
        return plan.parse().into_iter().map(HeldContent::Job).collect();
    }
    let jobs = match serde_json::from_slice::<PipelinePlan>(body) {
        Ok(plan) => plan.steps.into_iter().map(|step| step.job).collect(),
        Err(_) => Vec::from_iter(CommandJob::from_json_bytes(body).ok()),
    };
    jobs.iter().flat_map(list_references).flatten().map(|reference| describe(&reference)).collect()
}

/// Returns the job in the stored `body` if it is that of a session.
pub fn parse_session(body: &[u8]) -> Option<CommandJob> {
    let may_be_session =
        std::str::from_utf8(body).is_ok_and(|text| text.contains(JobProgram::SESSION_COMMAND));
    if !may_be_session {
        return None;
    }
    CommandJob::from_json_bytes(body).ok().filter(|job| job.program.is_session())
}

/// Returns the content of a job that all readers of its workspace may have, which excludes the files that a session starts from.
pub(crate) fn list_shared_content(body: &[u8]) -> Vec<HeldContent> {
    let Some(mut session) = parse_session(body) else {
        return list_content(body, ContentReference::shared_content);
    };
    session.tidegate.checkpoints.clear();
    list_references(&session).into_iter().flatten().map(|reference| reference.shared_content()).collect()
}

/// Returns the content that a command job, a pipeline or a component refers to. The keys of the references begin with
/// `prefix`. Addresses outside of the store are left to the admission of each run.
pub fn collect_references(json: &Value, prefix: &str) -> Result<Vec<ContentReference>, AdmissionError> {
    let mut all = Vec::new();
    for part in PipelineDocument::from_json(json.clone()).parts() {
        let below = if part.key.is_empty() { prefix.to_owned() } else { format!("{prefix}.{}", part.key) };
        if let Some(path) = part.includes.first() {
            return Err(AdmissionError::new(
                PathError::Local(path.clone()),
                format!("{below}.additional_includes"),
            ));
        }
        let moved = |key: &str| key.replacen("job", &below, 1);
        for found in list_references(&part.job) {
            match found {
                Ok(reference) => all.push(ContentReference { key: moved(&reference.key), ..reference }),
                Err(error)
                    if matches!(
                        *error.cause,
                        AdmissionFault::Path(PathError::Uri(_) | PathError::Datastore(_))
                    ) => {}
                Err(error) => return Err(AdmissionError { key: error.key.as_deref().map(moved), ..error }),
            }
        }
    }
    Ok(all)
}

/// Returns each path of `job` as a reference to stored content, or as the error that explains why it is not one.
pub(crate) fn list_references(job: &CommandJob) -> Vec<Result<ContentReference, AdmissionError>> {
    let code = job.code.iter().map(|code| ("job.code".to_owned(), code));
    let is_address =
        |path: &DataPath| matches!(path, DataPath::Uri(uri) if DataAddress::parse(uri).is_some());
    let inputs = job.inputs.iter().filter_map(|(name, input)| match input {
        // An external address is no stored content: admission has either resolved it to a datastore or refused the job.
        JobInput::Data(data) if is_address(&data.path) => None,
        JobInput::Data(data) => Some((format!("job.inputs.{name}.path"), &data.path)),
        JobInput::Literal(_) => None,
    });
    let environment = environment_contents(job, "job.environment");
    let checkpoints = job.tidegate.checkpoints.iter().filter(|address| !address.is_empty());
    let checkpoint =
        |address: &String| parse_reference("job.tidegate.checkpoints".to_owned(), &DataPath::parse(address));
    code.chain(inputs)
        .map(|(key, path)| parse_reference(key, path))
        .chain(environment.iter().map(|(key, path)| parse_reference(key.clone(), path)))
        .chain(checkpoints.map(checkpoint))
        .collect()
}

/// Returns the stored content that the environment of `job` refers to, with its keys.
///
/// Clients of earlier releases send the local path of a build, which is no error: nodes that build no images do not
/// need it.
pub(crate) fn environment_contents(job: &CommandJob, prefix: &str) -> Vec<(String, DataPath)> {
    let EnvironmentRef::Inline(environment) = &job.environment else { return Vec::new() };
    let build = job.build_path().filter(|path| matches!(path, DataPath::Blob(_))).cloned();
    let build = build.map(|path| (format!("{prefix}.build.path"), path));
    build
        .into_iter()
        .chain(environment.addresses().map(|(key, path)| (format!("{prefix}.{key}"), path)))
        .collect()
}

/// Parses `path`, which must be a content address, as the reference at `key`.
pub fn parse_reference(key: String, path: &DataPath) -> Result<ContentReference, AdmissionError> {
    let error = match path {
        DataPath::Blob(_) => match path.content_address() {
            Some(address) => {
                let tree = matches!(address, ContentAddress::Tree(_));
                return Ok(ContentReference { tree, digest: address.digest(), key });
            }
            None => PathError::NoAddress,
        },
        DataPath::Local(path) => PathError::Local(path.clone()),
        DataPath::Uri(uri) => match DataAddress::parse(uri) {
            Some(DataAddress::Datastore { .. } | DataAddress::Bucket { .. }) => {
                PathError::Datastore(uri.clone())
            }
            _ => PathError::Uri(uri.clone()),
        },
    };
    Err(AdmissionError::new(error, key))
}
