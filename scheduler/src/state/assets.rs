//! The assets of all workspaces, by kind, name and version. Their definitions are opaque to the core.

mod endpoint_keys;
mod owners;
mod upgrade;

use crate::asset::{AssetKey, AssetKind, KeptBlob, LATEST, Labels};
use crate::command::{AssetChange, AssetCommand, ExpectedAsset, Outcome};
use crate::limits::agreed;
use crate::page_map::PageMap;
use crate::refusal::{Refusal, check_limit};
use crate::time::WallMicros;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_types::names::check_name;

/// The assets of all workspaces. A clone is cheap, and a change copies no other asset's definitions.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Assets {
    pub(crate) by_key: PageMap<AssetKey, Arc<Asset>>,
}

/// An asset with all its versions. There is at least one version, except in a [registry](AssetKind::is_registry).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Asset {
    /// The versions, in the order in which they were added.
    pub(crate) versions: Vec<AssetVersion>,
    /// The highest version number so far, kept so that the number of a deleted version is not reused.
    pub(crate) last_number: u64,
    pub(crate) revision: u64,
    pub(crate) labels: Labels,
    pub(crate) created: WallMicros,
    pub(crate) changed: WallMicros,
}

/// A version of an asset. Only its labels change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssetVersion {
    pub version: String,
    #[serde(with = "serde_bytes")]
    pub definition: Vec<u8>,
    /// The time at which the version was added, on the leader's wall clock.
    pub added: WallMicros,
    /// The stored content that the version keeps alive. Empty for an environment that was added in machine version 2,
    /// where only the definition refers to the content.
    pub blobs: Vec<KeptBlob>,
    pub labels: Labels,
    /// The time at which the version was last added, renamed or [labelled](Labels), or 0 if that was in machine
    /// version 2.
    pub changed: WallMicros,
}

impl Asset {
    /// Returns the versions, oldest first.
    pub fn versions(&self) -> &[AssetVersion] {
        &self.versions
    }

    /// Returns the version called `version`, or the newest one for [`LATEST`]. Returns `None` if there is no such
    /// version.
    pub fn version(&self, version: &str) -> Option<&AssetVersion> {
        let at = if version == LATEST { self.versions.len().checked_sub(1) } else { self.position(version) };
        Some(&self.versions[at?])
    }

    /// Returns the index of the log entry that last changed the asset, or 0 if that was in machine version 2.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the labels of the asset itself, as opposed to those of its versions.
    pub fn labels(&self) -> &Labels {
        &self.labels
    }

    /// Returns the time at which the asset was created, or 0 if that was in machine version 2.
    pub fn created(&self) -> WallMicros {
        self.created
    }

    /// Returns the time at which the asset's name, its own labels or its list of versions last changed, or a label was
    /// last moved to a version.
    pub fn changed(&self) -> WallMicros {
        self.changed
    }

    fn bytes(&self) -> usize {
        let of_version = |version: &AssetVersion| version.definition.len() + label_bytes(&version.labels);
        label_bytes(&self.labels) + self.versions.iter().map(of_version).sum::<usize>()
    }

    fn add(
        &mut self,
        version: Option<String>,
        definition: &[u8],
        blobs: &[KeptBlob],
        labels: &Labels,
        added: WallMicros,
        changed: WallMicros,
    ) -> Outcome {
        let version = version.unwrap_or_else(|| self.last_number.saturating_add(1).to_string());
        self.last_number = self.last_number.max(version.parse().unwrap_or(0));
        self.changed = changed;
        self.versions.push(AssetVersion {
            version: version.clone(),
            definition: definition.to_vec(),
            added,
            blobs: blobs.to_vec(),
            labels: labels.clone(),
            changed,
        });
        Outcome::Asset { version, known: false }
    }

    fn mark_all_changed(&mut self, now: WallMicros) {
        self.changed = now;
        for version in &mut self.versions {
            version.changed = now;
        }
    }

    /// Applies a change that does not depend on other assets.
    /// `asset` is this asset's key, for its kind's rules and for refusals.
    fn edit(&mut self, asset: &AssetKey, change: &AssetChange, now: WallMicros) -> Result<(), Refusal> {
        let unknown = || Refusal::unknown_asset(asset, change.version());
        // `at` is the position of the version that the change names, or `None` if it concerns the whole asset.
        let at = match change.version() {
            Some(version) => Some(self.position(version).ok_or_else(unknown)?),
            None => None,
        };

        // Sets labels, and the time of the last change. Labels that are mere annotations leave that time as it is.
        let set = |labels: &mut Labels, changed: &mut WallMicros, changes: &BTreeMap<_, _>| {
            if set_labels(asset.kind, labels, changes)? {
                *changed = now;
            }
            Ok::<_, Refusal>(())
        };

        match (change, at) {
            (AssetChange::Label { labels, .. }, None) => set(&mut self.labels, &mut self.changed, labels)?,
            (AssetChange::Label { labels, .. }, Some(at)) => {
                let version = &mut self.versions[at];
                set(&mut version.labels, &mut version.changed, labels)?;
            }
            (AssetChange::Move { key, value, others, .. }, Some(at)) => {
                // The chosen version gets the value, and every version that had it gets `others` instead.
                for (position, version) in self.versions.iter_mut().enumerate() {
                    if position == at || version.labels.get(key) == Some(value) {
                        let new = if position == at { Some(value.clone()) } else { others.clone() };
                        set(&mut version.labels, &mut version.changed, &[(key.clone(), new)].into())?;
                    }
                }
                // The asset counts as changed if the chosen version does.
                if self.versions[at].changed == now {
                    self.changed = now;
                }
            }
            (AssetChange::Delete { .. }, None) => self.versions.clear(),
            (AssetChange::Delete { .. }, Some(at)) => {
                self.versions.remove(at);
                self.changed = now;
            }
            // The only remaining case is `Create` for a kind that is not a registry.
            _ => return Err(Refusal::AssetNameTaken { kind: asset.kind, name: asset.name.clone() }),
        }
        Ok(())
    }

