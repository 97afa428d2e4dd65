//! Makes text from users safe for a terminal: control characters are shown as codes.

use serde_json::Value;
use std::borrow::Cow;

/// The fields of server responses that are printed within one line and may contain text from users.
const ONE_LINE_FIELDS: [&str; 15] = [
    "cause",
    "command",
    "display_name",
    "drained",
    "environment",
    "experiment",
    "message",
    "name",
    "notes",
    "outputs",
    "reason",
    "summary",
    "team",
    "text",
    "warnings",
];

/// Escapes a server response for display, so that no name or reason in it can start a line of its own. `field` is the
/// key under which `value` appears. Jobs and definitions are left unchanged, because they may be sent again.
pub(crate) fn escape_response(value: &mut Value, field: &str) {
    match value {
        _ if matches!(field, "job" | "definition") => {}
        Value::String(text) if ONE_LINE_FIELDS.contains(&field) => *text = one_line(text).into_owned(),
        // A failure result may quote a program's last output lines, so mark its continuation lines.
        Value::String(text) if field == "result" => *text = text.replace('\n', "\n  | "),
        Value::Array(items) => items.iter_mut().for_each(|item| escape_response(item, field)),
        Value::Object(fields) => fields.iter_mut().for_each(|(field, value)| escape_response(value, field)),
        _ => {}
    }
}

/// Returns `text` as one line, with escapes such as `\n` and `\u{1b}` for control characters.
pub fn one_line(text: &str) -> Cow<'_, str> {
    escape(text, is_control)
}

/// Escapes the control characters in `text`, except for line breaks and tabs.
pub fn lines(text: &str) -> Cow<'_, str> {
    escape(text, |c| !matches!(c, '\n' | '\t') && is_control(c))
}

/// Leaves out the middle of each very long line of a message. Such a line quotes an input, and its end says what to do.
pub(crate) fn shorten(message: &str) -> String {
    const KEPT_BYTES: usize = 1000;
    let shorten_line = |line: &str| {
        if line.len() <= 3 * KEPT_BYTES {
            return line.to_owned();
        }
        let start = &line[..line.floor_char_boundary(KEPT_BYTES)];
        format!("{start} [...] {}", &line[line.floor_char_boundary(line.len() - KEPT_BYTES)..])
    };
    message.split('\n').map(shorten_line).collect::<Vec<_>>().join("\n")
}

/// Returns `true` if `c` is a control character, breaks a line, or changes the direction of the text after it.
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escape(text: &str, is_unsafe: fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(is_unsafe) {
        return Cow::Borrowed(text);
    }
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\t' | '\n' | '\r' if is_unsafe(c) => safe.extend(c.escape_default()),
            c if is_unsafe(c) => safe.extend(c.escape_unicode()),
            c => safe.push(c),
        }
    }
    Cow::Owned(safe)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newlines_in_server_response_fields_are_escaped() {
        let with = |line: &str, result: &str| serde_json::json!({"notes": [line], "reasons": [{"text": line}], "result": result, "job": {"command": "a\nb"}});
        let mut value = with("a\nb", "a\nb");
        escape_response(&mut value, "");
        assert_eq!(value, with("a\\nb", "a\n  | b"));
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(one_line("a\x1b[2Jb\r\n\u{202e}c\u{9b}"), "a\\u{1b}[2Jb\\r\\n\\u{202e}c\\u{9b}");
        assert_eq!(lines("a\n\tb\x07"), "a\n\tb\\u{7}");
        assert!(matches!(lines("café 東京 👩‍🔬\n"), Cow::Borrowed(_)));
    }
}
