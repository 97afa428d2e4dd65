//! Types for submitting runs and checking blobs.

pub(crate) mod submission;

use crate::job::Job;
use crate::problem::Problem;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A run to submit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SubmitRequest {
    /// The run's name, which is also its idempotency key: submitting the same run again changes nothing. If absent, the
    /// job's `name` is used, or the server generates one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The command job or pipeline, with the keys of Azure ML's YAML. `code` and local inputs are addresses of content that is
    /// already in the blob store.
    #[schema(value_type = Job)]
    pub job: serde_json::Value,
    /// Number of elements of an array run. Absent for a single run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
    /// The experiment. It overrides the one in the job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub experiment: Option<String>,
    /// The workspace; `default` if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workspace: Option<String>,
}

/// The job of a run, in the form in which it can be submitted again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobCopy {
    /// The command job, or the whole document of a pipeline or sweep. Passwords in URLs are hidden.
    #[schema(value_type = Object)]
    pub job: serde_json::Value,
    /// The number of elements, if the run is an array.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
    /// Human-readable warnings about what is missing from the copy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl JobCopy {
    /// Makes the copy start from the beginning, and adds a warning if the original has started from a save.
    pub fn forget_saves(&mut self) {
        if let Some(origin) = tidegate_spec::forget_saves(&mut self.job) {
            self.warnings.push(format!(
                "the copy starts from the beginning, although the original has started from a save; `--from-checkpoint \
                 {origin}` starts from there"
            ));
        }
    }
}

/// A request to submit the job of an existing run again, with optional changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResubmitRequest {
    /// The name of the new run. If absent, the server generates one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Changes as for `tidegate submit --set`, such as `inputs.rate=0.1`. The value `null` removes a key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<String>,
}

/// A run that was queued and is durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SubmitAnswer {
    /// The run's name.
    pub name: String,
    /// The run's workspace.
    pub workspace: String,
    /// `true` if the same run was already submitted; nothing was added.
    pub known: bool,
    /// Path of the run in the REST API.
    pub url: String,
    /// Human-readable warnings about the run, for the submitter.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The number of steps that run although `is_deterministic: true` would reuse an earlier result. Absent if none does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reusable_steps: Option<u32>,
    /// The same number for the trials of sweeps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reusable_trials: Option<u32>,
}

/// Several runs to submit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BatchSubmit {
    /// The runs, at most 10,000. Each one is accepted or refused separately.
    pub runs: Vec<SubmitRequest>,
}

/// Results of a batch, in the order of the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BatchAnswer {
    /// One result per run.
    pub runs: Vec<BatchItem>,
}

/// Result for one run of a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub enum BatchItem {
    /// The run is queued.
    Accepted(SubmitAnswer),
    /// The run was refused.
    Refused {
        /// Why the run was refused.
        problem: Problem,
    },
}

/// A list of blobs. The request names blobs to look for; the response names those that are not stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MissingBlobs {
    /// Digests, each `sha256-` and 64 hexadecimal digits; at most 4,096.
    pub digests: Vec<String>,
}

/// The blobs to download with one request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct WantedBlobs {
    /// Digests, each `sha256-` and 64 hexadecimal digits; at most 1,024.
    pub digests: Vec<String>,
}

/// The header of a resumable upload that gives the byte offset in the blob at which the request's body starts.
pub const UPLOAD_OFFSET_HEADER: &str = "upload-offset";
/// The header that specifies when the server verifies a blob that it sends: `never` or `first`. By default, the server
/// verifies the blob while sending it.
pub const VERIFY_HEADER: &str = "tidegate-verify";

/// The progress of a blob's upload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlobUpload {
    /// The number of bytes that the server has received. The next request continues at this offset.
    pub offset: u64,
}
