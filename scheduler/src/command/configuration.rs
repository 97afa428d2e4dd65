//! Changes of the configuration that all controllers share.

use crate::ids::ControllerId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What the cluster knows of a controller's file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigFile {
    /// The shared settings in the file, with their values as JSON.
    pub shared: BTreeMap<String, String>,
    /// Digests of the settings that are not replicated, but should be equal on all controllers.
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
    /// All leases that were granted before this revision have expired.
    EndLongLeases { revision: u64 },
}
