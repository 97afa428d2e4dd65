//! Prints one output stream of a run. A pipe gets the bytes unchanged. A terminal gets existing output without the text
//! that carriage returns have overwritten.

use super::rank_filter::RankFilter;
use super::{LogTarget, tail_start};
use crate::error::CliError;
use crate::output::{self, ConsoleWriter};
use std::io::{self, IsTerminal};
use tidegate_client::{Client, LogAttempts, RunLogReader, RunOutputStream};

/// The number of bytes that are buffered before everything ahead of the requested last lines is dropped.
const TAIL_BUFFER: usize = 16 << 20;
/// The maximum number of bytes that are buffered of a labelled line. A longer line is printed in parts.
const LINE_BUFFER: usize = 64 << 10;

pub(super) struct LogPrinter<'a> {
    log: RunLogReader<'a>,
    lines: PrintedLines<'a>,
    /// Whether existing output is formatted for a terminal. A run that was just submitted has no existing output.
    is_at_terminal: bool,
    has_printed_present: bool,
}

/// Selects, labels and writes the lines of a stream.
struct PrintedLines<'a> {
    target: LogTarget<'a>,
    only: Option<RankFilter>,
    is_within_line: bool,
    /// The start of a labelled line. It is buffered until the line ends, because other logs may be printed meanwhile.
    partial_line: Vec<u8>,
    writer: ConsoleWriter,
}

/// The last part of a log, and the offset of that part's first byte.
struct LogEnd {
    offset: u64,
    bytes: Vec<u8>,
}

impl<'a> LogPrinter<'a> {
    pub(super) fn new(client: &'a Client, target: LogTarget<'a>, stream: RunOutputStream) -> LogPrinter<'a> {
        let is_terminal = match stream {
            RunOutputStream::Stdout => io::stdout().is_terminal(),
            RunOutputStream::Stderr => io::stderr().is_terminal(),
        };
        LogPrinter {
            log: RunLogReader::new(client, (target.name, target.element), target.attempts, stream),
            lines: PrintedLines {
                target,
                only: None,
                is_within_line: false,
                partial_line: Vec::new(),
                writer: match stream {
                    RunOutputStream::Stdout => ConsoleWriter::new(io::stdout()),
                    RunOutputStream::Stderr => ConsoleWriter::new(io::stderr()),
                },
            },
            is_at_terminal: is_terminal && target.attempts != LogAttempts::All,
            has_printed_present: false,
        }
    }

    /// Prints the existing output that has not been printed yet, and with `follow` also later output.
    pub(super) fn print(mut self, follow: bool) -> Result<(), CliError> {
        let LogTarget { tail, rank, label, .. } = self.lines.target;
        // Read the whole log for a rank, because the server cannot filter the tail by rank. Following needs the whole
        // log too, to know the offset to continue from.
        let is_read_whole = follow || rank.is_some();
        if !self.has_printed_present && (self.is_at_terminal || (tail.is_some() && is_read_whole)) {
            let present = self.read_present(follow, tail.filter(|_| !is_read_whole))?;
            self.print_present(&present.bytes)?;
        }
        let lines = &mut self.lines;
        let print = |offset, chunk| {
            let chunk = lines.select(offset, chunk);
            lines.write(&chunk)
        };
        if follow {
            self.log.follow(print)?;
        } else if !self.has_printed_present {
            self.log.read_present(tail, print)?;
        }
        if label.is_some() && (lines.is_within_line || !lines.partial_line.is_empty()) {
            lines.write(b"\n")
        } else {
            Ok(())
        }
    }

    /// Reads the existing output, and keeps the wanted lines. If `requested` is set, the server sends only that many
    /// last lines.
    fn read_present(&mut self, follow: bool, requested: Option<usize>) -> Result<LogEnd, CliError> {
        let mut end = LogEnd { offset: 0, bytes: Vec::new() };
        let mut max = TAIL_BUFFER;
        let tail = self.lines.target.tail;
        let cut = |end: &mut LogEnd| {
            let start = tail.map_or(0, |lines| tail_start(&end.bytes, lines));
            end.bytes.drain(..start);
            end.offset += start as u64;
        };
        if follow {
            self.log.pin_attempt()?;
        }
        self.log.read_present::<CliError>(requested, |offset, chunk| {
            end.bytes.extend(self.lines.select(offset, chunk));
            // Trim the buffer only occasionally, so that a long log takes little memory and time.
            if end.bytes.len() > max {
                cut(&mut end);
                max = TAIL_BUFFER.max(2 * end.bytes.len());
            }
            Ok(())
        })?;
        cut(&mut end);
        Ok(end)
    }

    fn print_present(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        self.has_printed_present = true;
        if self.is_at_terminal { self.lines.write(&as_shown(bytes)) } else { self.lines.write(bytes) }
    }
}

