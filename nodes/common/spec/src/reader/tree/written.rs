//! Keeps the text of the values that reach a command, which would otherwise get `3.10` as `3.1` and `NO` as `False`.

use super::node::{TextPosition, Value, YamlNode};
use super::scalar::resolve;
use crate::values::python_float::python_float;

/// Turns each such value below `node` into text, unless it prints as it was written in `source`. `path` leads to
/// `node`, with `[]` for an item of a list.
pub(super) fn keep_text<'a>(node: &'a mut YamlNode, path: &mut Vec<&'a str>, source: &str) {
    if reaches_command(path)
        && let Some(written) = find_changed_text(node, source)
    {
        node.value = Value::Text(written.to_owned());
        return;
    }

    let children: Vec<(&str, &mut YamlNode)> = match &mut node.value {
        Value::Map(entries) => {
            entries.iter_mut().map(|entry| (entry.key.as_str(), &mut entry.node)).collect()
        }
        Value::List(items) => items.iter_mut().map(|item| ("[]", item)).collect(),
        _ => return,
    };
    for (key, child) in children {
        path.push(key);
        keep_text(child, path, source);
        path.pop();
    }
}

fn reaches_command(path: &[&str]) -> bool {
    match path {
        [.., "inputs" | "environment_variables", _] | [.., "inputs", _, "value" | "default"] => true,
        // A conda file stands alone, or is part of an environment.
        ["variables", _] | [.., "conda_file", "variables", _] => true,
        // An `enum` is compared with the text of the input's value.
        [.., "inputs", _, "enum", "[]"] | [.., "tidegate", "array", "[]"] => true,
        [.., "values", "[]"] => path.contains(&"search_space"),
        _ => false,
    }
}

/// Returns the text of the scalar `node` if its value prints differently.
fn find_changed_text<'a>(node: &YamlNode, source: &'a str) -> Option<&'a str> {
    let written = find_written(node, source)?;
    let is_changed = match &node.value {
        // Scripts that were written for Azure ML expect `true` to arrive as `True`.
        Value::Bool(value) => !written.eq_ignore_ascii_case(&value.to_string()),
        Value::Int(number) => written != number.to_string(),
        Value::Float(number) => !number.is_finite() || written != python_float(*number),
        // An integer beyond 64 bits has become its decimal digits.
        Value::Text(text) => written != text,
        Value::Null | Value::List(_) | Value::Map(_) => false,
    };
    is_changed.then_some(written)
}

/// Returns the source text of `node` if it is a scalar without quotes, or an alias of one.
fn find_written<'a>(node: &YamlNode, source: &'a str) -> Option<&'a str> {
    let TextPosition { offset, length, .. } = node.position;
    let mut written = source.get(offset..offset + length)?;
    if let Some(anchor) = written.strip_prefix('*') {
        let (_, rest) = source[..offset].rsplit_once(&format!("&{anchor} "))?;
        written = rest.trim_start().split([' ', '\t', '\r', '\n', ',', ']', '}']).next()?;
    }
    (resolve(written) == node.value).then_some(written)
}
