//! Changes to the configuration that all controllers share.

use crate::ids::ControllerId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The parts of a controller's configuration file that are recorded in the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigFile {
    /// The shared settings in the file, with their values as JSON.
    pub shared: BTreeMap<String, String>,
    /// Digests of the settings that are not replicated, but should be equal on all controllers.
    pub compared: BTreeMap<String, String>,
}

/// A change to the [configuration](crate::state::configuration).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigCommand {
    Set {
        key: String,
        /// The new value as JSON, already validated by the sender, or `None` to restore the default.
        value: Option<String>,
    },
    /// Records the configuration file with which a controller has started.
    File { controller: ControllerId, file: ConfigFile },
    /// Records that all leases granted before the configuration's `revision` have expired.
    EndLongLeases { revision: u64 },
}
