//! The command that changes assets, which is shared by all kinds of asset.

use crate::asset::{AssetKey, KeptBlob, Labels};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A request to change one asset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssetCommand {
    pub key: AssetKey,
    /// The state in which the sender last read the asset. The change is refused if the asset has changed since. `None`
    /// makes the change unconditional.
    pub expected: Option<ExpectedAsset>,
    pub change: AssetChange,
}

/// The state that the sender of a change expects the asset to be in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpectedAsset {
    Absent,
    /// The asset exists and has this [revision](crate::state::assets::Asset::revision).
    Revision(u64),
}

/// An operation on an asset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AssetChange {
    /// Adds a version, and creates the workspace if it does not exist. Adding the same version with the same definition
    /// again changes nothing.
    Put {
        /// The name of the version. `None` picks the next number, unless the latest version already has this
        /// definition.
        version: Option<String>,
        /// The definition of the version, which is opaque to the core.
        #[serde(with = "serde_bytes")]
        definition: Vec<u8>,
        /// The stored content that the definition refers to.
        blobs: Vec<KeptBlob>,
    },
    /// Sets the given labels, and removes those whose value is `None`. Other labels are unchanged.
    Label {
        /// The version to label, or `None` to label the asset itself.
        version: Option<String>,
        labels: BTreeMap<String, Option<String>>,
    },
    /// Renames the asset. The new name must not be in use.
    Rename { to: String },
    /// Deletes a version or the whole asset. Deleting the last version also deletes the asset, except in a
    /// [registry](crate::asset::AssetKind::is_registry).
    Delete {
        /// The version to delete, or `None` to delete the asset with all its versions.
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
    /// Replaces definitions that an earlier release has stored, and sets labels of the asset. The authors and times of
    /// the versions stay as they are.
    Migrate { versions: Vec<MigratedVersion>, labels: BTreeMap<String, Option<String>> },
}

/// The new definition of a version in [`AssetChange::Migrate`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigratedVersion {
    pub version: String,
    #[serde(with = "serde_bytes")]
    pub definition: Vec<u8>,
}

impl AssetCommand {
    /// Creates a command that applies `change` unconditionally, whatever the asset's revision.
    pub fn new(key: AssetKey, change: AssetChange) -> AssetCommand {
        AssetCommand { key, expected: None, change }
    }
}

impl AssetChange {
    /// Returns the version that the change refers to, or `None` if it names no version.
    pub fn version(&self) -> Option<&str> {
        match self {
            AssetChange::Put { version, .. }
            | AssetChange::Label { version, .. }
            | AssetChange::Delete { version } => version.as_deref(),
            AssetChange::Move { version, .. } => Some(version),
            AssetChange::Rename { .. }
            | AssetChange::Create { .. }
            | AssetChange::Append { .. }
            | AssetChange::Migrate { .. } => None,
        }
    }
}
