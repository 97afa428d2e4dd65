//! Splits a text into lines of limited length.

use std::collections::VecDeque;
use std::io::{BufRead, ErrorKind};

use super::TraceError;

/// The maximum length of a line, in bytes. Tables with scripts or node lists in a column have lines of many kilobytes.
pub(crate) const MAX_LINE: usize = 1 << 18;
/// The number of lines that are examined to find the format and the column names.
const LOOK: usize = 40;

/// A reader of lines that end with `\n`, `\r\n` or `\r`.
pub(crate) struct Lines<R> {
    text: R,
    /// Whether the last line ended with `\r`, so that a following `\n` belongs to it.
    after_return: bool,
    /// Lines that were peeked at but not yet taken.
    ahead: VecDeque<Vec<u8>>,
    taken: u64,
}

impl<R: BufRead> Lines<R> {
    pub(crate) fn new(text: R) -> Lines<R> {
        Lines { text, after_return: false, ahead: VecDeque::new(), taken: 0 }
    }

    /// Returns the number of the line that was taken last, counted from 1.
    pub(crate) fn number(&self) -> u64 {
        self.taken
    }

    /// Returns up to `LOOK` of the next lines without consuming them.
    pub(crate) fn look(&mut self) -> Result<&[Vec<u8>], TraceError> {
        while self.ahead.len() < LOOK {
            let mut line = Vec::new();
            if !self.read(&mut line)? {
                break;
            }
            self.ahead.push_back(line);
        }
        Ok(self.ahead.make_contiguous())
    }

    /// Reads the next line into `line`. Returns `false` at the end of the text.
    pub(crate) fn take(&mut self, line: &mut Vec<u8>) -> Result<bool, TraceError> {
        match self.ahead.pop_front() {
            Some(next) => *line = next,
            None if self.read(line)? => {}
            None => return Ok(false),
        }
        self.taken += 1;
        Ok(true)
    }

    fn read(&mut self, line: &mut Vec<u8>) -> Result<bool, TraceError> {
        line.clear();
        let mut started = false;
        loop {
            let before = self.taken + self.ahead.len() as u64;
            let chunk = match self.text.fill_buf() {
                Ok(chunk) => chunk,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(TraceError::broken(before, &error)),
            };
            let Some(first) = chunk.first() else { return Ok(started) };
            if std::mem::take(&mut self.after_return) && *first == b'\n' {
                self.text.consume(1);
                continue;
            }
            started = true;
            let end = chunk.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            line.extend_from_slice(&chunk[..end.unwrap_or(chunk.len())]);
            self.after_return = end.is_some_and(|end| chunk[end] == b'\r');
            let used = end.map_or(chunk.len(), |end| end + 1);
            self.text.consume(used);
            if line.len() > MAX_LINE {
                let problem = format!("the line is longer than {MAX_LINE} bytes; is this file a trace?");
                return Err(TraceError::at(before + 1, problem));
            }
            if end.is_some() {
                return Ok(true);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::BufReader;

    fn lines(text: &[u8], buffer: usize) -> Vec<String> {
        let mut lines = Lines::new(BufReader::with_capacity(buffer, text));
        let mut found = Vec::new();
        let mut line = Vec::new();
        while lines.take(&mut line).unwrap() {
            found.push(format!("{} {}", lines.number(), String::from_utf8_lossy(&line)));
        }
        found
    }

    #[test]
    fn each_line_ending_style_ends_exactly_one_line() {
        for buffer in [1, 2, 3, 100] {
            assert_eq!(lines(b"a\nb\r\nc\rd\n\ne", buffer), ["1 a", "2 b", "3 c", "4 d", "5 ", "6 e"]);
            assert_eq!(lines(b"a\r\n", buffer), ["1 a"]);
        }
    }

    #[test]
    fn an_overlong_line_is_refused() {
        let text = [&b"a\n"[..], &vec![b'x'; MAX_LINE + 1]].concat();
        let mut lines = Lines::new(&text[..]);
        let error = lines.look().unwrap_err();
        assert_eq!(error.to_string(), "line 2: the line is longer than 262144 bytes; is this file a trace?");
    }
}
