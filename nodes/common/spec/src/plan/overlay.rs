//! Applies a variation to a scenario as a set of changes. All values keep their positions, so that errors name the line
//! that is wrong.

use crate::reader::tree::{Value, YamlEntry, YamlNode};

/// The keys that identify whose vCPU a quota counts, each with its default value.
const QUOTA_KEYS: [(&str, &str); 4] =
    [("location", ""), ("family", "all"), ("tier", "dedicated"), ("team", "")];

/// Returns `base` with `changes` applied. Maps are merged key by key, and the lists of named items and of quotas item
/// by item. Everything else is replaced, and an empty list of pools, quotas or bookings removes them all.
pub(super) fn overlay(base: &YamlNode, changes: &YamlNode) -> YamlNode {
    let value = match (&base.value, &changes.value) {
        (Value::Map(base), Value::Map(changes)) => Value::Map(merge_maps(base, changes)),
        (_, changed) => changed.clone(),
    };
    YamlNode { value, position: changes.position }
}

fn overlay_key(base: &YamlEntry, changes: &YamlNode) -> YamlNode {
    let has_name = |item: &YamlNode| value(item, "name").is_some();
    let merged = match (base.key.as_str(), &base.node.value, &changes.value) {
        ("pools" | "quotas" | "bookings", _, Value::List(changes)) if changes.is_empty() => {
            Value::List(Vec::new())
        }
        ("quotas", Value::List(base), Value::List(changes)) => {
            Value::List(merge_lists(base, changes, is_same_quota))
        }
        (_, Value::List(base), Value::List(changes)) if base.iter().chain(changes).all(has_name) => {
            Value::List(merge_lists(base, changes, |item, change| {
                value(item, "name") == value(change, "name")
            }))
        }
        ("prices", Value::Map(base), Value::Map(changes)) => {
            Value::Map(merge_maps(&by_tier(base), &by_tier(changes)))
        }
        _ => return overlay(&base.node, changes),
    };
    YamlNode { value: merged, position: changes.position }
}

/// Expands each bare price into a map with `dedicated`, so that merging it leaves the low-priority price unchanged.
fn by_tier(prices: &[YamlEntry]) -> Vec<YamlEntry> {
    let spelled_out = |price: &YamlEntry| {
        let mut entry = price.clone();
        if matches!(price.node.value, Value::Int(_) | Value::Float(_) | Value::Text(_)) {
            entry.node.value = Value::Map(vec![YamlEntry { key: "dedicated".to_owned(), ..price.clone() }]);
        }
        entry
    };
    prices.iter().map(spelled_out).collect()
}

fn merge_maps(base: &[YamlEntry], changes: &[YamlEntry]) -> Vec<YamlEntry> {
    let mut merged = base.to_vec();
    for change in changes {
        match merged.iter_mut().find(|entry| entry.key == change.key) {
            Some(entry) => *entry = YamlEntry { node: overlay_key(entry, &change.node), ..change.clone() },
            None => merged.push(change.clone()),
        }
    }
    merged
}

fn merge_lists(
    base: &[YamlNode],
    changes: &[YamlNode],
    is_same: fn(&YamlNode, &YamlNode) -> bool,
) -> Vec<YamlNode> {
    let mut merged = base.to_vec();
    for change in changes {
        match merged.iter_mut().find(|item| is_same(item, change)) {
            Some(item) => *item = overlay(item, change),
            None => merged.push(change.clone()),
        }
    }
    merged
}

fn value<'a>(item: &'a YamlNode, key: &str) -> Option<&'a Value> {
    let Value::Map(entries) = &item.value else { return None };
    entries.iter().find(|entry| entry.key == key).map(|entry| &entry.node.value)
}

/// Returns `true` if two quotas count the same vCPU, however they are spelled.
fn is_same_quota(item: &YamlNode, change: &YamlNode) -> bool {
    QUOTA_KEYS.into_iter().all(|(key, absent)| {
        let [one, other] = [item, change].map(|quota| match value(quota, key) {
            None | Some(Value::Null) => absent.to_owned(),
            Some(Value::Text(text)) if matches!(key, "family" | "tier") => {
                text.to_lowercase().replace('-', "_")
            }
            Some(Value::Text(text)) => text.clone(),
            Some(other) => other.describe(),
        });
        one == other
    })
}
