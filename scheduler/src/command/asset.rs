//! The one command for assets of all kinds.

use crate::asset::{AssetKey, KeptBlob, Labels};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A change of an asset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssetCommand {
    pub key: AssetKey,
    /// The change is refused if the asset has changed since the sender read it.
    pub expected: Option<ExpectedAsset>,
    pub change: AssetChange,
}

/// What the sender of a change knows about the asset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpectedAsset {
    Absent,
    /// It exists with this [revision](crate::state::assets::Asset::revision).
    Revision(u64),
}

/// What happens to an asset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AssetChange {
    /// Adds a version, and the workspace if it is new. The same version with the same definition again changes nothing.
    Put {
        /// `None` picks the next number, unless the latest version already has this definition.
        version: Option<String>,
        /// Opaque to the core.
        #[serde(with = "serde_bytes")]
        definition: Vec<u8>,
        /// The content that the definition names.
        blobs: Vec<KeptBlob>,
    },
    /// Sets labels, and removes those without a value. Others stay.
    Label {
        /// `None` labels the asset itself.
        version: Option<String>,
        labels: BTreeMap<String, Option<String>>,
    },
    /// Renames the asset. The new name must not be in use.
    Rename { to: String },
    /// Deleting the last version also deletes the asset, except in a [registry](crate::asset::AssetKind::is_registry).
    Delete {
        /// `None` deletes the asset with all its versions.
        version: Option<String>,
    },
    /// Adds an asset without a version to a registry, under a name that is not in use.
    Create { labels: Labels },
    /// Adds a version with the next number to an asset that exists, even if the latest version has this definition.
    Append {
        #[serde(with = "serde_bytes")]
        definition: Vec<u8>,
        blobs: Vec<KeptBlob>,
        labels: Labels,
    },
    /// Sets a label of a version, and changes it in the other versions that have the same value.
    Move {
        version: String,
        key: String,
        value: String,
        /// The new value for the other versions. `None` removes their label.
        others: Option<String>,
    },
}

impl AssetCommand {
    /// An unconditional change.
    pub fn new(key: AssetKey, change: AssetChange) -> AssetCommand {
        AssetCommand { key, expected: None, change }
    }
}

impl AssetChange {
    /// The version that the change names.
    pub fn version(&self) -> Option<&str> {
        match self {
            AssetChange::Put { version, .. }
            | AssetChange::Label { version, .. }
            | AssetChange::Delete { version } => version.as_deref(),
            AssetChange::Move { version, .. } => Some(version),
            AssetChange::Rename { .. } | AssetChange::Create { .. } | AssetChange::Append { .. } => None,
        }
    }
}
