//! Why a job or a definition is not admitted.

use crate::shares::{LONGEST_READ, ShareRefusal};
use std::error::Error;
use std::io;
use std::path::PathBuf;
use thiserror::Error;
use tidegate_controller::{BlobError, IncompleteHistory, SecretError, Stopping};
use tidegate_history::HistoryError;
use tidegate_provider::UnknownVmSize;
use tidegate_scheduler::Refusal;
use tidegate_scheduler::limits::agreed::BODY_BYTES;
use tidegate_scheduler::state::pools::THIS_MACHINE;
use tidegate_spec::{ImageName, OutsideForbidden, SpecError};
use tidegate_store::{Digest, MAX_TREE_BYTES, ScanError, StoreError, TreeError};

const UPLOAD: &str = "upload a directory as a tar or zip file with `POST /api/v1/folders`, or a file with \
    `PUT /api/v1/blobs/DIGEST`, and use its address: `tree:sha256-…` for a directory, `blob:sha256-…` for a file. \
    `tidegate submit` does this for you";

const ALLOW_LOCAL_NODES: &str = "The cluster's owner can allow runs on controllers, where they can read the cluster's keys, with \
    `tidegate config set workers.local true`";

/// An error that keeps a job or a definition from being admitted: its cause, and its place in the request.
#[derive(Debug, Error)]
#[error("{cause}")]
pub struct AdmissionError {
    pub cause: Box<AdmissionFault>,
    /// Dotted path of the wrong key in the request.
    pub key: Option<String>,
}

impl AdmissionError {
    /// Creates an error at a key of the request's job.
    pub fn in_job(error: SpecError) -> AdmissionError {
        AdmissionFault::Spec { prefix: "job.", errors: vec![error] }.into()
    }

    #[must_use]
    pub(crate) fn at(self, key: impl Into<String>) -> AdmissionError {
        AdmissionError { key: Some(key.into()), ..self }
    }

    pub fn new(cause: impl Into<AdmissionFault>, key: impl Into<String>) -> AdmissionError {
        AdmissionError::from(cause).at(key)
    }

    pub(crate) fn internal(error: impl Into<Box<dyn Error + Send + Sync>>) -> AdmissionError {
        AdmissionFault::Internal(error.into()).into()
    }
}

impl<T: Into<AdmissionFault>> From<T> for AdmissionError {
    fn from(cause: T) -> AdmissionError {
        AdmissionError { cause: Box::new(cause.into()), key: None }
    }
}

/// The cause of an `AdmissionError`. The variants from `Stopping` on are not the fault of the request.
#[derive(Debug, Error)]
pub enum AdmissionFault {
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The job or definition is invalid. `errors` is not empty, and `prefix` is prepended to the keys of the errors.
    #[error("{}", .errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    Spec { prefix: &'static str, errors: Vec<SpecError> },
    /// The definition is not an object, or is incomplete. The text lists the keys that it needs.
    #[error("a definition is an object with {0}")]
    NoDefinition(&'static str),
    /// A key of a definition is invalid. The text describes why.
    #[error("{0}")]
    Definition(String),
    #[error(
        "the job has {0} bytes, but the limit is {BODY_BYTES}; move large values into a file in `code` or in an input"
    )]
    JobTooLarge(usize),
    #[error(
        "the command is too long: it has {0} bytes, and a whole job may have {BODY_BYTES}; put it into a script in `code`, or \
         give the program a directory or a file with the list in place of many words"
    )]
    CommandTooLong(usize),
    #[error(
        "the job has {instances} instances that start together, so it cannot also be an array of {elements} elements; omit \
         `count` and submit the job several times, or set `resources.instance_count` to 1"
    )]
    ArrayOfGangs { instances: u32, elements: u32 },
    #[error(
        "a URL has `****` for its password or signature, as Tidegate shows it; write it again. A package list or a variable \
         can take it from a secret, as `${{{{secrets.NAME}}}}`, and such a job can be copied"
    )]
    HiddenPassword,
    #[error(transparent)]
    UnknownSize(#[from] UnknownVmSize),
    #[error("use `compute: {THIS_MACHINE}` in place of `instance_type`")]
    SizeOfThisMachine,
    /// The default pool has refused a run that names no pool. `advice` names the other pools that have machines for it.
    #[error("{refusal}. {advice}")]
    NoObviousPool { refusal: AdmissionError, advice: String },
    #[error(
        "the job asks for `serverless`, a VM size or a tier, but no provider rents VMs for this workspace, and the controllers \
         execute no runs; name a pool from `tidegate pool list` as `compute`. {ALLOW_LOCAL_NODES}"
    )]
    ServerlessOnController,
    #[error(
        "a pool without a provider would execute its runs on a controller; below `tidegate`, write `provider: static` for \
         machines that join, or the name of a cloud account. {ALLOW_LOCAL_NODES}"
    )]
    PoolOnController,
    #[error("{0}")]
    NoRentedSize(String),
    /// Nothing exists at an address, or the address names no datastore.
    #[error("{0}")]
    NoData(String),
    #[error("{0}")]
    PlaceNotAllowed(String),
    #[error(transparent)]
    Path(#[from] PathError),
    #[error(transparent)]
    NoTree(#[from] TreeFault),
    /// The blob is not stored. Content that the user may not read is reported in the same way.
    #[error("blob {0} is not stored; upload it first with `PUT /api/v1/blobs/{0}`")]
    MissingBlob(Digest),
    #[error(
        "the file `{0}` is damaged on the controller's disk, and no other controller has it; upload it again, or repeat the \
         run that wrote it"
    )]
    DamagedFile(String),
    #[error(transparent)]
    Environment(#[from] UnusableEnvironment),
    #[error(transparent)]
    Image(#[from] UnusableImage),
    #[error("the server's configuration has `{}` for `{address}`, {error}", .path.display())]
    LocalCopy { address: String, path: PathBuf, error: LocalCopyError },
    #[error(transparent)]
    LocalCopyTooLarge(ScanError),
    #[error("the request was stopped after {} s of work; ask for less at once, or use a simpler filter", LONGEST_READ.as_secs())]
    TakesTooLong,
    #[error(transparent)]
    NoShare(#[from] ShareRefusal),
    #[error(transparent)]
    Stopping(#[from] Stopping),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Blob(#[from] BlobError),
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(transparent)]
    History(#[from] HistoryError),
    #[error(transparent)]
    IncompleteHistory(#[from] IncompleteHistory),
    #[error(transparent)]
    Internal(Box<dyn Error + Send + Sync>),
}

/// The reason why the server cannot get content from a path.
#[derive(Debug, Error)]
pub enum PathError {
    #[error("it is not a content address; {UPLOAD}")]
    NoAddress,
    #[error("`{0}` is a local path, which the server cannot read; {UPLOAD}")]
    Local(String),
    #[error("`{0}` is a URI, which the server cannot fetch; {UPLOAD}")]
    Uri(String),
    #[error(
        "the files are in a datastore; fetch them with `tidegate data cp {} FOLDER`, and name that directory", tidegate_scheduler::action::quoted(.0)
    )]
    Datastore(String),
    #[error("`{0}` is a path; send the content of the file as an object")]
    CondaFile(String),
}

/// The reason why content that must be a directory is not one.
#[derive(Debug, Error)]
pub enum TreeFault {
    #[error(
        "`{0}` is a file, but `code` must be a directory; upload the directory as a tar or zip file with `POST /api/v1/folders`, \
         and use the address in the response, `tree:sha256-…`. `tidegate submit` does this for you"
    )]
    CodeIsFile(String),
    #[error("blob {0}: the list of a directory has at most {MAX_TREE_BYTES} bytes")]
    TooLong(Digest),
    #[error("blob {0}: {1}")]
    Malformed(Digest, TreeError),
}

