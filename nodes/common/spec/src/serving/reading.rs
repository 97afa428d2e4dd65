//! Reads the keys of an endpoint or a deployment from a file or from JSON, and builds the messages about what Tidegate
//! does not support.

use std::path::Path;

use serde::Deserialize;
use serde_json::Value;

use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::job::malformed;
use crate::reader::fields::{Field, Fields};
use crate::reader::load::read_source;
use crate::reader::source::SourceText;
use crate::reader::tree::{YamlNode, parse_yaml};

pub(super) fn unsupported(field: &Field<'_>, what: &str, advice: &'static str) -> SpecError {
    field.error(SpecProblem::Unsupported { what: what.to_owned(), advice: Some(advice) })
}

pub(super) fn without_effect(fields: &Fields<'_>, keys: &[(&str, &'static str)]) -> Vec<SpecError> {
    keys.iter().filter_map(|(key, why)| Some(fields.get(key)?.error(SpecProblem::NoEffect { why }))).collect()
}

/// Returns the fault `what` if the network access in `key` is anything but enabled.
pub(super) fn find_closed_network(fields: &Fields<'_>, key: &str, what: &str) -> Option<SpecError> {
    let field = fields.get(key)?;
    let is_enabled = field.text().is_ok_and(|access| access.eq_ignore_ascii_case("enabled"));
    (!is_enabled).then(|| field.unhonoured(what))
}

pub(super) fn with_file<T>(
    path: &Path,
    read: impl FnOnce(&Field<'_>) -> Result<T, SpecError>,
) -> Result<T, SpecError> {
    let source = read_source(path)?;
    read(&Field::root(&parse_yaml(&source)?, &source))
}

pub(super) fn with_json<T>(
    keys: &Value,
    read: impl FnOnce(&Field<'_>) -> Result<T, SpecError>,
) -> Result<T, SpecError> {
    let node = YamlNode::deserialize(keys).map_err(malformed)?;
    read(&Field::root(&node, &SourceText::new("", "")))
}
