//! The assets of all workspaces, by kind, name and version. Their definitions are opaque to the core.

use super::names::check_name;
use crate::asset::{AssetKey, AssetKind, KeptBlob, LATEST, Labels};
use crate::command::{AssetChange, AssetCommand, ExpectedAsset, Outcome};
use crate::limits::agreed;
use crate::page_map::PageMap;
use crate::refusal::{Refusal, check_limit};
use crate::time::WallMicros;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The assets of all workspaces. A clone is cheap, and a change copies no other asset's definitions.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Assets {
    pub(crate) by_key: PageMap<AssetKey, Arc<Asset>>,
}

/// All versions of an asset. There is at least one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Asset {
    /// In the order in which they were added.
    pub(crate) versions: Vec<AssetVersion>,
    /// The highest number that a version had, so that no deleted version's number is given again.
    pub(crate) last_number: u64,
    pub(crate) revision: u64,
    pub(crate) labels: Labels,
}

/// A version of an asset. Only its labels change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssetVersion {
    pub version: String,
    #[serde(with = "serde_bytes")]
    pub definition: Vec<u8>,
    /// The leader's wall clock when it was added.
    pub added: WallMicros,
    /// Empty for an environment that was added in machine version 2: only its definition names its content.
    pub blobs: Vec<KeptBlob>,
    pub labels: Labels,
}

impl Asset {
    /// The versions, the last one that was added last.
    pub fn versions(&self) -> &[AssetVersion] {
        &self.versions
    }

    /// A version by its name or as [`LATEST`].
    pub fn version(&self, version: &str) -> Option<&AssetVersion> {
        let at = if version == LATEST { self.versions.len().checked_sub(1) } else { self.position(version) };
        Some(&self.versions[at?])
    }

    /// The index of the log entry that changed the asset last; 0 if that was in machine version 2.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The labels of the asset itself.
    pub fn labels(&self) -> &Labels {
        &self.labels
    }

    /// Changes do not know [`LATEST`]: after a change by another user it would be another version.
    fn position(&self, version: &str) -> Option<usize> {
        self.versions.iter().position(|known| known.version == version)
    }
}

impl Assets {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// The asset with this key.
    pub fn find(&self, key: &AssetKey) -> Option<&Asset> {
        self.by_key.get(key).map(Arc::as_ref)
    }

    /// All assets, ordered by key.
    pub fn iter(&self) -> impl Iterator<Item = (&AssetKey, &Asset)> {
        self.by_key.entries().map(|(key, asset)| (key, asset.as_ref()))
    }

