//! Streams the records of a JSON text, tracking the line number and limiting the length of strings.

use std::cell::Cell;
use std::fmt;
use std::io::{self, BufRead, Read};

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use super::TraceError;
use super::lines::MAX_LINE;

/// The maximum size in bytes of one JSON record, which is held in memory as a whole.
const MAX_RECORD: u64 = 8 << 20;

/// A reader that passes JSON to the parser and counts its lines.
pub(crate) struct JsonText<'a, R> {
    from: R,
    /// The current line, from 1.
    line: &'a Cell<u64>,
    /// The length in bytes of the JSON string that is being read, or `None` outside a string.
    string_length: Option<usize>,
    escaped: bool,
}

impl<'a, R: BufRead> JsonText<'a, R> {
    pub(crate) fn new(from: R, line: &'a Cell<u64>) -> JsonText<'a, R> {
        line.set(1);
        JsonText { from, line, string_length: None, escaped: false }
    }

    /// Counts lines, and fails once a JSON string is longer than `MAX_LINE` bytes.
    fn watch(&mut self, byte: u8) -> io::Result<()> {
        if byte == b'\n' {
            self.line.set(self.line.get() + 1);
        }
        let escaped = std::mem::take(&mut self.escaped);
        self.string_length = match (self.string_length, byte) {
            (None, b'"') => Some(0),
            (Some(_), b'"') if !escaped => None,
            (Some(length), _) => {
                self.escaped = byte == b'\\' && !escaped;
                Some(length + 1)
            }
            (None, _) => None,
        };
        match self.string_length {
            Some(length) if length > MAX_LINE => {
                Err(io::Error::other(format!("a text is longer than {MAX_LINE} bytes")))
            }
            _ => Ok(()),
        }
    }
}

impl<R: BufRead> Read for JsonText<'_, R> {
    /// Reads one byte, because the parser requests single bytes.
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

/// Converts a JSON error into a `TraceError` that gives the line and column.
pub(crate) fn error(error: &serde_json::Error) -> TraceError {
    let place = format!(" at line {} column {}", error.line(), error.column());
    let text = error.to_string();
    let problem = text.strip_suffix(&place).unwrap_or(&text);
    let advice = if error.is_eof() { "; is the file complete?" } else { "" };
    let line = Some(error.line() as u64).filter(|line| *line > 0);
    let problem = format!("the JSON cannot be read at character {}: {problem}{advice}", error.column());
    TraceError { line, ..TraceError::new(problem) }
}

type TakeRecord<'a> = dyn FnMut(u64, Map<String, Value>) -> Result<(), TraceError> + 'a;

/// Calls `take` with each record in `text` and its line number. Several lists, pages of lists or records may follow one
/// another.
pub(crate) fn read_records(text: impl BufRead, take: &mut TakeRecord<'_>) -> Result<(), TraceError> {
    let line = Cell::new(1);
    let remaining = Cell::new(MAX_RECORD);
    let limited = RecordLimit { from: JsonText::new(text, &line), remaining: &remaining };
    let mut parser = serde_json::Deserializer::from_reader(limited);
    let mut found = FoundRecords { take, line: &line, remaining: &remaining, stopped: None };
    loop {
        let parsed = JsonRecords { found: &mut found, id: None, are_keyed: false }.deserialize(&mut parser);
        parsed.map_err(|wrong| found.stopped.take().unwrap_or_else(|| error(&wrong)))?;
        match parser.end() {
            Ok(()) => return Ok(()),
            Err(wrong) if wrong.is_io() => return Err(error(&wrong)),
            Err(_) => {}
        }
    }
}

struct RecordLimit<'a, R> {
    from: R,
    /// The number of bytes that the current record may still use.
    remaining: &'a Cell<u64>,
}

impl<R: Read> Read for RecordLimit<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.from.read(buffer)?;
        let remaining = self.remaining.get().checked_sub(read as u64);
        self.remaining.set(
            remaining.ok_or_else(|| io::Error::other(format!("a job is longer than {MAX_RECORD} bytes")))?,
        );
        Ok(read)
    }
}

struct FoundRecords<'a, 'b> {
    take: &'a mut TakeRecord<'b>,
    line: &'a Cell<u64>,
    remaining: &'a Cell<u64>,
    /// The error that `take` returned for a record, if any.
    stopped: Option<TraceError>,
}

/// A visitor that finds records in a list, in a page of a list, or on their own.
struct JsonRecords<'f, 'a, 'b> {
    found: &'f mut FoundRecords<'a, 'b>,
    /// The key under which the record is stored, if it is in a map.
    id: Option<String>,
    /// Whether the records are the values of a map from IDs to jobs, which PBS uses in place of a list.
    are_keyed: bool,
}

impl<'de> DeserializeSeed<'de> for JsonRecords<'_, '_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        self.found.remaining.set(MAX_RECORD);
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for JsonRecords<'_, '_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a job, or a list of jobs")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items
            .next_element_seed(JsonRecords { found: &mut *self.found, id: None, are_keyed: false })?
            .is_some()
        {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let JsonRecords { found, id, are_keyed } = self;
        let line = found.line.get();
        let mut record: Map<String, Value> = id.map(|id| ("id".to_owned(), id.into())).into_iter().collect();
        let mut is_page = are_keyed;
        while let Some(key) = map.next_key::<String>()? {
            // An Azure ML pipeline also has a `jobs` key, which is not a list of records.
            let is_list = matches!(&*key, "items" | "jobs" | "Jobs" | "RECORDS")
                && !record.contains_key("creation_context");
            if are_keyed || is_list {
                is_page = true;
                map.next_value_seed(JsonRecords {
                    found: &mut *found,
                    are_keyed: key == "Jobs",
                    id: are_keyed.then_some(key),
                })?;
                record.clear();
            } else if key == "steps" {
                // Slurm nests a job's steps, possibly thousands, in its record. Skip them without counting them towards
                // the size limit.
                let remaining = found.remaining.replace(u64::MAX);
                map.next_value::<IgnoredAny>()?;
                found.remaining.set(remaining);
            } else {
                record.insert(key, map.next_value()?);
            }
        }
        if is_page {
            return Ok(());
        }
        (found.take)(line, record).map_err(|refusal| {
            found.stopped = Some(refusal);
            Error::custom("a job is refused")
        })
    }
}
