//! Reads tables with a header line. Fields are separated by commas, semicolons, tabs, bars or spaces, or are aligned in
//! columns.

use std::borrow::Cow;
use std::io::BufRead;

use super::error::excerpt;
use super::lines::MAX_LINE;
use super::{Lines, TraceError};

mod layout;
mod row;

use layout::{Layout, detect_layout, detect_row_layout, detect_spaced_layout, no_names};
use row::MAX_COLUMNS;

pub(crate) use row::Row;

/// The maximum length in bytes of a value in a column that is used.
pub(crate) const MAX_FIELD: usize = 4096;

/// The column names of a table, and the number of the line that holds them.
#[derive(Debug)]
pub(crate) struct Header {
    pub(crate) line: u64,
    names: Vec<String>,
    /// The names in plain form, with only lower-case letters and digits, so that `Submit Time` and `submit_time` are
    /// the same.
    plain: Vec<String>,
}

impl Header {
    fn new(line: u64, row: &Row) -> Header {
        Header::of(line, (0..row.columns).map(|at| text(row.field(at)).into_owned()).collect())
    }

    fn of(line: u64, names: Vec<String>) -> Header {
        Header { line, plain: names.iter().map(|name| plain(name)).collect(), names }
    }

    /// Returns the index of the column that has the first of the plain `names` that occurs in the table.
    pub(crate) fn find(&self, names: &[&str]) -> Option<usize> {
        names.iter().find_map(|name| self.plain.iter().position(|plain| plain == name))
    }

    pub(crate) fn has(&self, names: &[&str]) -> bool {
        self.find(names).is_some()
    }

    /// Returns the column names as they are spelt in the file.
    pub(crate) fn all(&self) -> &[String] {
        &self.names
    }
}

/// Returns the plain form of `name`: its letters and digits, in lower case.
pub(crate) fn plain(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// A value with its line and column, for error messages.
pub(crate) struct TableCell<'a> {
    pub(crate) line: u64,
    pub(crate) column: &'a str,
    pub(crate) text: Cow<'a, str>,
}

impl TableCell<'_> {
    /// Returns a cell with the same line and column, but with `text`, a part of the value.
    pub(crate) fn with<'b>(&'b self, text: &'b str) -> TableCell<'b> {
        TableCell { line: self.line, column: self.column, text: Cow::Borrowed(text) }
    }

    pub(crate) fn error(&self, problem: String) -> TraceError {
        TraceError { column: Some(excerpt(self.column)), ..TraceError::at(self.line, problem) }
    }
}

/// A table whose column names are known.
pub(crate) struct Table<R> {
    lines: Lines<R>,
    layout: Layout,
    separator: u8,
    header: Header,
    /// The line that was read last.
    last: Vec<u8>,
}

impl<R: BufRead> Table<R> {
    /// Opens a table by finding its header: the first line for which `known` returns `true`. Titles and notes above
    /// that line are skipped.
    pub(crate) fn open(mut lines: Lines<R>, known: &dyn Fn(&Header) -> bool) -> Result<Table<R>, TraceError> {
        let found = {
            let first = lines.look()?;
            let mut row = Row::new();
            let separated =
                (0..first.len()).find_map(|at| Some((at, detect_layout(first, at, known, &mut row)?)));
            // Try space-separated headers last, because a title line also consists of words.
            separated.or_else(|| {
                (0..first.len()).find_map(|at| Some((at, detect_spaced_layout(first, at, known, &mut row)?)))
            })
        };
        let Some((at, (layout, separator, header))) = found else { return Err(no_names(lines.look()?)) };
        let mut last = Vec::new();
        let dashes = usize::from(matches!(layout, Layout::Aligned(_)));
        for _ in 0..=at + dashes {
            lines.take(&mut last)?;
        }
        Ok(Table { lines, layout, separator, header, last })
    }

