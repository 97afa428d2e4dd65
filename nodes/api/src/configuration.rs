//! Types of the routes of the configuration that all controllers share.

use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

/// The cluster's configuration, and where the files of controllers say something else.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ConfigView {
    /// All keys, with the values that hold.
    pub items: Vec<ConfigItem>,
    /// Files that disagree with the cluster, or with each other.
    pub differences: Vec<ConfigDifference>,
    /// `workers.lost_after` was lowered, and a machine may still have a lease of so many seconds. No node is given up sooner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub longer_lease_s: Option<u64>,
}

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ConfigItem {
    /// Such as `retention.days` or `environments.NAME`.
    pub key: String,
    /// A number, a boolean or an object. Passwords in URLs are hidden.
    pub value: Value,
    /// Where the value comes from.
    pub source: ConfigSource,
    /// The controller whose file has given it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub controller: Option<u64>,
    /// When the cluster has got it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_at: Option<Timestamp>,
}

/// Where a value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConfigSource {
    /// Nothing sets the key.
    Default,
    /// The file of a controller. Without `controller`, each follows its own, because not all are upgraded.
    File,
    /// A user has set it.
    Set,
}

/// A key in which a controller's file disagrees.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConfigDifference {
    /// The key, as in the file.
    pub key: String,
    /// The controllers whose files are concerned.
    pub controllers: Vec<u64>,
    /// What differs, for people.
    pub text: String,
    /// How to end the difference.
    pub remedy: String,
}

/// A change of one key.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfigPut {
    /// Such as `retention.days` or `environments.NAME`.
    pub key: String,
    /// The new value; `null` restores the default.
    pub value: Value,
}
