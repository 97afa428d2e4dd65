//! Changes of the configuration that all controllers share.

use crate::ids::ControllerId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What the cluster knows of a controller's file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigFile {
    /// Its keys of the shared configuration, with their values as JSON.
    pub shared: BTreeMap<String, String>,
    /// Keys that stay in files but should agree, with digests of their values.
    pub compared: BTreeMap<String, String>,
}

/// A change of the [configuration](crate::state::configuration).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigCommand {
    Set {
        key: String,
        /// JSON that the sender has checked; `None` restores the default.
        value: Option<String>,
    },
    /// A controller has started with this file.
    File { controller: ControllerId, file: ConfigFile },
    /// The leader has waited until all leases have ended that were given before this revision.
    EndLongLeases { revision: u64 },
}