    /// Opens a table that has no header line, using `names` for its columns.
    pub(crate) fn with_names(mut lines: Lines<R>, names: Vec<String>) -> Result<Table<R>, TraceError> {
        let (layout, separator) = detect_row_layout(lines.look()?, names.len())?;
        Ok(Table { lines, layout, separator, header: Header::of(1, names), last: Vec::new() })
    }

    /// Returns `true` if `row` has the wrong number of values, so that they cannot be matched to the columns. In CSV,
    /// quoting prevents that.
    pub(crate) fn is_ragged(&self, row: &Row) -> bool {
        let names = self.header.names.len();
        match self.layout {
            Layout::Whitespace => row.columns != names,
            _ => self.separator == b'|' && (names..row.columns).any(|at| !row.field(at).is_empty()),
        }
    }

    /// Returns `true` if `row` is a sum of the other rows, or repeats the header, as happens where files were joined.
    pub(crate) fn is_no_data(&self, row: &Row) -> bool {
        let is = |at: usize, keyword: &str| row.field(at).eq_ignore_ascii_case(keyword.as_bytes());
        // Skip the first column when matching a repeated header, because it may start with a byte order mark.
        let names = &self.header.names;
        is(0, "total") || is(0, "sum") || (names.len() > 1 && (1..names.len()).all(|at| is(at, &names[at])))
    }

    pub(crate) fn header(&self) -> &Header {
        &self.header
    }

    pub(crate) fn separator(&self) -> u8 {
        self.separator
    }

    /// Returns the text of the row that was read last, for error messages.
    pub(crate) fn last(&self) -> &[u8] {
        &self.last
    }

    /// Reads the next row into `row`, skipping empty lines. Returns `false` at the end of the table.
    pub(crate) fn next(&mut self, row: &mut Row) -> Result<bool, TraceError> {
        loop {
            if !self.lines.take(&mut self.last)? {
                return Ok(false);
            }
            if self.last.trim_ascii().is_empty() {
                continue;
            }
            row.clear(self.lines.number());
            match &mut self.layout {
                Layout::Aligned(columns) => row.cut_aligned(&self.last, columns),
                Layout::Whitespace => row.split(&self.last),
                Layout::Separated(csv) => read_record(csv, &mut self.lines, &mut self.last, row)?,
            }
            if !row.is_empty() {
                return Ok(true);
            }
        }
    }

    pub(crate) fn read_cell<'a>(&'a self, row: &'a Row, column: usize) -> Result<TableCell<'a>, TraceError> {
        let name = self.header.names.get(column).map_or("", String::as_str);
        let field = row.field(column);
        let cell = TableCell { line: row.line, column: name, text: Cow::Borrowed("") };
        if field.len() > MAX_FIELD {
            return Err(cell.error(format!("the value is longer than {MAX_FIELD} bytes")));
        }
        Ok(TableCell { text: text(field), ..cell })
    }
}

/// Reads a CSV record into `row`, taking further lines if a quoted value spans several.
fn read_record<R: BufRead>(
    csv: &mut csv_core::Reader,
    lines: &mut Lines<R>,
    last: &mut Vec<u8>,
    row: &mut Row,
) -> Result<(), TraceError> {
    loop {
        let ended = match row.feed(csv, last) {
            Some(false) => row.feed(csv, b"\n"),
            ended => ended,
        };
        match ended {
            Some(true) => return Ok(()),
            Some(false) if lines.take(last)? => {}
            Some(false) => {
                return Err(TraceError::at(
                    row.line,
                    "a value begins with a quote that never ends; add the second quote",
                ));
            }
            None => {
                let problem = format!(
                    "the row is longer than {MAX_LINE} bytes or {MAX_COLUMNS} columns; is a quote missing that ends a value?"
                );
                return Err(TraceError::at(row.line, problem));
            }
        }
    }
}

/// Returns `field` without surrounding spaces. Nothing is replaced, since a field is a part of decoded text.
fn text(field: &[u8]) -> Cow<'_, str> {
    match String::from_utf8_lossy(field) {
        Cow::Borrowed(text) => Cow::Borrowed(text.trim()),
        owned => owned,
    }
}

#[cfg(test)]
mod tests;
