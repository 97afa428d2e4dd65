//! How the rows of a table are written, found from its line of column names.

use std::ops::Range;

use csv_core::ReaderBuilder;

use super::row::MAX_COLUMNS;
use super::{Header, Row, TraceError};

const SEPARATORS: [u8; 4] = [b'|', b'\t', b';', b','];

/// How the fields of a row are told apart.
pub(super) enum Layout {
    Separated(Box<csv_core::Reader>),
    Aligned(Vec<Range<usize>>),
}

/// How the rows below line `at` are written, if its column names are `known`.
pub(super) fn layout(
    lines: &[Vec<u8>],
    at: usize,
    known: &dyn Fn(&Header) -> bool,
    row: &mut Row,
) -> Option<(Layout, u8, Header)> {
    let number = at as u64 + 1;
    let columns = lines.get(at + 1).map(|below| dashes(below)).unwrap_or_default();
    if !columns.is_empty() && columns.len() <= MAX_COLUMNS {
        row.clear(number);
        row.cut(&lines[at], &columns);
        let header = Header::new(number, row);
        return known(&header).then_some((Layout::Aligned(columns), b' ', header));
    }
    SEPARATORS.into_iter().filter(|separator| lines[at].contains(separator)).find_map(|separator| {
        // `sacct` writes names as they are, with any quotes in them.
        let quoting = separator != b'|' || lines[at].starts_with(b"\"");
        let mut csv = ReaderBuilder::new().delimiter(separator).quoting(quoting).build();
        row.clear(number);
        row.feed(&mut csv, &lines[at])?;
        row.feed(&mut csv, b"\n")?.then_some(())?;
        let header = Header::new(number, row);
        csv.reset();
        known(&header).then_some((Layout::Separated(Box::new(csv)), separator, header))
    })
}

/// The columns under which a line has dashes; none if it has anything else.
fn dashes(line: &[u8]) -> Vec<Range<usize>> {
    let line = line.trim_ascii_end();
    if !line.starts_with(b"--") || line.iter().any(|byte| !matches!(byte, b'-' | b' ')) {
        return Vec::new();
    }
    let begins = (0..line.len()).filter(|at| line[*at] == b'-' && (*at == 0 || line[at - 1] == b' '));
    let length = |begin: usize| line[begin..].iter().take_while(|byte| **byte == b'-').count();
    begins.map(|begin| begin..begin + length(begin)).collect()
}

pub(super) fn no_names(lines: &[Vec<u8>]) -> TraceError {
    let Some(at) = lines.iter().position(|line| !line.trim_ascii().is_empty()) else {
        return TraceError::new("the trace is empty");
    };
    let problem = "no format of traces is recognised. A table needs a line of column names, with one for the submission \
                   (such as `submit_time`), one for the run time (`duration`), and one for the size (`gpus`, `cpus` or \
                   `procs`)";
    TraceError::at(at as u64 + 1, problem).with_row(&lines[at])
}
