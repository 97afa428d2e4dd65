//! Migrates the environments of machine version 2, in which they are the only kind of asset and have their own stored
//! layout and commands. They become assets when a snapshot is read, and are written as assets from then on.

use crate::asset::{AssetKey, AssetKind};
use crate::command::{AssetChange, AssetCommand, ClientCommand};
use crate::state::assets::{Asset, AssetVersion, Assets};
use crate::time::WallMicros;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The stored representation of [`Assets`].
#[derive(Serialize, Deserialize)]
#[serde(rename = "Environments")]
struct StoredAssets {
    /// The environments in the version 2 layout, keyed by workspace and then by name. This release writes none.
    by_workspace: BTreeMap<String, BTreeMap<String, StoredEnvironment>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    assets: Vec<(AssetKey, Arc<Asset>)>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "Environment")]
struct StoredEnvironment {
    versions: Vec<EnvironmentVersion>,
    last_number: u64,
}

#[derive(Serialize, Deserialize)]
struct EnvironmentVersion {
    version: String,
    #[serde(with = "serde_bytes")]
    definition: Vec<u8>,
    added: WallMicros,
}

impl Serialize for Assets {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let assets = self.by_key.entries().map(|(key, asset)| (key.clone(), Arc::clone(asset))).collect();
        StoredAssets { by_workspace: BTreeMap::new(), assets }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Assets {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Assets, D::Error> {
        let stored = StoredAssets::deserialize(deserializer)?;
        let mut assets = Assets::default();
        for (workspace, environments) in stored.by_workspace {
            for (name, StoredEnvironment { versions, last_number }) in environments {
                let versions =
                    versions.into_iter().map(|EnvironmentVersion { version, definition, added }| {
                        AssetVersion { version, definition, added, ..AssetVersion::default() }
                    });
                let asset = Asset { versions: versions.collect(), last_number, ..Asset::default() };
                assets
                    .by_key
                    .insert(AssetKey::new(&workspace, AssetKind::ENVIRONMENT, &name), Arc::new(asset));
            }
        }
        for (key, asset) in stored.assets {
            assets.by_key.insert(key, asset);
        }
        Ok(assets)
    }
}

impl AssetCommand {
    /// Builds the asset command that is equivalent to [`ClientCommand::AddEnvironment`].
    pub(crate) fn add_environment(
        workspace: &str,
        name: &str,
        version: Option<&str>,
        definition: &[u8],
    ) -> Self {
        let version = version.map(str::to_owned);
        let definition = definition.to_vec();
        let change = AssetChange::Put { version, definition, blobs: Vec::new() };
        AssetCommand::new(AssetKey::new(workspace, AssetKind::ENVIRONMENT, name), change)
    }

    /// Builds the asset command that is equivalent to [`ClientCommand::DeleteEnvironment`].
    pub(crate) fn delete_environment(workspace: &str, name: &str, version: &str) -> Self {
        let change = AssetChange::Delete { version: Some(version.to_owned()) };
        AssetCommand::new(AssetKey::new(workspace, AssetKind::ENVIRONMENT, name), change)
    }
}

impl ClientCommand {
    /// Returns the command as an `AssetCommand`, whether it was logged in that form or as a version 2 environment
    /// command. Returns `None` if the command does not change an asset.
    pub fn asset(&self) -> Option<Cow<'_, AssetCommand>> {
        let command = self.bare();
        if let ClientCommand::AddEnvironment { workspace, name, version, definition } = command {
            Some(Cow::Owned(AssetCommand::add_environment(workspace, name, version.as_deref(), definition)))
        } else if let ClientCommand::DeleteEnvironment { workspace, name, version } = command {
            Some(Cow::Owned(AssetCommand::delete_environment(workspace, name, version)))
        } else if let ClientCommand::Asset(command) = command {
            Some(Cow::Borrowed(command))
        } else {
            None
        }
    }

    /// Converts an asset command to the environment command that machine version 2 logs, or returns `None` if that
    /// version has no equivalent. The digests of idempotency keys are computed from this form.
    pub(crate) fn as_environment_command(&self) -> Option<ClientCommand> {
        if let ClientCommand::Requested(request) = self {
            return Some(request.command.as_environment_command()?.requested_by(Some(request.by.clone())));
        }
        let ClientCommand::Asset(command) = self else { return None };
        if !command.key.kind.is_in_version_2() || command.expected.is_some() {
            return None;
        }
        let AssetKey { workspace, name, .. } = command.key.clone();
        match command.change.clone() {
            AssetChange::Put { version, definition, .. } => {
                Some(ClientCommand::AddEnvironment { workspace, name, version, definition })
            }
            AssetChange::Delete { version } => {
                Some(ClientCommand::DeleteEnvironment { workspace, name, version: version? })
            }
            AssetChange::Label { .. }
            | AssetChange::Migrate { .. }
            | AssetChange::Rename { .. }
            | AssetChange::Create { .. }
            | AssetChange::Append { .. }
            | AssetChange::Move { .. } => None,
        }
    }
}
