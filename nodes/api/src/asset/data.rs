//! What a version of a data asset is, and the files in datastores.

use crate::run::RunState;
use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A version of a data asset, with the keys of Azure ML's files.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DataDefinition {
    /// `uri_file`, `uri_folder` or `mltable`. By default one of the first two, by what is found.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The address of an uploaded directory, of a path in a datastore or bucket, of a file on the web, or
    /// `azureml://jobs/RUN/outputs/OUTPUT`. For files in the cluster's store, answers have the address of the version's own copy.
    pub path: String,
    /// What it is for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Words by which people tell versions apart.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = Object)]
    pub tags: BTreeMap<String, Value>,
    /// What the server has found. It writes this anew for each version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<DataOrigin>,
}

/// Where the files of a version come from, and what they were when it was made.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct DataOrigin {
    /// The path that was registered, if `path` is another one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The run that made the files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    /// The number of files. Absent if the server could not look at them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<u64>,
    /// Their total size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// The digest of their listing in a datastore. A run says if it finds another one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listing: Option<String>,
    /// Why the server could not look at them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_listed: Option<String>,
}

/// The runs that have made and used a version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DataLineage {
    /// The run whose output it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub made_by: Option<String>,
    /// The newest runs that have it as an input, at most 100.
    pub used_by: Vec<DataUse>,
    /// The `tag` with which the list of runs has all of them.
    pub tag: String,
}

/// A run that has a version as an input.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DataUse {
    /// The run's name.
    pub name: String,
    /// How it ended. Absent until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<RunState>,
    /// When it was submitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub submitted_at: Option<Timestamp>,
}

/// What is at an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DataListing {
    /// The address is that of the only item.
    pub is_file: bool,
    /// The first files and directories, by name.
    pub items: Vec<DataEntry>,
    /// How many there are without the limit.
    pub total: u64,
    /// For a recursive list of files in the cluster's store, the digest of the blob that lists them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tree: Option<String>,
    /// For a recursive list of a version in a datastore: its files are no longer those that it was made of.
    #[serde(default)]
    pub has_changed: bool,
}

/// A file or directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DataEntry {
    /// Its path below the address.
    pub path: String,
    /// Whether it is a directory.
    pub is_folder: bool,
    /// The size of a file in bytes.
    pub size: u64,
    /// When it was changed, as its store says it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub modified: Option<String>,
}

/// Stored files to write into a datastore. They replace files with the same names, and others stay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DataCopy {
    /// The address of an uploaded directory, or of other files in the cluster's store.
    pub from: String,
    /// The only file of that directory is meant.
    #[serde(default)]
    pub is_file: bool,
    /// The directory that gets the content of a directory, or the path of a file. A file keeps its name if this ends with `/`.
    pub to: String,
}

/// What was written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DataCopied {
    /// The address of the file or directory.
    pub to: String,
    /// The number of files.
    pub files: u64,
    /// Their total size.
    pub bytes: u64,
    /// What the datastore could not keep.
    pub warnings: Vec<String>,
}