    /// The assets of a kind in a workspace, ordered by name.
    pub fn of_kind(
        &self,
        workspace: &str,
        kind: AssetKind,
    ) -> impl Iterator<Item = (&str, &Asset)> + use<'_> {
        let first = AssetKey::new(workspace, kind, "");
        let from_first = self.by_key.entries_from(first.clone());
        let within =
            from_first.take_while(move |(key, _)| key.workspace == first.workspace && key.kind == kind);
        within.map(|(key, asset)| (key.name.as_str(), asset.as_ref()))
    }

    /// Carries out a command, or refuses it and changes nothing. An asset that changes gets `revision`.
    pub(crate) fn apply(
        &mut self,
        command: &AssetCommand,
        revision: u64,
        wall: WallMicros,
    ) -> Result<Outcome, Refusal> {
        let AssetCommand { key, expected, change } = command;
        let known = self.find(key);
        let found = known.map_or(ExpectedAsset::Absent, |known| ExpectedAsset::Revision(known.revision));
        if expected.is_some_and(|expected| expected != found) {
            return Err(Refusal::AssetChanged { kind: key.kind, name: key.name.chars().take(300).collect() });
        }
        let unknown = || Refusal::unknown_asset(key, change.version());
        let mut asset = known.cloned().unwrap_or_default();
        let at = change.version().map(|version| asset.position(version).ok_or_else(unknown)).transpose();
        let (mut new_key, mut outcome) = (key.clone(), Outcome::Done);
        match change {
            AssetChange::Put { version, definition, blobs } => {
                check_put(key, version.as_deref(), definition, blobs)?;
                // Without a version, only the latest one counts as the same.
                match asset.version(version.as_deref().unwrap_or(LATEST)) {
                    Some(same) if same.definition == *definition => {
                        return Ok(Outcome::Asset { version: same.version.clone(), known: true });
                    }
                    Some(other) if version.is_some() => {
                        return Err(Refusal::asset_exists(key, &other.version));
                    }
                    _ => self.check_room(key)?,
                }
                let version =
                    version.clone().unwrap_or_else(|| asset.last_number.saturating_add(1).to_string());
                asset.last_number = asset.last_number.max(version.parse().unwrap_or(0));
                outcome = Outcome::Asset { version: version.clone(), known: false };
                let (definition, blobs, labels) = (definition.clone(), blobs.clone(), Labels::new());
                asset.versions.push(AssetVersion { version, definition, added: wall, blobs, labels });
            }
            _ if known.is_none() => return Err(unknown()),
            AssetChange::Label { labels, .. } => match at? {
                Some(at) => set_labels(&mut asset.versions[at].labels, labels)?,
                None => set_labels(&mut asset.labels, labels)?,
            },
            AssetChange::Rename { to } => {
                check_name(format!("name of {}", key.kind.with_article()), to)?;
                new_key.name.clone_from(to);
                if self.by_key.contains(&new_key) {
                    return Err(Refusal::AssetNameTaken { kind: key.kind, name: new_key.name });
                }
            }
            AssetChange::Delete { .. } => match at? {
                Some(at) => drop(asset.versions.remove(at)),
                None => asset.versions.clear(),
            },
        }
        self.by_key.remove(key);
        if !asset.versions.is_empty() {
            asset.revision = asset.revision.max(revision);
            self.by_key.insert(new_key, Arc::new(asset));
        }
        Ok(outcome)
    }

    /// Refuses one more version than the workspace may have.
    fn check_room(&self, key: &AssetKey) -> Result<(), Refusal> {
        let count: usize =
            self.of_kind(&key.workspace, key.kind).map(|(_, asset)| asset.versions.len()).sum();
        let what = format!("the number of {} in a workspace, with all versions,", key.kind.plural);
        check_limit(what, count as u64 + 1, key.kind.max_versions.into())
    }
}

/// Refusals are stored with their words, so all replicas must check in this order and say the same.
fn check_put(
    key: &AssetKey,
    version: Option<&str>,
    definition: &[u8],
    blobs: &[KeptBlob],
) -> Result<(), Refusal> {
    let one = key.kind.with_article();
    check_name("workspace", &key.workspace)?;
    check_name(format!("name of {one}"), &key.name)?;
    let what = format!("version of {one}");
    match version {
        Some(LATEST) => return Err(Refusal::BadName { what: what.into(), name: LATEST.into() }),
        Some(version) => check_name(what, version)?,
        None => {}
    }
    let what = format!("the size of {one}'s definition in bytes");
    check_limit(what, definition.len() as u64, key.kind.max_definition_bytes.into())?;
    check_limit("the number of files and folders of a version", blobs.len() as u64, agreed::KEPT_BLOBS as u64)
}

fn set_labels(labels: &mut Labels, changes: &BTreeMap<String, Option<String>>) -> Result<(), Refusal> {
    for (key, value) in changes {
        match value {
            Some(value) => labels.insert(key.clone(), value.clone()),
            None => labels.remove(key),
        };
    }
    let bytes: usize = labels.iter().map(|(key, value)| key.len() + value.len()).sum();
    check_limit("the size of all labels in bytes", bytes as u64, agreed::ASSET_LABEL_BYTES as u64)
}
