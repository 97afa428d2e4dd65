//! Builds a tree from the YAML parser's events. Duplicate keys, alias bombs and deep nesting are refused.

use std::collections::BTreeMap;
use std::sync::Arc;

use granit_parser::{Event, Options, Parser, ScalarStyle, Span, Tag};

use super::node::{DEPTH_LIMIT, TextPosition, Value, YamlEntry, YamlNode};
use super::scalar;
use crate::diagnostics::error::{ErrorLocation, SpecError, SpecProblem};
use crate::reader::source::SourceText;

/// The maximum number of values in a document once its aliases are expanded.
const NODE_LIMIT: usize = 100_000;
/// The maximum number of bytes of text in a document once its aliases are expanded.
const TEXT_LIMIT: usize = 8 * 1024 * 1024;

/// Parses a text that holds exactly one document.
pub(crate) fn parse(source: &Arc<SourceText>) -> Result<YamlNode, SpecError> {
    let mut options = Options::default();
    options.set_emit_comments(false);
    options.flow_nesting_limit = DEPTH_LIMIT;
    options.block_nesting_limit = DEPTH_LIMIT;
    let mut builder = TreeBuilder {
        source,
        stack: Vec::new(),
        anchors: BTreeMap::new(),
        root: None,
        total: NodeCost::default(),
    };
    for event in Parser::new_from_str_with_options(&source.text, options) {
        let (event, span) = event.map_err(|error| {
            let marker = error.marker();
            let position = TextPosition {
                line: marker.line(),
                column: marker.col() + 1,
                offset: marker.byte_offset().unwrap_or_default().min(source.text.len()),
                length: 0,
            };
            builder.refuse(SpecProblem::Malformed { what: error.info() }, position)
        })?;
        builder.take(event, position(&span))?;
    }
    match builder.root {
        Some(node) if node.value != Value::Null => Ok(node),
        _ => Err(builder
            .refuse(SpecProblem::Empty, TextPosition { line: 1, column: 1, ..TextPosition::default() })),
    }
}

fn position(span: &Span) -> TextPosition {
    let range = span.byte_range().unwrap_or_default();
    TextPosition {
        line: span.start.line(),
        column: span.start.col() + 1,
        offset: range.start,
        length: range.len(),
    }
}

/// The size of a tree. Every alias counts in full, because it is expanded to a copy.
#[derive(Debug, Clone, Copy, Default)]
struct NodeCost {
    nodes: usize,
    text: usize,
    depth: usize,
}

/// A list or map whose end event has not come yet.
struct OpenCollection {
    anchor: usize,
    position: TextPosition,
    size: NodeCost,
    content: OpenContent,
}

enum OpenContent {
    List(Vec<YamlNode>),
    Map {
        entries: Vec<YamlEntry>,
        lines: BTreeMap<String, usize>,
        merged: Vec<YamlEntry>,
        key: Option<PendingKey>,
    },
}

enum PendingKey {
    Name {
        name: String,
        is_boolean: bool,
        position: TextPosition,
    },
    /// The merge key `<<`. The entries of its value are added to the map, unless the map has its own with the same
    /// keys.
    Merge(TextPosition),
}

struct TreeBuilder<'s> {
    source: &'s Arc<SourceText>,
    stack: Vec<OpenCollection>,
    anchors: BTreeMap<usize, (YamlNode, NodeCost)>,
    root: Option<YamlNode>,
    total: NodeCost,
}

