//! Replays the record of a real controller, and checks that the same core behaves in the same way and reaches the same
//! state.

use std::io::{self, Read};
use thiserror::Error;
use tidegate_scheduler::record::{self, Diverged, Recorded, Replay, Replayed};

/// The maximum size of one line of a record, in bytes. It allows for the largest state and everything else that a start
/// needs.
const LARGEST: u32 = 2 << 30;

/// Why a record cannot be replayed to its end.
#[derive(Debug, Error)]
pub enum RecordError {
    #[error("the record cannot be read: {0}")]
    Read(#[from] io::Error),
    /// The record is damaged, or was written by another release.
    #[error("line {line} of the record is not of this release: {reason}")]
    Format { line: u64, reason: String },
    /// The core behaved differently.
    #[error("the replay differs from the record: {0}")]
    Diverged(#[from] Diverged),
}

/// The result of a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parity {
    /// How far the replay got.
    pub replayed: Replayed,
    /// Whether the last line is cut short, as when a controller is killed while it writes.
    pub cut_short: bool,
}

/// Replays a record to its end.
///
/// # Errors
/// If the record cannot be read or is not valid, or if the core behaves differently.
pub fn replay_record(mut from: impl Read) -> Result<Parity, RecordError> {
    let mut replay = Replay::default();
    let mut line = 0;
    loop {
        line += 1;
        let mut header = [0; 8];
        match fill(&mut from, &mut header)? {
            0 if line > 1 => return Ok(Parity { replayed: replay.so_far(), cut_short: false }),
            8 => {}
            _ => return Ok(Parity { replayed: replay.so_far(), cut_short: true }),
        }
        let length = record::length(header).filter(|length| *length <= LARGEST);
        let length =
            length.ok_or_else(|| RecordError::Format { line, reason: "its length is damaged".into() })?;
        let mut bytes = Vec::new();
        (&mut from).take(u64::from(length)).read_to_end(&mut bytes)?;
        if bytes.len() < length as usize {
            return Ok(Parity { replayed: replay.so_far(), cut_short: true });
        }
        let recorded = Recorded::decode(&bytes)
            .map_err(|error| RecordError::Format { line, reason: error.to_string() })?;
        replay.step(recorded)?;
    }
}

/// Reads from `from` until `into` is full or the data ends. Returns the number of bytes read.
fn fill(from: &mut impl Read, into: &mut [u8]) -> io::Result<usize> {
    let mut have = 0;
    while have < into.len() {
        match from.read(&mut into[have..]) {
            Ok(0) => break,
            Ok(count) => have += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(have)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A record of one line: the position of a core that has had no input.
    fn line() -> Vec<u8> {
        let bytes = Recorded::Did(record::Did::default()).encode();
        [&record::header(bytes.len() as u32)[..], &bytes].concat()
    }

    #[test]
    fn a_corrupt_record_length_is_an_error_and_not_end_of_file() {
        let line = line();
        for bit in 0..64 {
            let mut damaged = line.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let refused = replay_record(&damaged[..]);
            assert!(matches!(refused, Err(RecordError::Format { line: 1, .. })), "bit {bit}: {refused:?}");
        }
        for end in 1..line.len() {
            assert!(replay_record(&line[..end]).is_ok_and(|parity| parity.cut_short), "{end} bytes");
        }
    }
}
