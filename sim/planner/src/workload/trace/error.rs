//! The errors for a trace, or one of its rows, that cannot be read.

use std::fmt;
use std::io;

use super::super::RowRule;
use super::text::InvalidBytes;

/// The maximum number of characters of a value or row that a message quotes.
const QUOTED: usize = 160;

/// The error returned when a trace cannot be read. Its message also suggests what to write instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceError {
    /// The line number, counted from 1, or `None` if the error concerns no particular line.
    pub line: Option<u64>,
    pub column: Option<String>,
    pub problem: String,
    /// The text of the line, if it helps.
    pub row: Option<String>,
}

impl std::error::Error for TraceError {}

impl fmt::Display for TraceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.line, &self.column) {
            (Some(line), Some(column)) => write!(f, "line {line}, column `{column}`: ")?,
            (Some(line), None) => write!(f, "line {line}: ")?,
            (None, _) => {}
        }
        f.write_str(&self.problem)?;
        match (&self.row, self.line) {
            (Some(row), Some(line)) => write!(f, "\n  {line} | {row}"),
            _ => Ok(()),
        }
    }
}

impl TraceError {
    pub(crate) fn new(problem: impl Into<String>) -> TraceError {
        TraceError { line: None, column: None, problem: problem.into(), row: None }
    }

    pub(crate) fn at(line: u64, problem: impl Into<String>) -> TraceError {
        TraceError { line: Some(line), ..TraceError::new(problem) }
    }

    /// Creates the error for a read failure after `lines` lines.
    pub(crate) fn broken(lines: u64, error: &io::Error) -> TraceError {
        if let Some(invalid) = error.get_ref().and_then(|cause| cause.downcast_ref::<InvalidBytes>()) {
            return TraceError::at(lines + 1, invalid.to_string());
        }
        let after = match lines {
            0 => "cannot read the trace".to_owned(),
            _ => format!("cannot read beyond line {lines}"),
        };
        TraceError::new(format!("{after}: {error}; is the file complete?"))
    }

    pub(crate) fn with_row(self, row: &[u8]) -> TraceError {
        TraceError { row: Some(excerpt(&String::from_utf8_lossy(row))), ..self }
    }
}

/// The reason why a row yields no job.
#[derive(Debug)]
pub(crate) enum RowRefusal {
    /// The row is left out and counted.
    Row(RowRule),
    /// A value cannot be parsed. The row is left out, and the error is shown if no other row can be read either.
    Value(RowRule, TraceError),
    /// Each row could be misread in the same way, so the whole trace is refused.
    Trace(TraceError),
}

impl From<RowRule> for RowRefusal {
    fn from(reason: RowRule) -> RowRefusal {
        RowRefusal::Row(reason)
    }
}

/// Shortens `text` for quoting in a message, to a single line of at most `QUOTED` characters plus an ellipsis.
pub(crate) fn excerpt(text: &str) -> String {
    let mut quoted: String =
        text.trim_end().chars().take(QUOTED).map(|c| if c.is_control() { ' ' } else { c }).collect();
    if text.trim_end().chars().nth(QUOTED).is_some() {
        quoted.push('…');
    }
    quoted
}
