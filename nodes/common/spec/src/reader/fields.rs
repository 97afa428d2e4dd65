//! Reads the values of a tree by a schema. Errors name the key and its position.

use std::path::Path;
use std::sync::Arc;

use crate::diagnostics::error::{ErrorLocation, SpecError, SpecProblem};
use crate::diagnostics::suggestion::nearest;
use crate::keys::KeyMap;
use crate::reader::source::SourceText;
use crate::reader::tree::{TextPosition, Value, YamlEntry, YamlNode, resolve};
use crate::values::duration;
use crate::values::moment;
use crate::values::python_float::python_float;

/// The maximum duration in seconds: a thousand years. Longer durations are mistakes and would overflow a timer in
/// milliseconds.
pub(crate) const MAX_SECONDS: u64 = 1000 * 365 * 86_400;

/// The keys that a map may have.
#[derive(Debug)]
pub(crate) struct MapSchema {
    pub(crate) known: &'static [&'static str],
    /// Keys that the Azure ML service fills in. A downloaded file may have them; they are ignored.
    pub(crate) read_only: &'static [&'static str],
}

/// A value with its dotted key and the key's position.
#[derive(Clone)]
pub(crate) struct Field<'a> {
    pub(crate) node: &'a YamlNode,
    pub(crate) key: String,
    pub(crate) position: TextPosition,
    /// The folder against which relative paths are resolved, or `None` for a request body.
    pub(crate) folder: Option<&'a Path>,
    source: &'a Arc<SourceText>,
}

