//! Migrates the schedules and deployments that an upgrade has found, so that they go on running as they did.
//!
//! The core marks them when it raises the machine version, because it cannot read a job. The leader then rewrites their
//! definitions in place, and the mark keeps a record for `doctor` until a user applies the asset again.

mod changed_defaults;
mod environments;
mod results;

pub use changed_defaults::report_changed_defaults;

use crate::error::{ReconcileResult, internal};
use crate::services::Services;
use crate::serving::stored::{LEDGER, renumber_builds};
use crate::supervision::health::LoopMonitor;
use crate::supervision::reconciliation::Reconciliation;
use environments::EnvironmentMigration;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use tidegate_scheduler::asset::{AssetKey, UPGRADED};
use tidegate_scheduler::command::{AssetChange, AssetCommand, ClientCommand, ExpectedAsset, MigratedVersion};
use tidegate_scheduler::state::assets::Asset;
use tidegate_scheduler::{State, version};

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What the migration has done to an asset. It is the value of the label [`UPGRADED`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct UpgradeRecord {
    /// Whether a job now names the environment that it ran in, in place of one that it never got.
    has_other_environment: bool,
}

/// Runs the loop that migrates the marked assets. It rests once the cluster is upgraded and none is left.
pub(crate) async fn lead(app: &Services, monitor: &LoopMonitor) {
    let mut reconciliation = Reconciliation::new(monitor, None);
    while reconciliation.attempt(Box::pin(migrate_all(app))).await != Some(true) {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    std::future::pending().await
}

/// Returns `true` if nothing can be left to migrate.
async fn migrate_all(app: &Services) -> ReconcileResult<bool> {
    let state = app.read(|core| core.state().fork()).await?;
    if state.version() < version::BUILD_TOOLS || state.is_standby() {
        return Ok(false);
    }
    let mut result = Ok(true);
    for (key, asset) in state.assets().list_upgraded().filter(|(_, asset)| asset.awaits_migration()) {
        // One asset that fails must not hold up the others.
        if let Err(error) = migrate(app, &state, key, asset).await {
            result = Err(error);
        }
    }
    result
}

async fn migrate(app: &Services, state: &State, key: &AssetKey, asset: &Asset) -> ReconcileResult<()> {
    let migration = EnvironmentMigration { app, state, workspace: &key.workspace };
    let (mut versions, mut jobs) = (Vec::new(), Vec::new());
    for stored in asset.versions() {
        let before: Value = serde_json::from_slice(&stored.definition).map_err(internal)?;
        let mut after = before.clone();
        migration.rewrite_definition(key.kind, &mut after)?;
        if after != before {
            let definition = serde_json::to_vec(&after).map_err(internal)?;
            versions.push(MigratedVersion { version: stored.version.clone(), definition });
            jobs.push((before, after));
        }
    }

    let record = UpgradeRecord { has_other_environment: !versions.is_empty() };
    let mut labels =
        BTreeMap::from([(UPGRADED.to_owned(), Some(serde_json::to_string(&record).map_err(internal)?))]);
    if key.kind.properties().has_instances && !jobs.is_empty() {
        labels.insert(LEDGER.to_owned(), Some(renumber_builds(asset, &jobs)?));
    }
    let expected = Some(ExpectedAsset::Revision(asset.revision()));
    let command =
        AssetCommand { key: key.clone(), expected, change: AssetChange::Migrate { versions, labels } };
    app.controller.execute(None, ClientCommand::Asset(Box::new(command))).await?;
    Ok(())
}

/// Migrates `job`, which the asset `key` is about to submit, if the asset itself has not been migrated yet. That takes
/// as long as any controller has the earlier release.
pub async fn migrate_job(app: &Services, key: &AssetKey, job: &mut Value) -> ReconcileResult<()> {
    let wanted = key.clone();
    let read = move |core: &tidegate_scheduler::Core| {
        let state = core.state();
        let is_marked = state.assets().find(&wanted).is_some_and(Asset::awaits_migration);
        (state.version() < version::BUILD_TOOLS || is_marked).then(|| state.fork())
    };
    let Some(state) = app.read(read).await? else { return Ok(()) };
    EnvironmentMigration { app, state: &state, workspace: &key.workspace }.rewrite_job(job, None)
}
