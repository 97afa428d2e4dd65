//! Types of the environment routes.

use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A version of an environment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EnvironmentView {
    /// The environment's name.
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
    /// What the environment is, as jobs write it under `environment`. Absent in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub definition: Option<serde_json::Value>,
}

/// An environment to add.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EnvironmentPut {
    /// The version to add. If absent, the next number, or the latest version if it has this definition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// What the environment is, as jobs write it under `environment`, with the content of all files.
    #[schema(value_type = Object)]
    pub definition: serde_json::Value,
}
