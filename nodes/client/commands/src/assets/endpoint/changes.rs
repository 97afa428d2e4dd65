//! Reports how two stored definitions of a deployment differ.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::extract_deployment_settings;
use tidegate_client::{Client, ClientError};
use tidegate_console::output::note;
use tidegate_store::ContentAddress;
use tidegate_types::asset::{AssetKind, LATEST};

/// The maximum number of characters of a value that are shown.
const SHOWN_CHARS: usize = 200;

pub(super) fn fetch_definition(client: &Client, endpoint: &str, name: &str) -> Result<Value, ClientError> {
    Ok(client
        .asset(AssetKind::DEPLOYMENT, &format!("{endpoint}.{name}"), LATEST)?
        .definition
        .unwrap_or_default())
}

/// Returns each setting of `definition` by its dotted key, as `--set` takes it.
fn flat_settings(definition: &Value) -> BTreeMap<String, String> {
    let mut flat = BTreeMap::new();
    let mut open = vec![(String::new(), extract_deployment_settings(definition))];
    while let Some((path, value)) = open.pop() {
        let key = path.trim_start_matches('.').to_owned();
        match value {
            Value::Object(map) => {
                open.extend(map.into_iter().map(|(inner, value)| (format!("{key}.{inner}"), value)))
            }
            Value::Null => {}
            Value::String(text) => drop(flat.insert(key, text)),
            other => drop(flat.insert(key, other.to_string())),
        }
    }
    flat
}

fn format_value(key: &str, value: Option<&String>) -> String {
    match value {
        None => "(not set)".to_owned(),
        // Hide the values of environment variables: they may be tokens, and this text may end up in a CI log.
        Some(_) if key.starts_with("environment_variables.") => "(hidden)".to_owned(),
        Some(text) if text.parse::<ContentAddress>().is_ok() => format!("{text:.17}"),
        Some(text) if text.chars().count() > SHOWN_CHARS => format!("{text:.SHOWN_CHARS$}..."),
        Some(text) => text.clone(),
    }
}

/// Prints a line for each change, and returns whether there is any.
pub(super) fn print_changes(before: &Value, after: &Value) -> bool {
    let old = flat_settings(before);
    let new = flat_settings(after);
    let changed: BTreeSet<&String> =
        old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key)).collect();
    for key in &changed {
        note(format_args!(
            "changed {key}: {} -> {}",
            format_value(key, old.get(*key)),
            format_value(key, new.get(*key))
        ));
    }
    let is_pinned_anew = before["pinned"]["job"] != after["pinned"]["job"];
    if changed.is_empty() && is_pinned_anew {
        note(
            "no setting has changed, but the instances are replaced, because their environment or Tidegate has another version",
        );
    }
    !changed.is_empty() || is_pinned_anew
}
