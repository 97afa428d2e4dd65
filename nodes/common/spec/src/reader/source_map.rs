//! The positions of a document's keys in its file, for checks that run after reading.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::diagnostics::bare_durations::find_bare_durations;
use crate::diagnostics::error::{ErrorLocation, SpecError, SpecProblem};
use crate::reader::fields::Field;
use crate::reader::source::SourceText;
use crate::reader::tree::{TextPosition, Value};
use crate::values::expand::TemplateError;

/// The source text and the positions of its keys; empty for a document that was read from JSON.
#[derive(Clone, Default)]
pub(crate) struct SourceMap {
    source: Option<Arc<SourceText>>,
    keys: BTreeMap<String, KeyPositions>,
    /// The warnings about short durations without a unit.
    pub(crate) bare_durations: Vec<SpecError>,
    /// The keys below `tidegate` that were dropped, because only earlier releases had them.
    pub(crate) removed: Vec<&'static str>,
}

#[derive(Clone, Copy)]
struct KeyPositions {
    key: TextPosition,
    value: TextPosition,
}

impl SourceMap {
    pub(crate) fn of(root: &Field<'_>) -> SourceMap {
        if root.position.line == 0 {
            return SourceMap::default();
        }
        let mut keys = BTreeMap::new();
        collect(root, &mut keys);
        let source = Some(Arc::clone(root.source()));
        SourceMap { source, keys, bare_durations: find_bare_durations(root), removed: Vec::new() }
    }

    /// Creates an error at the position of `key`. A key in a referenced file has the position of the key that refers to
    /// the file.
    pub(crate) fn error(&self, key: &str, problem: SpecProblem) -> SpecError {
        let mut here = key;
        while !self.keys.contains_key(here)
            && let Some(end) = here.rfind(['.', '['])
        {
            here = &here[..end];
        }
        self.at(key, self.keys.get(here).map(|positions| positions.key), problem)
    }

    /// Converts `error` into one at the position of its fragment in the command.
    pub(crate) fn command_error(&self, error: TemplateError) -> SpecError {
        let position =
            self.keys.get("command").map(|positions| self.within(positions.value, &error.fragment));
        self.at("command", position, SpecProblem::Expression { what: error.what, nearest: error.nearest })
    }

    fn at(&self, key: &str, position: Option<TextPosition>, problem: SpecProblem) -> SpecError {
        let location = ErrorLocation {
            file: None,
            line: position.map(|position| position.line),
            column: position.map(|position| position.column),
            key: Some(key.to_owned()),
            span: position.map(|position| (position.offset, position.length)),
        };
        let error = SpecError::new(problem, location);
        match &self.source {
            Some(source) => error.with_source(source),
            None => error,
        }
    }

    /// Returns the position of `fragment` within `value`, or of the whole value if YAML's line folding changed the
    /// fragment.
    fn within(&self, value: TextPosition, fragment: &str) -> TextPosition {
        let text = self.source.as_ref().map_or("", |source| source.text.as_str());
        let found = text.get(value.offset..value.offset + value.length).and_then(|text| text.find(fragment));
        let Some(at) = found else { return value };
        let offset = value.offset + at;
        let before = &text[..offset];
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        TextPosition {
            line: before.matches('\n').count() + 1,
            column: before[line_start..].chars().count() + 1,
            offset,
            length: fragment.len(),
        }
    }
}

fn collect(field: &Field<'_>, keys: &mut BTreeMap<String, KeyPositions>) {
    let children = match &field.node.value {
        Value::Map(_) => field.entries().unwrap_or_default().into_iter().map(|(_, child)| child).collect(),
        Value::List(_) => field.list().unwrap_or_default(),
        _ => return,
    };
    for child in children {
        keys.insert(child.key.clone(), KeyPositions { key: child.position, value: child.node.position });
        collect(&child, keys);
    }
}

/// Positions do not count when two documents are compared.
impl PartialEq for SourceMap {
    fn eq(&self, _: &SourceMap) -> bool {
        true
    }
}

impl std::fmt::Debug for SourceMap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.source.is_some() { "SourceMap(file)" } else { "SourceMap(none)" })
    }
}