impl PrintedLines<'_> {
    fn select(&mut self, offset: u64, chunk: Vec<u8>) -> Vec<u8> {
        if offset == 0 {
            self.only = self.target.rank.map(RankFilter::new);
        }
        match &mut self.only {
            Some(only) => only.pass(&chunk),
            None => chunk,
        }
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        let mut labelled = Vec::new();
        if let Some(label) = self.target.label {
            self.partial_line.extend(bytes);
            let ended = self
                .partial_line
                .iter()
                .rposition(|byte| matches!(byte, b'\n' | b'\r'))
                .map_or(0, |at| at + 1);
            let ended =
                if self.partial_line.len() - ended > LINE_BUFFER { self.partial_line.len() } else { ended };
            for line in self.partial_line[..ended].split_inclusive(|byte| *byte == b'\n') {
                if !std::mem::replace(&mut self.is_within_line, !line.ends_with(b"\n")) {
                    labelled.extend(format!("{label}: ").bytes());
                }
                labelled.extend(line);
            }
            self.partial_line.drain(..ended);
        }
        let bytes = if self.target.label.is_some() { &labelled } else { bytes };
        output::write_bytes(bytes, &mut self.writer)
    }
}

/// Prints the existing output of stdout and stderr in the order in which the run printed it. Does nothing unless both
/// go to a terminal and the order is known.
pub(super) fn print_in_order(mut both: [&mut LogPrinter<'_>; 2], follow: bool) -> Result<(), CliError> {
    // The recorded order counts the bytes of all ranks, so it cannot be used when filtering by rank.
    if !both.iter().all(|one| one.is_at_terminal && one.lines.target.rank.is_none()) {
        return Ok(());
    }
    // Ignore errors: a log can be printed without its order, and any other failure recurs when it is read.
    let order = both[0].log.order().unwrap_or_default();
    if order.is_empty() && !follow {
        return Ok(());
    }
    let ends = [both[0].read_present(follow, None)?, both[1].read_present(follow, None)?];
    let mut printed = [0, 0];
    for lengths in order.into_iter().chain([[u64::MAX; 2]]) {
        for (at, (printer, end)) in both.iter_mut().zip(&ends).enumerate() {
            let until =
                lengths[at].saturating_sub(end.offset).clamp(printed[at] as u64, end.bytes.len() as u64);
            printer.print_present(&end.bytes[printed[at]..until as usize])?;
            printed[at] = until as usize;
        }
    }
    Ok(())
}

/// Returns `bytes` without the text that carriage returns have overwritten, such as the earlier states of a progress
/// bar.
fn as_shown(bytes: &[u8]) -> Vec<u8> {
    let is_return = |byte: &u8| matches!(byte, b'\r' | b'\n');
    let mut shown = Vec::new();
    for (at, line) in bytes.split_inclusive(|byte| *byte == b'\n').enumerate() {
        let text = &line[..line.iter().rposition(|byte| !is_return(byte)).unwrap_or(0)];
        // The first line may continue earlier output, so keep its carriage return, which overwrites that output.
        let start = text.iter().rposition(is_return).map_or(0, |last| last + usize::from(at > 0));
        shown.extend(&line[start..]);
    }
    shown
}
