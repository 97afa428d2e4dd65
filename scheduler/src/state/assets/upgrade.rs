//! Marks the stored jobs that an upgrade finds, and replaces their definitions when the leader has migrated them.

use super::{Asset, Assets, check_put, set_labels};
use crate::Refusal;
use crate::asset::{AssetKey, UPGRADED};
use crate::command::MigratedVersion;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Assets {
    pub(in crate::state) fn mark_upgrade(&mut self) {
        let with_jobs = self.iter().filter(|(key, _)| key.kind.properties().job_pointer.is_some());
        for key in Vec::from_iter(with_jobs.map(|(key, _)| key.clone())) {
            if let Some(asset) = self.by_key.get_mut(&key) {
                Arc::make_mut(asset).labels.insert(UPGRADED.to_owned(), String::new());
            }
        }
    }

    /// Lists the assets that have not been applied since the upgrade.
    pub fn list_upgraded(&self) -> impl Iterator<Item = (&AssetKey, &Asset)> {
        self.iter().filter(|(_, asset)| asset.labels.contains_key(UPGRADED))
    }

    /// Removes the mark from an asset that a user applies again unchanged, and so has checked.
    pub(super) fn confirm(&mut self, key: &AssetKey) {
        if let Some(asset) = self.by_key.get_mut(key).filter(|asset| asset.labels.contains_key(UPGRADED)) {
            Arc::make_mut(asset).labels.remove(UPGRADED);
        }
    }
}

impl Asset {
    /// Returns whether the leader has yet to migrate the asset's definitions. Until then, it must submit no run.
    pub fn awaits_migration(&self) -> bool {
        self.labels.get(UPGRADED).is_some_and(String::is_empty)
    }

    /// Applies an [`AssetChange::Migrate`](crate::command::AssetChange::Migrate).
    pub(super) fn migrate(
        &mut self,
        key: &AssetKey,
        versions: &[MigratedVersion],
        labels: &BTreeMap<String, Option<String>>,
    ) -> Result<(), Refusal> {
        for MigratedVersion { version, definition } in versions {
            check_put(key, None, definition, &[])?;
            let at = self.position(version).ok_or_else(|| Refusal::unknown_asset(key, Some(version)))?;
            self.versions[at].definition.clone_from(definition);
        }
        set_labels(key.kind, &mut self.labels, labels).map(drop)
    }
}
