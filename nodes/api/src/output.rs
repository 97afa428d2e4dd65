//! Types of the output routes.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Outputs of a run or of one element, from the attempt that was accepted as its result unless another was asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OutputList {
    /// The run's name.
    pub run: String,
    /// Index of the element.
    pub element: u32,
    /// Whether the outputs have the files of all instances or elements, and not only those of `element`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub combined: bool,
    /// Number of the attempt that the outputs are from. Absent while the element has no result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u32>,
    /// The other attempts that have stored outputs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_attempts: Vec<u32>,
    /// The outputs. `default` holds the directories `outputs/` and `logs/`; the job names the others.
    pub items: Vec<OutputView>,
    /// The latest whole checkpoint, with the files of all instances. Its tree also has the file `.tidegate-times`. Files that
    /// are in a datastore are not in the tree: `.tidegate-record` lists them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<OutputView>,
}

/// One output: a directory in the blob store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OutputView {
    /// The output's name.
    pub name: String,
    /// Digest of the blob that lists the directory's files.
    pub tree: String,
    /// Number of files.
    pub files: u64,
    /// Total size of the files in bytes.
    pub bytes: u64,
}
