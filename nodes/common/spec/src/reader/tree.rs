//! A document as a tree of values with their positions in the text.

mod json;
mod node;
mod scalar;
mod written;
mod yaml;

pub(crate) use node::{TextPosition, Value, YamlEntry, YamlNode, shorten};
pub(crate) use scalar::resolve;

use std::sync::Arc;

use super::source::SourceText;
use crate::diagnostics::{error::SpecError, likely_cause::find_special_space};

/// Parses the YAML of `source`. An error that a character like a no-break space has caused names that character.
pub(crate) fn parse_yaml(source: &Arc<SourceText>) -> Result<YamlNode, SpecError> {
    let mut root =
        yaml::parse(source).map_err(|error| find_special_space(source, &error).unwrap_or(error))?;
    written::keep_text(&mut root, &mut Vec::new(), &source.text);
    Ok(root)
}