    /// Returns the index of the version called `version`. This does not resolve [`LATEST`], because another user's
    /// change could make that alias point to a different version.
    fn position(&self, version: &str) -> Option<usize> {
        self.versions.iter().position(|known| known.version == version)
    }
}

impl Assets {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Returns the asset with the given `key`, or `None` if it does not exist.
    pub fn find(&self, key: &AssetKey) -> Option<&Asset> {
        self.by_key.get(key).map(Arc::as_ref)
    }

    /// Returns an iterator over all assets, ordered by key.
    pub fn iter(&self) -> impl Iterator<Item = (&AssetKey, &Asset)> {
        self.by_key.entries().map(|(key, asset)| (key, asset.as_ref()))
    }

    /// Returns the assets of `kind` in all workspaces.
    fn list_everywhere(&self, kind: AssetKind) -> impl Iterator<Item = (&AssetKey, &Asset)> {
        self.iter().filter(move |(key, _)| key.kind == kind)
    }

    /// Returns the assets of `kind` in `workspace`, each with its name, ordered by name.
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

    /// Applies `command`, or refuses it and changes nothing. The revision of an asset that changes is set to
    /// `revision`.
    pub(crate) fn apply(
        &mut self,
        command: &AssetCommand,
        revision: u64,
        wall: WallMicros,
    ) -> Result<Outcome, Refusal> {
        let AssetCommand { key, expected, change } = command;
        let known = self.find(key);
        check_expected(key, known, *expected)?;

        // Machine version 2 has no revisions, and passes 0. It stores only when a version was added, so `now`, the time for all
        // other records, is 0 there.
        let now = if revision == 0 { WallMicros::default() } else { wall };

        // Change a copy, so that a refusal leaves the asset as it was.
        let mut asset = known.cloned().unwrap_or_default();
        let mut new_key = key.clone();
        let mut outcome = Outcome::Done;
        match change {
            AssetChange::Put { version, definition, blobs } => {
                check_put(key, version.as_deref(), definition, blobs)?;

                // If no version is given, only a match with the latest version counts as a duplicate.
                match asset.version(version.as_deref().unwrap_or(LATEST)) {
                    // Repeating a version adds nothing. Like a new version, it clears the mark that asks users to check an
                    // asset after an upgrade.
                    Some(same) if same.definition == *definition => {
                        self.confirm(key);
                        return Ok(Outcome::Asset { version: same.version.clone(), known: true });
                    }
                    Some(other) if version.is_some() => {
                        return Err(Refusal::asset_exists(key, &other.version));
                    }
                    _ => self.check_version_count(key)?,
                }
                asset.labels.remove(crate::asset::UPGRADED);
                outcome = asset.add(version.clone(), definition, blobs, &Labels::new(), wall, now);
            }
            // A registry is a kind of asset that can exist without versions. There is no definition or content to check yet.
            AssetChange::Create { labels } if key.kind.is_registry => {
                check_put(key, None, &[], &[])?;
                self.check_name_unused(key)?;
                self.check_version_count(key)?;
                check_labels(key.kind, labels)?;
                asset.labels = labels.clone();
                asset.changed = now;
            }

            // All other changes need an asset that exists.
            _ if known.is_none() => return Err(Refusal::unknown_asset(key, change.version())),
            AssetChange::Append { definition, blobs, labels } => {
                check_put(key, None, definition, blobs)?;
                self.check_version_count(key)?;
                check_labels(key.kind, labels)?;
                outcome = asset.add(None, definition, blobs, labels, wall, now);
            }
            AssetChange::Rename { to } => {
                new_key.name.clone_from(to);
                check_asset_name(&new_key)?;
                self.check_name_unused(&new_key)?;
                asset.mark_all_changed(now);
            }
            AssetChange::Migrate { versions, labels } => asset.migrate(key, versions, labels)?,
            _ => asset.edit(key, change, now)?,
        }

        if known.is_none() {
            asset.created = now;
        }
        if key.kind.is_registry {
            self.check_bytes(key, known.map_or(0, Asset::bytes), asset.bytes())?;
        }

        // Store the result. Only a registry keeps an asset that has no versions.
        self.by_key.remove(key);
        let is_deleted = *change == AssetChange::Delete { version: None };
        if !is_deleted && (key.kind.is_registry || !asset.versions.is_empty()) {
            asset.revision = asset.revision.max(revision);
            self.by_key.insert(new_key, Arc::new(asset));
        }
        Ok(outcome)
    }

