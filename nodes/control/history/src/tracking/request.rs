//! Requests that change tracked items, as the log stores them, and the reasons for refusing one.
//!
//! These types follow the rules of [`tidegate_types::stored`].

use serde::{Deserialize, Serialize};
use tidegate_types::ids::Fence;

use super::{ItemKind, LoggedPoint, StoredFile, ValueKind};

/// A request for one change of one item. The change is atomic and idempotent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TrackingRequest {
    pub workspace: String,
    pub author: TrackingAuthor,
    pub kind: ItemKind,
    /// The item's id. Empty for a new experiment, which gets the next number.
    pub key: String,
    /// The job's owner if the item is a job's own run, which the first request creates. History does not record the
    /// owners of jobs.
    pub job_owner: Option<String>,
    pub change: TrackingChange,
    /// The machine version whose rules apply to the request. Only the logs of machine version 3 have `None`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
}

impl TrackingRequest {
    /// Serialises the request for inclusion in a batch.
    pub fn encode(&self) -> Vec<u8> {
        tidegate_types::stored::write(self)
    }

    /// Returns `false` for a request that is replayed from a log of machine version 3. This is a migration: then a job
    /// could not log to its owner's ended jobs, and points without steps did not accumulate across attempts.
    pub(super) fn has_lasting_results(&self) -> bool {
        self.version.is_some()
    }
}

/// The author of a tracking request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrackingAuthor {
    pub user: String,
    /// The address that the request came from, for the audit log.
    pub from: String,
    /// Whether the user is an operator of the workspace, who may change the items of others.
    pub is_operator: bool,
    /// The attempt whose token was used, if any.
    pub attempt: Option<Fence>,
}

/// A parameter, tag, input or output, with its key and value.
pub type TextValue = (ValueKind, String, String);

/// The change that a tracking request makes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TrackingChange {
    Create(NewItem),
    /// Creates a job's own run, if it does not exist yet.
    Open,
    Log {
        metrics: Vec<(String, Vec<LoggedPoint>)>,
        texts: Vec<TextValue>,
    },
    /// Sets the item's name, status or end time. Fields that are `None` stay unchanged.
    Update {
        name: Option<String>,
        status: Option<String>,
        ended: Option<i64>,
    },
    /// Marks an item as deleted (`true`) or restores it (`false`). For an experiment, this applies to everything in it.
    SetDeleted(bool),
    DeleteTag(String),
    /// Adds this JSON to the list of models that clients before MLflow 3 keep in a tag.
    NoteModel(String),
    PutFile(StoredFile),
    /// Removes the file at this path, or all files below the folder at this path.
    DeleteFiles(String),
    /// Moves a run to the experiment of this name, which is created if necessary.
    Move(String),
    /// Removes a run permanently, with its files and the models that it has logged.
    Purge,
    /// Removes the points that the author's attempt has logged for this metric. The attempt's node logs them again
    /// under another name.
    Withdraw(String),
    /// Lets a run or model outlast its job, without its files, because a model is registered from it.
    Keep,
}

/// The properties that a client gives for a new item.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NewItem {
    /// The item's name. Empty if a job's own run is to keep its name.
    pub name: String,
    /// The id of the experiment of a run or model.
    pub experiment: String,
    pub user: Option<String>,
    /// The start time in milliseconds since 1970. `None` means the time of the log entry.
    pub started: Option<i64>,
    /// The artifact location of an experiment. `None` means the cluster's store.
    pub location: Option<String>,
    pub texts: Vec<TextValue>,
}

/// The outcome of a tracking request: the id of the item that was changed, or the reason for the refusal.
pub type TrackingVerdict = Result<String, TrackingRefusal>;

/// The reason why a tracking request was refused. The messages are MLflow's where it has one, because programs match on
/// them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TrackingRefusal {
    #[error("{}", match .0 {
        ItemKind::Experiment => format!("No Experiment with id={} exists", .1),
        ItemKind::Run => format!("Run with id={} not found", .1),
        ItemKind::Model => format!("Logged model with ID '{}' not found.", .1),
    })]
    Unknown(ItemKind, String),
    #[error("The {0} {1} must be in the 'active' state. Current state is deleted.")]
    Deleted(ItemKind, String),
    #[error("Experiment(name={0}) already exists.")]
    NameTaken(String),
    #[error(
        "Changing param values is not allowed. Param with key='{key}' was already logged with value='{old}' for run \
         ID='{run}'. Attempted logging new value '{new}'."
    )]
    ParamChanged { key: String, old: String, new: String, run: String },
    #[error("{}", match .kind {
        ItemKind::Model => format!("No tag with key '{}' found for model with ID '{}'.", .tag, .key),
        ItemKind::Experiment | ItemKind::Run => format!("No tag with name: {} in {} with id {}", .tag, .kind, .key),
    })]
    UnknownTag { tag: String, kind: ItemKind, key: String },
    #[error(
        "The {0} {1} belongs to another user or job. Its owner may change it, and an `operator` of the workspace."
    )]
    NotYours(ItemKind, String),
    #[error(
        "The artifact '{0}' cannot be stored, because '{1}' exists: one name cannot be a file and a directory."
    )]
    FileOrFolder(String, String),
    #[error("The tag 'mlflow.log-model.history' of this run is full. Delete it to note more models.")]
    ModelsFull,
}
