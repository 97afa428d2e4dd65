//! The ownership rules for assets of all kinds.

use super::{Asset, AssetVersion, Assets};
use crate::access::principal;
use crate::asset::{AUTHOR, AssetKey, AssetKind, LATEST, Labels, OWNER, Ownership};
use crate::command::{AssetChange, AssetCommand, Outcome};
use crate::refusal::{OwnedThing, Refusal};
use crate::stored::owners::owner_in_definition;
use crate::time::WallMicros;
use std::sync::Arc;

impl AssetVersion {
    /// Returns the user who added this version, or `None` if an earlier release stored it without an author.
    pub fn author(&self, kind: AssetKind) -> Option<&str> {
        self.labels.get(AUTHOR).map(String::as_str).or_else(|| owner_in_definition(kind, &self.definition))
    }

    fn is_changed_by(&self, change: &AssetChange) -> bool {
        let loses_label = matches!(change, AssetChange::Move { key, value, others, .. }
            if self.labels.get(key) == Some(value) && others.as_ref() != Some(value));
        loses_label || change.version().is_none_or(|version| version == self.version)
    }
}

impl Asset {
    /// Returns the owner of a standalone asset, or `None` if it has none. [`Assets::owner`] also handles assets that
    /// are part of another.
    pub fn owner(&self, kind: AssetKind) -> Option<&str> {
        if kind.ownership == Ownership::LatestAuthor {
            return self.versions.last()?.author(kind);
        }
        match (self.labels.get(OWNER), self.versions.first()) {
            (Some(owner), _) => Some(owner.as_str()).filter(|owner| !owner.is_empty()),
            (None, Some(first)) => first.author(kind),
            (None, None) => self.labels.get(AUTHOR).map(String::as_str),
        }
    }

    /// Returns `true` if `change` adds a version that the asset already has, and so does nothing.
    fn already_has(&self, change: &AssetChange) -> bool {
        let AssetChange::Put { version, definition, .. } = change else { return false };
        self.version(version.as_deref().unwrap_or(LATEST))
            .is_some_and(|known| known.definition == *definition)
    }
}

impl Assets {
    /// Returns the owner of the asset `key`. Returns `None` if the asset does not exist, is built in, or was stored
    /// without an author by an earlier release.
    pub fn owner(&self, key: &AssetKey) -> Option<&str> {
        if let Ownership::PartOf(kind) = key.kind.ownership {
            let (whole, _) = key.name.split_once('.')?;
            return self.owner(&AssetKey::new(&key.workspace, *kind, whole));
        }
        if key.is_built_in() {
            return None;
        }
        self.find(key)?.owner(key.kind)
    }

    /// Refuses a contributor's change to an asset or version that belongs to another user.
    pub(crate) fn check_owner(
        &self,
        user: &str,
        key: &AssetKey,
        change: &AssetChange,
    ) -> Result<(), Refusal> {
        let asset = self.find(key);

        // As in earlier releases, all contributors may change an asset without an owner. In a registry they may not, so it gets
        // a placeholder owner that matches no user.
        let owner = self.owner(key).or(key.kind.is_registry.then_some("another user"));
        // The owner may change anything, and anyone may repeat a change that does nothing.
        if owner.is_some_and(|owner| principal::covers(user, owner))
            || asset.is_some_and(|asset| asset.already_has(change))
        {
            return Ok(());
        }

        // Refuses the change if the asset or version `name` belongs to someone else. The name is unchecked, so it is cut.
        let check = |name: &str, holder: Option<&str>| match holder {
            Some(holder) if !principal::covers(user, holder) => Err(Refusal::NotTheOwner {
                what: Box::new(OwnedThing::Asset { kind: key.kind, name: format!("{name:.600}") }),
                owner: holder.to_owned(),
                workspace: key.workspace.clone(),
            }),
            Some(_) | None => Ok(()),
        };
        if key.kind.ownership != Ownership::OpenToVersions {
            return check(&key.name, owner);
        }

        // Anyone may add versions to such an asset, and each version belongs to its author.
        let Some(asset) = asset else { return Ok(()) };
        if is_open_to_all(key.kind, change) {
            return Ok(());
        }
        // A change without a version concerns the whole asset, and so needs its owner as well as the authors of the versions.
        if change.version().is_none() {
            check(&key.name, owner)?;
        }
        for version in asset.versions.iter().filter(|version| version.is_changed_by(change)) {
            check(&format!("{}:{}", key.name, version.version), version.author(key.kind).or(owner))?;
        }
        Ok(())
    }

    /// Applies `command` like [`Assets::apply`], but records `author` on what is added, and keeps the owner when the
    /// first version is deleted.
    pub(crate) fn apply_as(
        &mut self,
        author: Option<&str>,
        command: &AssetCommand,
        revision: u64,
        wall: WallMicros,
    ) -> Result<Outcome, Refusal> {
        let AssetCommand { key, change, .. } = command;
        let owner = self.owner(key).unwrap_or_default().to_owned();
        let outcome = self.apply(command, revision, wall)?;
        let Some(asset) = self.by_key.get_mut(key) else { return Ok(outcome) };

        let signature = author.map(|author| (AUTHOR.to_owned(), author.to_owned()));
        if matches!(change, AssetChange::Delete { .. }) {
            Arc::make_mut(asset).labels.insert(OWNER.to_owned(), owner);
        } else if matches!(change, AssetChange::Create { .. }) {
            Arc::make_mut(asset).labels.extend(signature);
        } else if matches!(outcome, Outcome::Asset { known: false, .. })
            && let Some(added) = Arc::make_mut(asset).versions.last_mut()
        {
            added.labels.extend(signature);
        }
        Ok(outcome)
    }

    /// Renames the user `from` to `to` wherever that user is an owner or author. The revision of each asset that
    /// changes is set to `revision`.
    pub(crate) fn rename_owner(&mut self, from: &str, to: &str, revision: u64) {
        let names_user = |labels: &Labels, label: &str| labels.get(label).is_some_and(|user| user == from);
        let concerned = self.iter().filter(|(key, asset)| {
            [OWNER, AUTHOR].iter().any(|label| names_user(&asset.labels, label))
                || asset.versions.iter().any(|version| version.author(key.kind) == Some(from))
        });
        let keys: Vec<AssetKey> = concerned.map(|(key, _)| key.clone()).collect();

        for key in keys {
            let Some(asset) = self.by_key.get_mut(&key).map(Arc::make_mut) else { continue };
            asset.revision = revision;
            for label in [OWNER, AUTHOR] {
                if names_user(&asset.labels, label) {
                    asset.labels.insert(label.to_owned(), to.to_owned());
                }
            }
            for version in asset.versions.iter_mut().filter(|version| version.author(key.kind) == Some(from))
            {
                version.labels.insert(AUTHOR.to_owned(), to.to_owned());
            }
        }
    }
}

/// Returns `true` if every contributor may make `change` to an asset whose ownership is `Ownership::OpenToVersions`.
fn is_open_to_all(kind: AssetKind, change: &AssetChange) -> bool {
    match change {
        AssetChange::Put { .. } | AssetChange::Append { .. } | AssetChange::Create { .. } => true,
        // MLflow clients set a model's tags and description when they add a version.
        AssetChange::Label { version: None, labels } => {
            kind.is_registry && !labels.contains_key(OWNER) && !labels.contains_key(AUTHOR)
        }
        AssetChange::Label { .. }
        | AssetChange::Move { .. }
        | AssetChange::Migrate { .. }
        | AssetChange::Rename { .. }
        | AssetChange::Delete { .. } => false,
    }
}
