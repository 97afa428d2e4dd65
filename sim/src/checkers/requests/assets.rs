//! Defines when a change of an asset may be refused, and what effect it must have otherwise. Simulated clients stay
//! below the size limits, and use valid names.

use tidegate_scheduler::State;
use tidegate_scheduler::asset::{AssetKey, LATEST};
use tidegate_scheduler::command::{AssetChange, AssetCommand, ExpectedAsset};

pub(super) fn may_refuse(AssetCommand { key, expected, change }: &AssetCommand, state: &State) -> bool {
    let assets = state.assets();
    let known = assets.find(key);
    let named = change.version().and_then(|version| known?.version(version));
    let is_unknown = known.is_none() || change.version().is_some() && named.is_none();
    let found = known.map_or(ExpectedAsset::Absent, |known| ExpectedAsset::Revision(known.revision()));
    let count: usize =
        assets.of_kind(&key.workspace, key.kind).map(|(_, all)| all.versions().len().max(1)).sum();
    let is_full = count >= key.kind.max_versions as usize;
    expected.is_some_and(|expected| expected != found)
        || match change {
            AssetChange::Put { definition, .. } => {
                is_full || named.is_some_and(|named| named.definition != *definition)
            }
            AssetChange::Rename { to } => is_unknown || assets.find(&renamed(key, to)).is_some(),
            AssetChange::Create { .. } => is_full || known.is_some() || !key.kind.is_registry,
            AssetChange::Append { .. } => is_full || is_unknown,
            AssetChange::Label { .. }
            | AssetChange::Move { .. }
            | AssetChange::Migrate { .. }
            | AssetChange::Delete { .. } => is_unknown,
        }
}

/// Returns `true` if, in `after`, the asset is as requested, its other versions still exist, and no other asset has
/// changed.
pub(super) fn is_done(
    AssetCommand { key, change, .. }: &AssetCommand,
    before: &State,
    after: &State,
) -> bool {
    let new_key = if let AssetChange::Rename { to } = change { &renamed(key, to) } else { key };
    let others = |state| State::assets(state).iter().filter(|(other, _)| ![key, new_key].contains(other));
    let now = after.assets().find(new_key);
    let version = |version: &str| now?.version(version);
    let mut earlier = before.assets().find(key).into_iter().flat_map(|was| was.versions());
    let are_kept = earlier.all(|was| {
        let is_deleted = matches!(change, AssetChange::Delete { .. })
            && change.version().is_none_or(|deleted| deleted == was.version);
        version(&was.version).map(|kept| &kept.definition) == (!is_deleted).then_some(&was.definition)
    });
    let is_so = match change {
        AssetChange::Put { definition, .. } => {
            version(change.version().unwrap_or(LATEST)).is_some_and(|added| added.definition == *definition)
        }
        AssetChange::Label { labels, .. } => {
            let found = match change.version() {
                Some(labelled) => version(labelled).map(|labelled| &labelled.labels),
                None => now.map(|asset| asset.labels()),
            };
            found.is_some_and(|found| labels.iter().all(|(key, value)| found.get(key) == value.as_ref()))
        }
        AssetChange::Migrate { .. } => unreachable!("no simulated client migrates an asset"),
        AssetChange::Rename { .. } => after.assets().find(key).is_none(),
        AssetChange::Delete { version: None } => now.is_none(),
        AssetChange::Delete { .. } if key.kind.is_registry => now.is_some(),
        AssetChange::Delete { .. } => now.is_none_or(|asset| !asset.versions().is_empty()),
        AssetChange::Create { labels } => now.is_some_and(|asset| asset.labels() == labels),
        AssetChange::Append { definition, labels, .. } => {
            let count = |state: &State| state.assets().find(key).map(|asset| asset.versions().len());
            count(after) == count(before).map(|count| count + 1)
                && version(LATEST)
                    .is_some_and(|added| (&added.definition, &added.labels) == (definition, labels))
        }
        AssetChange::Move { version, key, value, .. } => {
            let all = now.into_iter().flat_map(|asset| asset.versions());
            all.filter(|stored| stored.labels.get(key) == Some(value))
                .map(|stored| &stored.version)
                .eq([version])
        }
    };
    is_so && are_kept && others(before).eq(others(after))
}

fn renamed(key: &AssetKey, to: &str) -> AssetKey {
    AssetKey::new(&key.workspace, key.kind, to)
}
