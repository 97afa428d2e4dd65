//! Types of the routes of assets, which are the same for every kind.

pub(crate) mod batch;
pub(crate) mod data;
pub(crate) mod endpoint;
pub(crate) mod schedule;

use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A version with its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AssetView {
    /// The name that all its versions have.
    pub name: String,
    /// The version. It never changes.
    pub version: String,
    /// The workspace whose jobs can name it.
    pub workspace: String,
    /// Whether jobs that name no version get this one.
    pub latest: bool,
    /// When the version was added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub added_at: Option<Timestamp>,
    /// What it is. Lists have it only for datastores and data assets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub definition: Option<serde_json::Value>,
    /// Other names of this version of a model.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// Its stage, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stage: Option<String>,
    /// Its tags. Absent in lists.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// What it is for. Absent in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The user who added this version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// The owner of the asset. Absent if an earlier release has stored it without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The name of the job that has made this version of a model.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    /// The id of the tracked run that has made this version of a model.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_id: Option<String>,
    /// The server had no files at the source of this version of a model.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_files: bool,
    /// It is a prompt, which MLflow stores as a model without files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_prompt: bool,
}

/// A version to add.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AssetPut {
    /// The version to add. If absent, the next number, or the latest version if it has this definition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// What it is, with the content or the addresses of all files.
    #[schema(value_type = Object)]
    pub definition: serde_json::Value,
}

/// What a `PUT` would do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PutPreview {
    /// What would happen to the pool, or to the version.
    pub effect: PutEffect,
    /// The version that would have the definition. Absent for pools.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// How a `PUT` changes what it names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PutEffect {
    /// It is new.
    Created,
    /// It exists with other settings.
    Changed,
    /// It exists as it was sent.
    Unchanged,
}
