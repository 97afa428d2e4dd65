//! Puts each item after those that it may need.

use super::item::{ApplyItem, Content};
use crate::assets::commands_of;
use tidegate_console::error::CliError;
use tidegate_types::sorting::CompactSort;

/// The sort key of an item. Items are applied in the order of these variants, and then in that of their fields.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ApplyStage {
    /// A quota. A region has at least what its workspaces and teams own, so its quota comes before theirs.
    Quota {
        depth: u8,
    },
    AssetOfPools,
    Pool,
    Booking,
    /// An asset. The version that is added last becomes the latest. A file without a version comes last, because it is
    /// compared with the latest: if it came first, the next `apply` would add it again.
    Asset {
        kind_position: usize,
        is_unversioned: bool,
        version: Option<Vec<u64>>,
    },
    Job,
}

impl ApplyStage {
    fn of(content: &Content) -> ApplyStage {
        match content {
            Content::Quota(_, quota) => ApplyStage::Quota {
                depth: u8::from(quota.workspace.is_some()) + u8::from(quota.team.is_some()),
            },
            Content::Asset(_, asset) if commands_of(asset.kind).is_used_by_pools() => {
                ApplyStage::AssetOfPools
            }
            Content::Pool(..) => ApplyStage::Pool,
            Content::Booking(..) => ApplyStage::Booking,
            Content::Asset(_, asset) => ApplyStage::Asset {
                kind_position: asset.kind.position(),
                is_unversioned: asset.put.version.is_none(),
                version: asset.put.version.as_deref().map(numbers),
            },
            Content::Job(_) => ApplyStage::Job,
        }
    }
}

/// Returns whether `item` is applied before pools.
pub(super) fn precedes_pools(item: &ApplyItem) -> bool {
    ApplyStage::of(&item.content) < ApplyStage::Pool
}

/// Sorts by stage, and puts jobs in the order of their `after`.
pub(super) fn sort_by_dependencies(mut items: Vec<ApplyItem>) -> Result<Vec<ApplyItem>, CliError> {
    refuse_duplicates(&items)?;
    items.compact_sort_by_key(|item| ApplyStage::of(&item.content));
    let mut ordered = Vec::new();
    while !items.is_empty() {
        let Some(ready) = items.iter().position(|item| !items.iter().any(|other| waits_for(item, other)))
        else {
            let files: Vec<String> = items.iter().map(|item| item.path.display().to_string()).collect();
            return Err(CliError::Usage(format!(
                "the `after` of these jobs leads in a circle, so none could start: {}",
                files.join(", ")
            )));
        };
        ordered.push(items.remove(ready));
    }
    Ok(ordered)
}

/// Returns the numbers in `version`, for sorting, so that 1.10 comes after 1.9.
fn numbers(version: &str) -> Vec<u64> {
    version.split(|c: char| !c.is_ascii_digit()).filter_map(|digits| digits.parse().ok()).collect()
}

fn waits_for(item: &ApplyItem, other: &ApplyItem) -> bool {
    let (Content::Job(item), Content::Job(other)) = (&item.content, &other.content) else { return false };
    item.job.tidegate.after.iter().any(|after| other.job.name.as_ref() == Some(&after.run))
}

/// Fails if two of `items` define the same thing, since their files would undo each other at every `apply`.
fn refuse_duplicates(items: &[ApplyItem]) -> Result<(), CliError> {
    let mut seen = std::collections::HashMap::new();
    for item in items {
        let (kind, Some(name), version) = item.identity() else { continue };
        // Pool names are case-insensitive.
        let key =
            if matches!(item.content, Content::Pool(..)) { name.to_lowercase() } else { name.to_owned() };
        if let Some(first) = seen.insert((kind, key, version), &item.path) {
            let first = first.display();
            let second = item.path.display();
            return Err(CliError::Usage(format!(
                "{first} and {second} both define the {kind} {name}; rename or remove one"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_types::asset::AssetKind;

    #[test]
    fn apply_help_lists_kinds_in_the_actual_apply_order() {
        let assets = |before_pools: bool| {
            let kinds =
                AssetKind::ALL.iter().filter(|kind| commands_of(**kind).is_used_by_pools() == before_pools);
            kinds.map(|kind| kind.plural.replace('-', " ")).collect::<Vec<_>>().join(", ")
        };
        let order = format!("quotas, {}, pools, bookings, {}, jobs", assets(true), assets(false));
        let help = include_str!("../help/runs.txt").replace('\n', " ");
        let (_, rest) = help.split_once("applied in this order: ").unwrap();
        let named: Vec<&str> = rest.split_once('.').unwrap().0.split(", ").collect();
        assert_eq!(order.split(", ").filter(|kind| named.contains(kind)).collect::<Vec<_>>(), named);
    }
}