impl<'a> Field<'a> {
    pub(crate) fn root(node: &'a YamlNode, source: &'a Arc<SourceText>) -> Field<'a> {
        Field { node, key: String::new(), position: node.position, folder: None, source }
    }

    pub(crate) fn in_folder(&self, folder: Option<&'a Path>) -> Field<'a> {
        Field { folder, ..self.clone() }
    }

    pub(crate) fn source(&self) -> &'a Arc<SourceText> {
        self.source
    }

    fn child(&self, entry: &'a YamlEntry) -> Field<'a> {
        Field {
            node: &entry.node,
            key: join_key_path(&self.key, &entry.key),
            position: entry.position,
            folder: self.folder,
            source: self.source,
        }
    }

    /// Creates an error at the value's position.
    pub(crate) fn error(&self, problem: SpecProblem) -> SpecError {
        // An empty value has no position, so use the position of its key.
        let position = if self.node.position.length == 0 { self.position } else { self.node.position };
        refuse(problem, position, &self.key, self.source)
    }

    /// Creates the error for this value's `key`, which is none of the `known` ones.
    pub(crate) fn unknown_key(&self, key: &str, known: &[&'static str]) -> SpecError {
        let nearest = nearest(key, known.iter().copied()).map(str::to_owned);
        refuse(
            SpecProblem::UnknownKey { nearest, known: known.to_vec() },
            self.position,
            &self.key,
            self.source,
        )
    }

    pub(crate) fn wrong_type(&self, expected: &str) -> SpecError {
        let hint = match &self.node.value {
            Value::Null => Some("give it a value or leave the key out".to_owned()),
            _ => None,
        };
        let found = self.node.value.describe();
        self.error(SpecProblem::WrongType { expected: expected.to_owned(), found, hint })
    }

    pub(crate) fn invalid(&self, expected: impl Into<String>) -> SpecError {
        let found = self.node.value.describe();
        self.error(SpecProblem::Invalid { expected: expected.into(), found, nearest: None })
    }

    pub(crate) fn unhonoured(&self, what: impl Into<String>) -> SpecError {
        self.error(SpecProblem::Unhonoured { what: what.into() })
    }

    pub(crate) fn contradiction(&self, what: impl Into<String>) -> SpecError {
        self.error(SpecProblem::Contradiction { what: what.into() })
    }

    /// Returns the value as text. A number or boolean is returned as it was written, because only text can be meant.
    pub(crate) fn text(&self) -> Result<String, SpecError> {
        match &self.node.value {
            Value::Text(text) => Ok(text.clone()),
            Value::Bool(_) | Value::Int(_) | Value::Float(_) => Ok(self.source_text()),
            Value::Null | Value::List(_) | Value::Map(_) => Err(self.wrong_type("text")),
        }
    }

    /// Returns a number or boolean in the spelling of the file, so that `3.10` keeps its zero.
    fn source_text(&self) -> String {
        let TextPosition { offset, length, .. } = self.node.position;
        let written = self.source.text.get(offset..offset + length).unwrap_or_default();
        match &self.node.value {
            // Use the source text only if it parses to the same value. For an alias, the text at this position is
            // `*name`.
            value if resolve(written) == *value => written.to_owned(),
            Value::Float(number) => python_float(*number),
            Value::Int(number) => number.to_string(),
            value => (*value == Value::Bool(true)).to_string(),
        }
    }

    /// Returns the value as text, which must not be empty. `expected` describes the value in the error.
    pub(crate) fn name(&self, expected: &str) -> Result<String, SpecError> {
        match self.text()? {
            text if text.is_empty() => Err(self.invalid(expected)),
            text => Ok(text),
        }
    }

    /// Returns the value as text that must not appear in messages. An error shows neither the value nor the source
    /// text.
    pub(crate) fn secret(&self) -> Result<String, SpecError> {
        match &self.node.value {
            Value::Text(text) => Ok(text.clone()),
            _ => {
                let expected = "text".to_owned();
                let found = "a value of another type (not shown)".to_owned();
                Err(self.error(SpecProblem::WrongType { expected, found, hint: None }).without_source())
            }
        }
    }

    /// Returns the value as a whole number from `min` to `max`. Like the Azure ML client, this accepts `2.0` and `"2"`,
    /// but it refuses fractions instead of truncating them.
    pub(crate) fn integer(&self, min: i64, max: i64) -> Result<i64, SpecError> {
        let number = match &self.node.value {
            Value::Int(number) => *number,
            Value::Float(number) if number.fract() == 0.0 && number.abs() < 9e15 => *number as i64,
            Value::Text(text) => text.trim().parse().map_err(|_| self.wrong_type("a whole number"))?,
            _ => return Err(self.wrong_type("a whole number")),
        };
        if (min..=max).contains(&number) {
            return Ok(number);
        }
        // Omit an upper bound that is only the limit of the integer type.
        let limit = if max < i64::from(u32::MAX) { format!(" to {max}") } else { String::new() };
        Err(self.invalid(format!("a whole number from {min}{limit}")))
    }

    /// Returns the value as a whole number of at least `min`.
    pub(crate) fn count(&self, min: u32) -> Result<u32, SpecError> {
        let number = self.integer(i64::from(min), i64::from(u32::MAX))?;
        u32::try_from(number).map_err(|_| self.wrong_type("a whole number"))
    }

    /// Returns the value as a duration of at least `min` seconds, written as a whole number or as text such as `1h30m`.
    pub(crate) fn duration(&self, min: u64) -> Result<u64, SpecError> {
        let written = match &self.node.value {
            Value::Int(number) => u64::try_from(*number).ok(),
            Value::Text(text) => duration::parse_duration(text),
            _ => return Err(self.wrong_type("a duration")),
        };
        written
            .filter(|seconds| (min..=MAX_SECONDS).contains(seconds))
            .ok_or_else(|| self.invalid("a duration such as 90s, 45m or 1h30m; a bare number is seconds"))
    }

    /// Returns the value as a duration of up to `max` seconds, written in any form that [`Field::integer`] accepts or
    /// as text such as `1h30m`.
    pub(crate) fn seconds(&self, max: i64) -> Result<i64, SpecError> {
        let with_units = || i64::try_from(self.duration(0).ok()?).ok().filter(|seconds| *seconds <= max);
        self.integer(0, max).ok().or_else(with_units).ok_or_else(|| {
            let limit = if max < MAX_SECONDS as i64 {
                format!(" of at most {}h,", max / 3600)
            } else {
                String::new()
            };
            self.invalid(format!("a duration{limit} such as 90s, 45m or 1h30m; a bare number is seconds"))
        })
    }

    /// Checks that the value is a date, or a date with a time, and returns it as written.
    pub(crate) fn moment(&self) -> Result<String, SpecError> {
        let text = self.text()?;
        match moment::parse_moment(&text) {
            Some(_) => Ok(text),
            None => {
                Err(self
                    .invalid("a date such as 2027-03-31, or a date and time such as 2027-03-31T18:00:00Z"))
            }
        }
    }

    /// Returns the value as a boolean, which may also be text in the spellings that the Azure ML client accepts.
    pub(crate) fn boolean(&self) -> Result<bool, SpecError> {
        match &self.node.value {
            Value::Bool(value) => Ok(*value),
            Value::Int(0) => Ok(false),
            Value::Int(1) => Ok(true),
            Value::Text(text) => match text.to_lowercase().as_str() {
                "true" | "t" | "yes" | "y" | "on" | "1" => Ok(true),
                "false" | "f" | "no" | "n" | "off" | "0" => Ok(false),
                _ => Err(self.wrong_type("true or false")),
            },
            _ => Err(self.wrong_type("true or false")),
        }
    }

    /// Returns the entry of `choices` whose keyword the value is. `fold` normalises the written text before it is
    /// compared.
    pub(crate) fn parse_choice<T: Copy>(
        &self,
        choices: &[(&'static str, T)],
        fold: impl Fn(&str) -> String,
    ) -> Result<T, SpecError> {
        let written = self.text()?;
        let folded = fold(&written);
        if let Some((_, choice)) = choices.iter().find(|(keyword, _)| *keyword == folded) {
            return Ok(*choice);
        }
        let names = || choices.iter().map(|(keyword, _)| *keyword);
        Err(self.error(SpecProblem::Invalid {
            expected: format!("one of {}", names().collect::<Vec<_>>().join(", ")),
            found: self.node.value.describe(),
            nearest: nearest(&written, names()).map(str::to_owned),
        }))
    }

    pub(crate) fn list(&self) -> Result<Vec<Field<'a>>, SpecError> {
        let Value::List(items) = &self.node.value else { return Err(self.wrong_type("a list")) };
        let item = |(index, node): (usize, &'a YamlNode)| Field {
            node,
            key: format!("{}[{index}]", self.key),
            position: node.position,
            folder: self.folder,
            source: self.source,
        };
        Ok(items.iter().enumerate().map(item).collect())
    }

    /// Returns the entries of a map whose keys are chosen by the user.
    pub(crate) fn entries(&self) -> Result<Vec<(&'a str, Field<'a>)>, SpecError> {
        let Value::Map(entries) = &self.node.value else { return Err(self.wrong_type("a map")) };
        if let Some(entry) = entries.iter().find(|entry| entry.is_boolean) {
            return Err(refuse(boolean_key(&entry.key), entry.position, "", self.source));
        }
        Ok(entries.iter().map(|entry| (entry.key.as_str(), self.child(entry))).collect())
    }

    /// Returns the value as a JSON map, for settings that another component checks.
    pub(crate) fn object(&self) -> Result<serde_json::Map<String, serde_json::Value>, SpecError> {
        let entries = self.entries()?.into_iter();
        Ok(entries.map(|(key, field)| (key.to_owned(), field.node.to_json())).collect())
    }

    /// Returns the value as a map, after checking its keys against `schema`.
    pub(crate) fn read_map(&self, schema: &'static MapSchema) -> Result<Fields<'a>, SpecError> {
        let is_valid = |key: &str| schema.known.contains(&key) || schema.read_only.contains(&key);
        self.check_keys(&is_valid, &|| schema.known.to_vec())
    }

    /// Returns the value as a map of a job, after checking its keys against the declared `keys`.
    pub(crate) fn read_declared(&self, keys: &KeyMap) -> Result<Fields<'a>, SpecError> {
        let is_valid = |key: &str| keys.get(key).is_some() || keys.read_only.contains(&key);
        self.check_keys(&is_valid, &|| keys.names())
    }

    fn check_keys(
        &self,
        is_valid: &dyn Fn(&str) -> bool,
        suggested: &dyn Fn() -> Vec<&'static str>,
    ) -> Result<Fields<'a>, SpecError> {
        let Value::Map(entries) = &self.node.value else { return Err(self.wrong_type("a map")) };
        if let Some(entry) = entries.iter().find(|entry| !is_valid(&entry.key)) {
            if entry.is_boolean {
                return Err(refuse(boolean_key(&entry.key), entry.position, "", self.source));
            }
            return Err(self.child(entry).unknown_key(&entry.key, &suggested()));
        }
        Ok(Fields { entries, map: self.clone() })
    }
}

/// The entries of a map with known keys.
pub(crate) struct Fields<'a> {
    entries: &'a [YamlEntry],
    pub(crate) map: Field<'a>,
}

