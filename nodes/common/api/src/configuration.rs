//! Types of the routes of the configuration that all controllers share.

use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

/// The cluster's configuration, and the keys in which controllers' configuration files differ from it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ConfigView {
    /// All configuration keys, with their effective values.
    pub items: Vec<ConfigItem>,
    /// The keys in which configuration files disagree with the cluster, or with each other.
    pub differences: Vec<ConfigDifference>,
    /// The length in seconds of a longer lease that a machine may still have because `workers.lost_after` was lowered.
    /// No node is declared lost sooner. Absent if there is no such lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub longer_lease_s: Option<u64>,
}

/// A configuration key with its effective value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ConfigItem {
    /// The key, such as `retention.days` or `environments.NAME`.
    pub key: String,
    /// The value: a number, a boolean or an object. Passwords in URLs are hidden.
    pub value: Value,
    /// Where the value comes from.
    pub source: ConfigSource,
    /// The ID of the controller whose configuration file supplied the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub controller: Option<u64>,
    /// The time at which the cluster received the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_at: Option<Timestamp>,
}

/// The source of a configuration value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConfigSource {
    /// The key is not set, so it has its default value.
    Default,
    /// The value comes from a controller's configuration file. If `controller` is absent, each controller uses its own
    /// file, because not all of them are upgraded.
    File,
    /// A user set the value.
    Set,
}

/// A key in which a controller's configuration file disagrees with the cluster or with another file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConfigDifference {
    /// The key, as it is spelled in the file.
    pub key: String,
    /// The IDs of the controllers whose files are affected.
    pub controllers: Vec<u64>,
    /// A human-readable description of the difference.
    pub text: String,
    /// Advice on how to resolve the difference.
    pub remedy: String,
}

/// A request to change one configuration key.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfigPut {
    /// The key, such as `retention.days` or `environments.NAME`.
    pub key: String,
    /// The new value; `null` restores the default.
    pub value: Value,
    /// Confirms a retention that deletes ended runs or their outputs at once. Without it, such a change is refused with
    /// the code `would-delete`, and a description of what it would delete.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub confirm: bool,
}