impl TreeBuilder<'_> {
    fn refuse(&self, problem: SpecProblem, position: TextPosition) -> SpecError {
        let location = ErrorLocation {
            line: Some(position.line),
            column: Some(position.column),
            key: None,
            span: Some((position.offset, position.length)),
            file: None,
        };
        SpecError::new(problem, location).with_source(self.source)
    }

    fn take(&mut self, event: Event<'_>, position: TextPosition) -> Result<(), SpecError> {
        match event {
            Event::DocumentStart { .. } if self.root.is_some() => {
                let what = "a second document starts here; a file must have exactly one".to_owned();
                Err(self.refuse(SpecProblem::Malformed { what }, position))
            }
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                if let Some(OpenCollection { content: OpenContent::Map { key: key @ None, .. }, .. }) =
                    self.stack.last_mut()
                    && matches!(style, ScalarStyle::Plain { .. })
                    && tag.is_none()
                    && text == "<<"
                {
                    *key = Some(PendingKey::Merge(position));
                    return Ok(());
                }
                let value = self.resolve_scalar(&text, style, tag.as_deref(), position)?;
                let size = NodeCost { nodes: 1, text: text.len(), depth: 0 };
                self.complete(YamlNode { value, position }, size, anchor)
            }
            Event::Alias { anchor_id: anchor, .. } => {
                let Some((node, size)) = self.anchors.get(&anchor).cloned() else {
                    let what = "an alias refers to a value that contains the alias".to_owned();
                    return Err(self.refuse(SpecProblem::TooComplex { what }, position));
                };
                self.add_size(size, position)?;
                self.attach(YamlNode { position, ..node }, size)
            }
            Event::SequenceStart { anchor_id: anchor, tag, .. } => {
                self.open(anchor, tag.as_deref(), "seq", position, OpenContent::List(Vec::new()))
            }
            Event::MappingStart { anchor_id: anchor, tag, .. } => {
                let content = OpenContent::Map {
                    entries: Vec::new(),
                    lines: BTreeMap::new(),
                    merged: Vec::new(),
                    key: None,
                };
                self.open(anchor, tag.as_deref(), "map", position, content)
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => self.close(),
            _ => Ok(()),
        }
    }

    fn resolve_scalar(
        &self,
        text: &str,
        style: ScalarStyle,
        tag: Option<&Tag>,
        position: TextPosition,
    ) -> Result<Value, SpecError> {
        let Some(tag) = tag else {
            return Ok(match style {
                ScalarStyle::Plain { .. } => scalar::resolve(text),
                _ => Value::Text(text.to_owned()),
            });
        };
        let tagged = match tag.core_suffix() {
            Some("str") => Some(Value::Text(text.to_owned())),
            Some("int") => scalar::integer(text),
            Some("float") => match scalar::integer(text) {
                Some(Value::Int(number)) => Some(Value::Float(number as f64)),
                _ => scalar::float(text).map(Value::Float),
            },
            Some("bool") => scalar::boolean(text).map(Value::Bool),
            Some("null") => scalar::null(text),
            _ => None,
        };
        tagged.ok_or_else(|| {
            let what = format!("the tag `{tag}` does not fit this value; remove it");
            self.refuse(SpecProblem::Malformed { what }, position)
        })
    }

    fn open(
        &mut self,
        anchor: usize,
        tag: Option<&Tag>,
        own: &str,
        position: TextPosition,
        content: OpenContent,
    ) -> Result<(), SpecError> {
        if let Some(tag) = tag.filter(|tag| tag.core_suffix() != Some(own)) {
            let what = format!("the tag `{tag}` does not fit this value; remove it");
            return Err(self.refuse(SpecProblem::Malformed { what }, position));
        }
        if self.stack.len() >= DEPTH_LIMIT {
            let what = format!("nested more than {DEPTH_LIMIT} deep");
            return Err(self.refuse(SpecProblem::TooComplex { what }, position));
        }
        self.stack.push(OpenCollection {
            anchor,
            position,
            size: NodeCost { nodes: 1, text: 0, depth: 1 },
            content,
        });
        Ok(())
    }

    fn close(&mut self) -> Result<(), SpecError> {
        let Some(OpenCollection { anchor, position, size, content }) = self.stack.pop() else {
            return Ok(());
        };
        let value = match content {
            OpenContent::List(items) => Value::List(items),
            OpenContent::Map { mut entries, mut lines, merged, .. } => {
                for entry in merged {
                    if lines.insert(entry.key.clone(), entry.position.line).is_none() {
                        entries.push(entry);
                    }
                }
                Value::Map(entries)
            }
        };
        self.complete(YamlNode { value, position }, size, anchor)
    }

    /// Counts a finished value, registers its anchor and attaches it to the open collection.
    fn complete(&mut self, node: YamlNode, size: NodeCost, anchor: usize) -> Result<(), SpecError> {
        self.add_size(
            NodeCost { nodes: 1, text: if size.nodes == 1 { size.text } else { 0 }, depth: 0 },
            node.position,
        )?;
        if anchor != 0 {
            // Count the size again, because the copy that is kept for aliases takes memory too.
            self.add_size(size, node.position)?;
            self.anchors.insert(anchor, (node.clone(), size));
        }
        self.attach(node, size)
    }

    fn attach(&mut self, node: YamlNode, size: NodeCost) -> Result<(), SpecError> {
        if self.stack.len() + size.depth > DEPTH_LIMIT {
            let what = format!("nested more than {DEPTH_LIMIT} deep");
            return Err(self.refuse(SpecProblem::TooComplex { what }, node.position));
        }
        let Some(open) = self.stack.last_mut() else {
            self.root = Some(node);
            return Ok(());
        };
        open.size.nodes += size.nodes;
        open.size.text += size.text;
        open.size.depth = open.size.depth.max(size.depth + 1);
        match &mut open.content {
            OpenContent::List(items) => {
                items.push(node);
                Ok(())
            }
            OpenContent::Map { entries, lines, merged, key } => match key.take() {
                None => {
                    let name = self.check_key(node)?;
                    if let Some(OpenCollection { content: OpenContent::Map { key, .. }, .. }) =
                        self.stack.last_mut()
                    {
                        *key = Some(name);
                    }
                    Ok(())
                }
                Some(PendingKey::Name { name, is_boolean, position }) => {
                    lines.insert(name.clone(), position.line);
                    entries.push(YamlEntry { key: name, is_boolean, position, node });
                    Ok(())
                }
                Some(PendingKey::Merge(position)) => match merge_entries(node) {
                    Some(maps) => {
                        merged.extend(maps);
                        Ok(())
                    }
                    None => {
                        let what = "`<<` needs a map or a list of maps".to_owned();
                        Err(self.refuse(SpecProblem::Malformed { what }, position))
                    }
                },
            },
        }
    }

    /// Checks that a key is text and not a duplicate.
    fn check_key(&self, node: YamlNode) -> Result<PendingKey, SpecError> {
        let written = self.source.text.get(node.position.offset..node.position.offset + node.position.length);
        let is_boolean = matches!(node.value, Value::Bool(_));
        let name = match node.value {
            Value::Text(name) => name,
            Value::Bool(_) if written == Some("on") => "on".to_owned(),
            Value::Int(_) | Value::Float(_)
                if written.is_some_and(|text| scalar::resolve(text) == node.value) =>
            {
                written.unwrap_or_default().to_owned()
            }
            other => {
                let hint = match (&other, written) {
                    (Value::List(_) | Value::Map(_) | Value::Null, _) | (_, None) => None,
                    (_, Some(written)) => Some(format!("quote it: \"{written}\"")),
                };
                let problem = SpecProblem::WrongType {
                    expected: "text as a key".to_owned(),
                    found: other.describe(),
                    hint,
                };
                return Err(self.refuse(problem, node.position));
            }
        };
        if let Some(OpenCollection { content: OpenContent::Map { lines, .. }, .. }) = self.stack.last()
            && let Some(first) = lines.get(&name)
        {
            let mut error =
                self.refuse(SpecProblem::DuplicateKey { first_line: Some(*first) }, node.position);
            error.set_key(&name);
            return Err(error);
        }
        Ok(PendingKey::Name { name, is_boolean, position: node.position })
    }

    fn add_size(&mut self, size: NodeCost, position: TextPosition) -> Result<(), SpecError> {
        self.total.nodes = self.total.nodes.saturating_add(size.nodes);
        self.total.text = self.total.text.saturating_add(size.text);
        if self.total.nodes > NODE_LIMIT || self.total.text > TEXT_LIMIT {
            let what = format!(
                "more than {NODE_LIMIT} values or {TEXT_LIMIT} bytes of text once its aliases are expanded"
            );
            return Err(self.refuse(SpecProblem::TooComplex { what }, position));
        }
        Ok(())
    }
}

fn merge_entries(node: YamlNode) -> Option<Vec<YamlEntry>> {
    match node.value {
        Value::Map(entries) => Some(entries),
        Value::List(items) => {
            let maps = items.into_iter().map(|item| match item.value {
                Value::Map(entries) => Some(entries),
                _ => None,
            });
            maps.collect::<Option<Vec<_>>>().map(|maps| maps.into_iter().flatten().collect())
        }
        _ => None,
    }
}

#[cfg(test)]
#[path = "yaml_tests.rs"]
mod tests;