impl<'a> Fields<'a> {
    /// Returns the entries of `map`, whose keys were checked before.
    pub(crate) fn of(map: &Field<'a>) -> Result<Fields<'a>, SpecError> {
        match &map.node.value {
            Value::Map(entries) => Ok(Fields { entries, map: map.clone() }),
            _ => Err(map.wrong_type("a map")),
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<Field<'a>> {
        self.entries.iter().find(|entry| entry.key == key).map(|entry| self.map.child(entry))
    }

    pub(crate) fn required(&self, key: &str) -> Result<Field<'a>, SpecError> {
        self.get(key).ok_or_else(|| {
            let key = join_key_path(&self.map.key, key);
            refuse(
                SpecProblem::MissingKey,
                TextPosition { length: 0, ..self.map.position },
                &key,
                self.map.source,
            )
        })
    }

    /// Reads the value of the optional `key` with `how`. Returns `None` if the key is absent.
    pub(crate) fn read<T>(
        &self,
        key: &str,
        how: impl FnOnce(&Field<'a>) -> Result<T, SpecError>,
    ) -> Result<Option<T>, SpecError> {
        self.get(key).as_ref().map(how).transpose()
    }

    pub(crate) fn text(&self, key: &str) -> Result<Option<String>, SpecError> {
        self.read(key, Field::text)
    }
}

/// Joins `parent` and `key` into a dotted path, for messages. The middle of a very long path is elided, because every
/// value below it gets a copy.
pub(crate) fn join_key_path(parent: &str, key: &str) -> String {
    const KEPT_AT_EACH_END: usize = 200;
    let whole = if parent.is_empty() { key.to_owned() } else { format!("{parent}.{key}") };
    if whole.len() <= 2 * KEPT_AT_EACH_END {
        return whole;
    }
    let start = &whole[..whole.floor_char_boundary(KEPT_AT_EACH_END)];
    let end = &whole[whole.ceil_char_boundary(whole.len() - KEPT_AT_EACH_END)..];
    [start, "…", end].concat()
}

/// Returns the problem for an unquoted key that YAML reads as a boolean.
fn boolean_key(written: &str) -> SpecProblem {
    SpecProblem::WrongType {
        expected: "text as a key".to_owned(),
        found: "the boolean true".to_owned(),
        hint: Some(format!("quote it: \"{written}\"")),
    }
}

fn refuse(problem: SpecProblem, position: TextPosition, key: &str, source: &Arc<SourceText>) -> SpecError {
    let known = position.line > 0;
    let location = ErrorLocation {
        file: None,
        line: known.then_some(position.line),
        column: known.then_some(position.column),
        key: (!key.is_empty()).then(|| key.to_owned()),
        span: known.then_some((position.offset, position.length)),
    };
    SpecError::new(problem, location).with_source(source)
}
