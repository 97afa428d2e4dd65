//! Types for what a controller has found damaged or missing.

use crate::BlockageSubject;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The damage that one controller knows of.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DamageView {
    /// What is wrong with its run history, until that is replaced.
    pub history: Option<String>,
    /// The damaged file of run history that it has replaced, until an operator deletes that file.
    pub replaced_history: Option<String>,
    /// Why its last scrub has stopped.
    pub scrub_error: Option<String>,
    /// When a scrub has last read everything, in seconds since 1970.
    pub scrubbed: Option<i64>,
    /// The stored files that it lacks, in groups that are not empty.
    pub groups: Vec<DamagedFiles>,
}

/// Stored files with the same trouble.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DamagedFiles {
    /// What can be done about them.
    pub state: RepairState,
    /// True if they are gone, and false if their content is damaged.
    pub is_missing: bool,
    /// How many there are.
    pub count: u64,
    /// The first hundred.
    pub files: Vec<DamagedFileView>,
}

/// A stored file that a controller lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DamagedFileView {
    /// Its SHA-256 digest, as `sha256sum` prints it.
    pub digest: String,
    /// Up to twenty runs and assets that need it.
    pub needed_by: Vec<BlockageSubject>,
}

/// How far the repair of a file has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RepairState {
    /// It is needed, and no controller has it.
    Lost,
    /// Another controller may have it.
    Pending,
    /// No controller has it, but nothing needs it.
    Unneeded,
    /// An operator has acknowledged its loss.
    Acknowledged,
}

/// Lost files that the cluster is to go on without.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LossAcknowledgement {
    /// Their SHA-256 digests, as `sha256sum` prints them.
    #[serde(default)]
    pub digests: Vec<String>,
    /// In place of `digests`: all files that are lost now.
    #[serde(default)]
    pub all: bool,
}

/// The result of acknowledging losses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LossesAcknowledged {
    /// How many files the request has covered.
    pub files: u64,
}
