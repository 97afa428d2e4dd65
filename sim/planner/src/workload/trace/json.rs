//! JSON as a stream that knows its line and limits its texts.

use std::cell::Cell;
use std::io::{self, BufRead, Read};

use super::TraceError;
use super::lines::MAX_LINE;

/// Hands JSON to its parser, and counts its lines.
pub(crate) struct JsonText<'a, R> {
    from: R,
    /// The current line, from 1.
    line: &'a Cell<u64>,
    /// Bytes of the text in quotes that is being read.
    text: Option<usize>,
    escaped: bool,
}

impl<'a, R: BufRead> JsonText<'a, R> {
    pub(crate) fn new(from: R, line: &'a Cell<u64>) -> JsonText<'a, R> {
        line.set(1);
        JsonText { from, line, text: None, escaped: false }
    }

    fn watch(&mut self, byte: u8) -> io::Result<()> {
        if byte == b'\n' {
            self.line.set(self.line.get() + 1);
        }
        let escaped = std::mem::take(&mut self.escaped);
        self.text = match (self.text, byte) {
            (None, b'"') => Some(0),
            (Some(_), b'"') if !escaped => None,
            (Some(length), _) => {
                self.escaped = byte == b'\\' && !escaped;
                Some(length + 1)
            }
            (None, _) => None,
        };
        match self.text {
            Some(length) if length > MAX_LINE => {
                Err(io::Error::other(format!("a text is longer than {MAX_LINE} bytes")))
            }
            _ => Ok(()),
        }
    }
}

impl<R: BufRead> Read for JsonText<'_, R> {
    /// Reads one byte, because the parser asks for single bytes.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (Some(first), Some(byte)) = (buffer.first_mut(), self.from.fill_buf()?.first().copied()) else {
            return Ok(0);
        };
        *first = byte;
        self.from.consume(1);
        self.watch(byte)?;
        Ok(1)
    }
}

/// Says where JSON is wrong.
pub(crate) fn error(error: &serde_json::Error) -> TraceError {
    let place = format!(" at line {} column {}", error.line(), error.column());
    let text = error.to_string();
    let problem = text.strip_suffix(&place).unwrap_or(&text);
    let advice = if error.is_eof() { "; is the file complete?" } else { "" };
    let line = Some(error.line() as u64).filter(|line| *line > 0);
    let problem = format!("the JSON cannot be read at character {}: {problem}{advice}", error.column());
    TraceError { line, ..TraceError::new(problem) }
}