/// The reason why no node can build an environment.
#[derive(Debug, Error)]
pub enum UnusableEnvironment {
    #[error(
        "no environment {name:.300} in workspace {workspace}; {}register it with `tidegate environment apply`, map it under \
         `environments` in the server's configuration, or ask for the machine's own packages with the environment `host`",
        .similar.as_ref().map(|name| format!("did you mean `azureml:{name}`? Otherwise ")).unwrap_or_default()
    )]
    Unknown { workspace: String, name: String, similar: Option<String> },
    #[error("the content of `{0}` was not sent with the job; correct the path, or update `tidegate`")]
    NotSent(String),
    #[error(
        "the conda file has no key `dependencies`{}",
        .misspelt.as_ref().map(|key| format!("; write it in place of `{key}`")).unwrap_or_default()
    )]
    NoDependencies { misspelt: Option<String> },
    #[error("`{0}` is no name of an image; write it in lower case, such as `python:3.12-slim`")]
    ImageName(String),
    #[error(
        "the environment needs {0}, which the server's machine lacks; install that there, or ask for the machine's own \
         packages with the environment `host`"
    )]
    MissingTools(tidegate_scheduler::build_tools::BuildTools),
    #[error(
        "the cluster builds no such environment; its owner allows that with `tidegate config set preparation.{key} true`, \
         and the environment `host` has the machine's own packages"
    )]
    OffInCluster { key: &'static str },
    #[error(
        "pool {pool} builds no such environment; an operator allows that with `tidegate pool apply --name {pool} --set \
         tidegate.{key}=true`, and the environment `host` has the machine's own packages"
    )]
    OffInPool { key: &'static str, pool: String },
}

/// The reason why no node can get an image.
#[derive(Debug, Error)]
pub enum UnusableImage {
    #[error(transparent)]
    Forbidden(OutsideForbidden),
    #[error("the registry {} has no image {image}: check its name and tag", .image.registry)]
    Absent { image: ImageName },
    #[error(
        "the registry {} refuses to give the image {image}. Either it does not exist, or the login in the secret {secret} is \
         wrong or has expired: `tidegate secret set {secret}` replaces it with another USER:PASSWORD, and after `tidegate secret \
         delete {secret}` nodes use their own login or credential helper",
        .image.registry
    )]
    LoginRefused { image: ImageName, secret: String },
}

/// The reason why the local file or folder that stands in for an address cannot be used.
#[derive(Debug, Error)]
pub enum LocalCopyError {
    #[error("which cannot be read: {0}")]
    Unreadable(io::Error),
    #[error("which is a directory, but the input is a file")]
    IsFolder,
    #[error("which is a file, but the input is a directory")]
    IsFile,
    #[error("whose name cannot be used: {0}")]
    Name(TreeError),
    #[error("which cannot be stored: {0}")]
    Scan(ScanError),
}