    /// Refuses a change that needs the next version number when none is left.
    pub(super) fn check_next_number(&self, command: &AssetCommand) -> Result<(), Refusal> {
        let needs_number =
            matches!(command.change, AssetChange::Put { version: None, .. } | AssetChange::Append { .. });
        match self.find(&command.key) {
            Some(asset) if needs_number => {
                check_limit("the highest version number so far", asset.last_number, u64::MAX - 1)
            }
            _ => Ok(()),
        }
    }

    fn check_name_unused(&self, key: &AssetKey) -> Result<(), Refusal> {
        match self.find(key) {
            Some(_) => Err(Refusal::AssetNameTaken { kind: key.kind, name: key.name.clone() }),
            None => Ok(()),
        }
    }

    /// Refuses growth beyond the workspace's size limit. An asset may always shrink.
    fn check_bytes(&self, key: &AssetKey, before: usize, after: usize) -> Result<(), Refusal> {
        if after <= before {
            return Ok(());
        }
        let all: usize = self.of_kind(&key.workspace, key.kind).map(|(_, asset)| asset.bytes()).sum();
        let what =
            format!("the size of the definitions and labels of a workspace's {} in bytes", key.kind.plural);
        check_limit(what, (all + after - before) as u64, agreed::REGISTRY_BYTES as u64)
    }

    /// Refuses a new version if the workspace has reached its limit.
    fn check_version_count(&self, key: &AssetKey) -> Result<(), Refusal> {
        let count: usize =
            self.of_kind(&key.workspace, key.kind).map(|(_, asset)| asset.versions.len().max(1)).sum();
        let what = format!("the number of {} in a workspace, with all versions,", key.kind.plural);
        check_limit(what, count as u64 + 1, key.kind.max_versions.into())
    }
}

/// Refuses a conditional change if the asset has changed since its sender read it.
fn check_expected(
    key: &AssetKey,
    asset: Option<&Asset>,
    expected: Option<ExpectedAsset>,
) -> Result<(), Refusal> {
    let found = asset.map_or(ExpectedAsset::Absent, |asset| ExpectedAsset::Revision(asset.revision));
    if expected.is_some_and(|expected| expected != found) {
        return Err(Refusal::AssetChanged { kind: key.kind, name: key.name.chars().take(300).collect() });
    }
    Ok(())
}

/// Checks a new version. Refusals are stored with their text, so the order and wording of these checks must not change.
fn check_put(
    key: &AssetKey,
    version: Option<&str>,
    definition: &[u8],
    blobs: &[KeptBlob],
) -> Result<(), Refusal> {
    let one = key.kind.with_article();
    check_name("workspace", &key.workspace)?;
    check_asset_name(key)?;

    let what = format!("version of {one}");
    match version {
        Some(LATEST) => return Err(Refusal::BadName { what: what.into(), name: LATEST.into() }),
        Some(version) => check_name(what, version)?,
        None => {}
    }

    let what = format!("the size of {one}'s definition in bytes");
    check_limit(what, definition.len() as u64, key.kind.max_definition_bytes.into())?;
    check_limit(
        "the number of files and directories of a version",
        blobs.len() as u64,
        agreed::KEPT_BLOBS as u64,
    )
}

fn check_asset_name(AssetKey { kind, name, .. }: &AssetKey) -> Result<(), Refusal> {
    let is_text = name.chars().count() <= 256
        && !name.trim_matches([' ', '.']).is_empty()
        && !name.contains(|c: char| c.is_control() || "/:".contains(c));
    if kind.is_registry && is_text {
        Ok(())
    } else {
        check_name(format!("name of {}", kind.with_article()), name)
    }
}

/// Applies the changes, and returns whether any of them is more than an [annotation](Labels).
fn set_labels(
    kind: AssetKind,
    labels: &mut Labels,
    changes: &BTreeMap<String, Option<String>>,
) -> Result<bool, Refusal> {
    for (key, value) in changes {
        match value {
            Some(value) => labels.insert(key.clone(), value.clone()),
            None => labels.remove(key),
        };
    }
    check_labels(kind, labels)?;
    Ok(changes.keys().any(|key| !key.contains('.')))
}

fn check_labels(kind: AssetKind, labels: &Labels) -> Result<(), Refusal> {
    let limit = if kind.is_registry { agreed::REGISTRY_LABEL_BYTES } else { agreed::ASSET_LABEL_BYTES };
    check_limit("the size of all labels in bytes", label_bytes(labels) as u64, limit as u64)
}

fn label_bytes(labels: &Labels) -> usize {
    labels.iter().map(|(key, value)| key.len() + value.len()).sum()
}
