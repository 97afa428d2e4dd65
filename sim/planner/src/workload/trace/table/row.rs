//! The fields of one row, in buffers that are reused for the next row.

use std::ops::Range;

use csv_core::ReadRecordResult;

use super::super::dates::month;
use super::super::lines::MAX_LINE;

pub(super) const MAX_COLUMNS: usize = 2048;

pub(crate) struct Row {
    pub(crate) line: u64,
    text: Vec<u8>,
    text_length: usize,
    ends: Vec<usize>,
    pub(super) columns: usize,
}

impl Row {
    pub(crate) fn new() -> Row {
        Row { line: 0, text: vec![0; MAX_LINE + 2], text_length: 0, ends: vec![0; MAX_COLUMNS], columns: 0 }
    }

    pub(super) fn clear(&mut self, line: u64) {
        self.line = line;
        self.text_length = 0;
        self.columns = 0;
    }

    /// Returns the bytes of the field in `column` without surrounding whitespace, or an empty slice if the row is too
    /// short.
    pub(super) fn field(&self, column: usize) -> &[u8] {
        if column >= self.columns {
            return &[];
        }
        let begin = if column == 0 { 0 } else { self.ends[column - 1] };
        self.text[begin..self.ends[column]].trim_ascii()
    }

    pub(crate) fn is_empty(&self) -> bool {
        (0..self.columns).all(|column| self.field(column).is_empty())
    }

    /// Parses `input` as more text of a separated row. Returns whether the row is now complete, or `None` if the row's
    /// buffers are full.
    pub(super) fn feed(&mut self, csv: &mut csv_core::Reader, mut input: &[u8]) -> Option<bool> {
        while !input.is_empty() {
            let (result, read, written, ended) =
                csv.read_record(input, &mut self.text[self.text_length..], &mut self.ends[self.columns..]);
            input = &input[read..];
            self.text_length += written;
            self.columns += ended;
            match result {
                ReadRecordResult::Record | ReadRecordResult::End => return Some(true),
                ReadRecordResult::InputEmpty => {}
                ReadRecordResult::OutputFull | ReadRecordResult::OutputEndsFull => return None,
            }
        }
        Some(false)
    }

    /// Fills the row from the space-separated words of `line`. Values of `bjobs` such as `Dec 20 16:25 L` and
    /// `60 second(s)` each count as one field.
    pub(super) fn split(&mut self, line: &[u8]) {
        let mut tokens: Vec<(Range<usize>, &str)> = Vec::new();
        let mut begin = 0;
        for token in line.split(u8::is_ascii_whitespace) {
            if !token.is_empty() {
                tokens.push((begin..begin + token.len(), std::str::from_utf8(token).unwrap_or("?")));
            }
            begin += token.len() + 1;
        }
        let token = |at: usize| tokens.get(at).map_or("", |(_, token)| *token);
        let mut columns = Vec::new();
        let mut at = 0;
        while at < tokens.len() && columns.len() < MAX_COLUMNS {
            let mut last = at;
            if token(at + 2).contains(':')
                && token(at + 1).parse::<u8>().is_ok()
                && month(token(at)).is_some()
            {
                last += 2;
                // A year follows only if the time includes seconds.
                if token(last).len() > 5 && token(last + 1).len() == 4 && token(last + 1).starts_with("20") {
                    last += 1;
                }
                if matches!(token(last + 1), "L" | "E" | "X") {
                    last += 1;
                }
            } else if token(at).parse::<f64>().is_ok() {
                let unit = token(at + 1);
                if matches!(unit, "second(s)" | "K" | "M" | "G" | "T") || unit.ends_with("bytes") {
                    last += 1;
                }
            }
            columns.push(tokens[at].0.start..tokens[last].0.end);
            at = last + 1;
        }
        self.cut(line, &columns);
    }

    /// Fills the row from a line whose columns are aligned. `sacct` pads values to a number of bytes, but other programs
    /// count characters, and so did a file that had one byte for each.
    pub(super) fn cut_aligned(&mut self, line: &[u8], columns: &[Range<usize>]) {
        let is_after_space = |column: &Range<usize>| {
            column.start == 0 || line.get(column.start - 1).is_none_or(|byte| *byte == b' ')
        };
        if line.is_ascii() || columns.iter().all(is_after_space) {
            return self.cut(line, columns);
        }

        let starts: Vec<usize> = String::from_utf8_lossy(line).char_indices().map(|(at, _)| at).collect();
        let to_byte = |character: usize| starts.get(character).copied().unwrap_or(line.len());
        let columns: Vec<_> =
            columns.iter().map(|column| to_byte(column.start)..to_byte(column.end)).collect();
        self.cut(line, &columns);
    }

    /// Fills the row from the byte ranges `columns` of `line`.
    pub(super) fn cut(&mut self, line: &[u8], columns: &[Range<usize>]) {
        for column in columns {
            let part = &line[column.start.min(line.len())..column.end.min(line.len())];
            self.text[self.text_length..self.text_length + part.len()].copy_from_slice(part);
            self.text_length += part.len();
            self.ends[self.columns] = self.text_length;
            self.columns += 1;
        }
    }
}
