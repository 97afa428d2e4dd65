//! MLflow's rules for names, lengths and paths. No limit here is lower than MLflow's.

use super::error::invalid;
use crate::problem::ApiResult;
use serde_json::json;
use tidegate_store::tracking::{ItemKind, TextValue, ValueKind};

const MAX_KEY: usize = 250;

/// Whether a workspace can have this name.
pub(super) fn is_workspace(name: &str) -> bool {
    name.len() <= 255
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

pub(crate) fn length(what: &str, text: &str, most: usize) -> ApiResult<()> {
    if text.len() > most && text.chars().count() > most {
        return Err(invalid(format!("'{what}' exceeds the maximum length of {most} characters")));
    }
    Ok(())
}

/// Checks the key of a metric, parameter or tag. `field` is its place in the request.
pub(crate) fn key(field: &str, key: &str) -> ApiResult<()> {
    length(field, key, MAX_KEY)?;
    let rule = if !key.chars().all(|c| c.is_alphanumeric() || "_-. :/".contains(c)) {
        "Names may only contain alphanumerics, underscores (_), dashes (-), periods (.), spaces ( ), colon(:) and slashes (/)."
    } else if key.starts_with("..") || key.split('/').any(|part| ["", ".", ".."].contains(&part)) {
        "Names may be treated as files in certain cases, and must not resolve to other names when treated as such."
    } else {
        return Ok(());
    };
    Err(invalid(format!("Invalid value {} for parameter '{field}' supplied: {rule}", json!(key))))
}

/// Checks parameters or tags of an item.
pub(super) fn texts(
    of: ItemKind,
    kind: ValueKind,
    pairs: Vec<(String, String)>,
) -> ApiResult<Vec<TextValue>> {
    let (what, most) = match (of, kind) {
        (ItemKind::Run, ValueKind::Param) => ("Param value", 6000),
        (ItemKind::Run, _) => ("value", 8000),
        (ItemKind::Experiment | ItemKind::Model, _) => ("value", 20_000),
    };
    let checked = |(name, value): (String, String)| {
        key("key", &name)?;
        length(what, &value, most).map(|()| (kind, name, value))
    };
    pairs.into_iter().map(checked).collect()
}

pub(crate) fn experiment_name(name: &str) -> ApiResult<()> {
    if name.trim().is_empty() {
        return Err(invalid(format!("Invalid experiment name: '{name}'")));
    }
    length("name", name, 500)
}

/// The relative path of an artifact, without empty parts. Empty for the top folder.
pub(crate) fn path(path: &str) -> ApiResult<String> {
    let parts: Vec<&str> = path.split('/').filter(|part| !["", "."].contains(part)).collect();
    let is_wrong = |part: &&str| *part == ".." || part.len() > 255 || part.contains(['\\', '\0']);
    if path.starts_with('/') || path.len() > 4096 || parts.len() > 256 || parts.iter().any(is_wrong) {
        return Err(invalid("Invalid path"));
    }
    Ok(parts.join("/"))
}
