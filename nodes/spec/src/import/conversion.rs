//! Files of other systems become the keys of our own files here, with notes on what has no counterpart.

use std::path::Path;
use std::sync::Arc;

use serde::Deserialize;

use crate::diagnostics::error::{ErrorLocation, SpecError, SpecProblem};
use crate::reader::document::{Document, read_root};
use crate::reader::fields::Field;
use crate::reader::load::read_source;
use crate::reader::source::SourceText;
use crate::reader::tree::YamlNode;

/// Translates a text. `None` if the text is not of its origin.
type Converter = fn(&Arc<SourceText>) -> Option<Result<Converted, SpecError>>;

const CONVERTERS: &[Converter] = &[
    // One for each origin. The first that knows a text translates it.
    crate::import::slurm::convert,
    crate::import::rest::saved::convert,
    crate::import::batch_ai::convert,
];

/// A file of another system, translated.
#[derive(Debug, Clone)]
pub struct Converted {
    /// The keys of our own file.
    pub keys: serde_json::Value,
    /// What `keys` leave out or change. A note that [is unsupported](SpecError::is_unsupported) refuses the file, since a result
    /// may depend on it. The others are warnings.
    pub notes: Vec<SpecError>,
}

impl Converted {
    /// `None` if the file is of no other system.
    ///
    /// # Errors
    /// The file cannot be read, or its own system would refuse it.
    pub fn from_file(path: &Path) -> Result<Option<Converted>, SpecError> {
        Converted::from_source(&read_source(path)?)
    }

    /// The same for a text, which errors call `name`.
    pub fn from_text(text: &str, name: &str) -> Result<Option<Converted>, SpecError> {
        Converted::from_source(&SourceText::new(name, text))
    }

    pub(crate) fn from_source(source: &Arc<SourceText>) -> Result<Option<Converted>, SpecError> {
        CONVERTERS.iter().find_map(|convert| convert(source)).transpose()
    }

    /// Reads the keys as [`read_str`](crate::read_str) reads a text, whatever the notes say.
    pub fn document(&self, name: &str, folder: &Path) -> Result<Document, SpecError> {
        read_root(&Field::root(&self.to_tree(name)?, &SourceText::new(name, "")), folder)
    }

    pub(crate) fn to_tree(&self, name: &str) -> Result<YamlNode, SpecError> {
        YamlNode::deserialize(&self.keys).map_err(|error| {
            SpecError::new(SpecProblem::Malformed { what: error.to_string() }, ErrorLocation::in_file(name))
        })
    }
}
