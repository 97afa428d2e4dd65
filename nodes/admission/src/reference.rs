//! Finds the content that jobs refer to.

use crate::error::{AdmissionError, PathError};
use std::str::FromStr;
use tidegate_spec::{CommandJob, DataPath, EnvironmentRef, JobInput};
use tidegate_store::{Digest, HeldContent};

/// Content in the blob store that a job refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContentReference {
    /// Dotted path of the job's key that refers to the content.
    pub key: String,
    pub digest: Digest,
    /// The content is a folder: the blob lists the blobs of its files.
    pub tree: bool,
}

impl ContentReference {
    pub(crate) fn content(&self) -> HeldContent {
        if self.tree { HeldContent::Folder(self.digest) } else { HeldContent::File(self.digest) }
    }
}

/// The content that a stored job names. A digest under another key, as in its command, was never checked and does not count.
pub(crate) fn content_of_job(body: &[u8]) -> Vec<HeldContent> {
    let job = serde_json::from_slice(body).ok().and_then(|job| CommandJob::from_json(&job).ok());
    job.iter().flat_map(references).flatten().map(|reference| reference.content()).collect()
}

/// Each path of a job, as a reference or as the reason why it is none.
pub(crate) fn references(job: &CommandJob) -> Vec<Result<ContentReference, AdmissionError>> {
    let code = job.code.iter().map(|code| ("job.code".to_owned(), code));
    let inputs = job.inputs.iter().filter_map(|(name, input)| match input {
        JobInput::Data(data) => Some((format!("job.inputs.{name}.path"), &data.path)),
        JobInput::Literal(_) => None,
    });
    let environment = environment_contents(job, "job.environment");
    let checkpoints = job.tidegate.checkpoints.iter().filter(|address| !address.is_empty());
    let checkpoint =
        |address: &String| reference("job.tidegate.checkpoints".to_owned(), &DataPath::parse(address));
    code.chain(inputs)
        .map(|(key, path)| reference(key, path))
        .chain(environment.iter().map(|(key, path)| reference(key.clone(), path)))
        .chain(checkpoints.map(checkpoint))
        .collect()
}

/// The stored content that the environment of a job refers to, with its keys. Clients of earlier releases send the local path of a
/// build, which is no error: nodes that build no images do not need it.
pub(crate) fn environment_contents(job: &CommandJob, prefix: &str) -> Vec<(String, DataPath)> {
    let EnvironmentRef::Inline(environment) = &job.environment else { return Vec::new() };
    let build = job.build_path().filter(|path| matches!(path, DataPath::Blob(_))).cloned();
    let build = build.map(|path| (format!("{prefix}.build.path"), path));
    build
        .into_iter()
        .chain(environment.addresses().map(|(key, path)| (format!("{prefix}.{key}"), path)))
        .collect()
}

pub(crate) fn reference(key: String, path: &DataPath) -> Result<ContentReference, AdmissionError> {
    let error = match path {
        DataPath::Blob(address) => {
            match address.split_once(':').map(|(kind, digest)| (kind, Digest::from_str(digest))) {
                Some((kind, Ok(digest))) => {
                    return Ok(ContentReference { tree: kind == "tree", digest, key });
                }
                _ => PathError::NoAddress,
            }
        }
        DataPath::Local(path) => PathError::Local(path.clone()),
        DataPath::Uri(uri) => PathError::Uri(uri.clone()),
    };
    Err(AdmissionError::new(error, key))
}
