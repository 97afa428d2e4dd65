//! MLflow's rules for names and lengths. No limit here is lower than MLflow's.

use super::call::RequestFields;
use super::error::invalid;
use crate::problem::ApiResult;
use serde_json::json;
use tidegate_history::tracking::{TextValue, ValueKind};

pub(super) const MAX_KEY: usize = 250;

/// The maximum length of the value of a parameter or tag. MLflow truncates a parameter after 6,000 characters and a tag
/// after 8,000, but here they are kept whole.
const MAX_VALUE: usize = 100_000;

/// Returns `true` if `name` is a valid workspace name.
pub(crate) fn is_workspace(name: &str) -> bool {
    name.len() <= 255
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

pub(crate) fn validate_length(what: &str, text: &str, max: usize) -> ApiResult<()> {
    if text.len() > max && text.chars().count() > max {
        return Err(invalid(format!("'{what}' exceeds the maximum length of {max} characters")));
    }
    Ok(())
}

/// Checks the key of a metric, parameter or tag. `field` is its path in the request, for error messages.
pub(crate) fn validate_key(field: &str, key: &str) -> ApiResult<()> {
    validate_length(field, key, MAX_KEY)?;
    let mut parts = Vec::new();
    for part in key.split('/').filter(|part| !["", "."].contains(part)) {
        if part != ".." || parts.pop_if(|last| *last != "..").is_none() {
            parts.push(part);
        }
    }
    let normal = parts.join("/");
    let rule = if !key.chars().all(|c| c.is_alphanumeric() || "_-. :/".contains(c)) {
        "Names may only contain alphanumerics, underscores (_), dashes (-), periods (.), spaces ( ), colon(:) and slashes (/)."
            .to_owned()
    } else if normal != key || key.starts_with("..") {
        let root = if key.starts_with('/') {
            "/"
        } else if normal.is_empty() {
            "."
        } else {
            ""
        };
        format!(
            "Names may be treated as files in certain cases, and must not resolve to other names when treated as such. This \
             name would resolve to '{root}{normal}'"
        )
    } else {
        return Ok(());
    };
    Err(invalid(format!("Invalid value {} for parameter '{field}' supplied: {rule}", json!(key))))
}

/// Checks a parameter or tag that is logged.
pub(super) fn validate_text(kind: ValueKind, fields: &RequestFields) -> ApiResult<TextValue> {
    let text = validate_sizes(kind, fields)?;
    validate_key(&fields.place("key"), &text.1).map(|()| text)
}

/// Parses the parameters or tags in the field `list`, and checks only their lengths. MLflow accepts any key for a new
/// run, and for a model.
pub(super) fn any_texts(kind: ValueKind, fields: &RequestFields, list: &str) -> ApiResult<Vec<TextValue>> {
    fields.objects(list)?.iter().map(|one| validate_sizes(kind, one)).collect()
}

/// Parses and checks the parameters or tags in the field `list`.
pub(super) fn texts(kind: ValueKind, fields: &RequestFields, list: &str) -> ApiResult<Vec<TextValue>> {
    fields.objects(list)?.iter().map(|one| validate_text(kind, one)).collect()
}

fn validate_sizes(kind: ValueKind, fields: &RequestFields) -> ApiResult<TextValue> {
    let (key, value) = fields.pair()?;
    let name = |part| if kind == ValueKind::Param { format!("Param {part}") } else { fields.place(part) };
    validate_length(&name("key"), &key, MAX_KEY)?;
    validate_length(&name("value"), &value, MAX_VALUE).map(|()| (kind, key, value))
}

pub(crate) fn validate_experiment_name(name: &str) -> ApiResult<()> {
    if name.trim().is_empty() {
        return Err(invalid(format!("Invalid experiment name: '{name}'")));
    }
    validate_length("name", name, 500)
}
