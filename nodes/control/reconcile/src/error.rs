//! The errors of work on a run or an asset, and whether a retry can help.

use std::fmt;
use thiserror::Error;
use tidegate_admission::shares::ShareRefusal;
use tidegate_admission::{AdmissionError, AdmissionFault};
use tidegate_api::format_size;
use tidegate_controller::{BlobError, IncompleteHistory, NotCaughtUp, SecretError, Stopping, TrackError};
use tidegate_history::HistoryError;
use tidegate_history::tracking::TrackingRefusal;
use tidegate_scheduler::Refusal;
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_scheduler::state::workspaces::StorageLimit;
use tidegate_spec::hide_passwords;
use tidegate_store::StoreError;

pub type ReconcileResult<T> = Result<T, ReconcileError>;

/// An error with its cause and its location in the job or definition. Its message has no passwords, since it becomes
/// part of results and warnings.
#[derive(Debug, Error)]
pub struct ReconcileError {
    pub cause: Box<ReconcileFault>,
    /// The dotted path of the offending key in the job or definition, if there is one.
    pub key: Option<String>,
}

#[derive(Debug, Error)]
pub enum ReconcileFault {
    /// An error of admission. This also covers the errors of the core, the blob store and run history.
    #[error(transparent)]
    Admission(AdmissionFault),
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NotFound(String),
    /// The name is that of a planned step that has no run yet.
    #[error("{0}")]
    StepNotStarted(String),
    /// The user has no role in the default workspace, and has the required role only in the workspaces `own`.
    #[error("user {user} has no role in the workspace {DEFAULT_WORKSPACE}")]
    OtherWorkspace { user: String, own: Vec<String> },
    #[error(
        "workspace {workspace} stores {} and has reached its limit of {}, so it takes no new runs or uploads; delete some of what \
         `tidegate --workspace {workspace} usage --storage` lists, or ask an operator of the cluster for a higher limit",
        format_size(.limit.used_bytes),
        format_size(.limit.max_bytes)
    )]
    StorageFull { workspace: String, limit: StorageLimit },
    #[error(
        "the files of {what} are private; only {owner}, and the operators of the workspace, can get them"
    )]
    PrivateFiles { what: String, owner: String },
    #[error(
        "your home is {excess} over its limit of {limit}, so no session starts in it; nothing is lost. Delete some files \
         on the page Start work, or with `tidegate home remove PATH`; `tidegate home show` lists the largest"
    )]
    HomeFull { excess: String, limit: String },
    /// A datastore cannot be opened, or has refused a request.
    #[error("{0}")]
    Datastore(String),
    /// The path or URI of an artifact breaks MLflow's rules.
    #[error("{0}")]
    BadArtifact(String),
    #[error("{0}")]
    NoArtifacts(String),
    #[error(transparent)]
    Tracking(TrackError),
    #[error(transparent)]
    NotCaughtUp(NotCaughtUp),
    #[error("cannot renew a sign-in of {user}: {cause}")]
    SignInNotRenewed { user: String, cause: tidegate_oidc::OidcError },
}

impl ReconcileError {
    #[must_use]
    pub(crate) fn at(self, key: impl Into<String>) -> ReconcileError {
        ReconcileError { key: Some(key.into()), ..self }
    }

    /// Returns `true` if the same work may succeed later, such as after an election or once a disk has free space. Any
    /// other error is final.
    pub fn is_transient(&self) -> bool {
        match &*self.cause {
            ReconcileFault::Admission(fault) => is_transient_fault(fault),
            ReconcileFault::Tracking(TrackError::NotLogged(refusal)) => is_transient_refusal(refusal),
            ReconcileFault::Tracking(TrackError::Lagging) | ReconcileFault::NotCaughtUp(_) => true,
            _ => false,
        }
    }

    /// Returns `true` if the requested files or tracked item do not exist.
    pub fn is_missing(&self) -> bool {
        matches!(
            *self.cause,
            ReconcileFault::NotFound(_)
                | ReconcileFault::NoArtifacts(_)
                | ReconcileFault::Tracking(TrackError::Refused(TrackingRefusal::Unknown(..)))
        )
    }

    /// Returns `true` if the change may have been applied despite the error.
    pub(crate) fn is_uncertain(&self) -> bool {
        matches!(
            *self.cause,
            ReconcileFault::Admission(AdmissionFault::Refused(Refusal::Uncertain))
                | ReconcileFault::Tracking(TrackError::NotLogged(Refusal::Uncertain))
        )
    }
}

fn is_transient_fault(fault: &AdmissionFault) -> bool {
    match fault {
        AdmissionFault::Refused(refusal) | AdmissionFault::Secret(SecretError::Refused(refusal)) => {
            is_transient_refusal(refusal)
        }
        AdmissionFault::Store(error)
        | AdmissionFault::Blob(BlobError::Store(error))
        | AdmissionFault::History(HistoryError::Store(error)) => {
            matches!(error, StoreError::DiskFull { .. } | StoreError::Stopped { .. })
                || error.is_damaged_database()
        }
        AdmissionFault::NoShare(_)
        | AdmissionFault::Stopping(_)
        | AdmissionFault::Secret(SecretError::Stopping(_))
        | AdmissionFault::Blob(BlobError::NoMajority { .. } | BlobError::NotCopied(_))
        | AdmissionFault::History(HistoryError::Behind { .. })
        | AdmissionFault::IncompleteHistory(_) => true,
        _ => false,
    }
}

fn is_transient_refusal(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::NotLeader | Refusal::Uncertain | Refusal::Unavailable(_))
}

impl fmt::Display for ReconcileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match &*self.cause {
            // A run's result is a single line, so show only the first error.
            ReconcileFault::Admission(AdmissionFault::Spec { errors, .. }) => {
                errors.first().map(ToString::to_string).unwrap_or_default()
            }
            cause => cause.to_string(),
        };
        f.pad(&hide_passwords(&text))
    }
}

impl From<ReconcileFault> for ReconcileError {
    fn from(cause: ReconcileFault) -> ReconcileError {
        ReconcileError { cause: Box::new(cause), key: None }
    }
}

impl From<AdmissionError> for ReconcileError {
    fn from(AdmissionError { cause, key }: AdmissionError) -> ReconcileError {
        ReconcileError { cause: Box::new(ReconcileFault::Admission(*cause)), key }
    }
}

impl From<TrackError> for ReconcileError {
    fn from(error: TrackError) -> ReconcileError {
        ReconcileFault::Tracking(error).into()
    }
}

impl From<NotCaughtUp> for ReconcileError {
    fn from(error: NotCaughtUp) -> ReconcileError {
        ReconcileFault::NotCaughtUp(error).into()
    }
}

macro_rules! from_admission_faults {
    ($($error:ty),*) => {$(
        impl From<$error> for ReconcileError {
            fn from(error: $error) -> ReconcileError {
                ReconcileFault::Admission(error.into()).into()
            }
        }
    )*};
}

from_admission_faults!(
    BlobError,
    HistoryError,
    IncompleteHistory,
    Refusal,
    SecretError,
    ShareRefusal,
    Stopping,
    StoreError
);

pub(crate) fn invalid(why: impl Into<String>) -> ReconcileError {
    ReconcileFault::Invalid(why.into()).into()
}

pub(crate) fn not_found(what: impl Into<String>) -> ReconcileError {
    ReconcileFault::NotFound(what.into()).into()
}

/// Creates an error for a fault of the server, or of its stored data.
pub(crate) fn internal(why: impl fmt::Display) -> ReconcileError {
    ReconcileFault::Admission(AdmissionFault::Internal(why.to_string().into())).into()
}
