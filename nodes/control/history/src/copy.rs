//! Copies the changes that are missing from another controller's history.
//!
//! Every row has the log entry that last changed it, and removed rows leave a record. The sender sends rows and records
//! in the order of these entries, in chunks that each come from one read transaction. Changes during the copy come
//! later in that order, so none is missed, and the copy ends with the chunk that reaches the sender's position. Until
//! then the receiver's history is inconsistent and marked as behind.

mod cell;
mod chunk;
mod tables;
mod write;

use rusqlite::{Connection, TransactionBehavior};

use super::gap::{self, HistoryProgress};
use super::{HistoryError, RunHistory};
pub use chunk::{CopyChunk, CopyError};
use tidegate_wire::history::{CopyCursor, LogPosition, RowPosition};

/// The position at which a chunk starts.
struct CopyStart {
    at: RowPosition,
    base: u64,
    /// Whether the receiver must delete its history first.
    anew: bool,
}

impl RunHistory {
    /// Returns the next chunk of a copy for the controller that sent `cursor`. The caller guarantees that this history
    /// has all events up to the log entry `complete`.
    ///
    /// # Errors
    /// [`HistoryError::Behind`] if this history lacks events itself, or ends before a history that the other controller
    /// has already copied from; or when the database cannot be read.
    pub fn export(&self, cursor: &CopyCursor, complete: u64) -> Result<CopyChunk, HistoryError> {
        self.mark_applied(complete)?;
        self.export_up_to(cursor, chunk::CHUNK_BYTES)
    }

    /// Returns the next chunk like [`export`](Self::export), with at most `full` bytes of changes.
    pub(crate) fn export_up_to(&self, cursor: &CopyCursor, full: usize) -> Result<CopyChunk, HistoryError> {
        self.inner.readers.read(|db| {
            let transaction = db.unchecked_transaction()?;
            let progress = HistoryProgress::read(&transaction)?;
            let applied = progress.applied;
            if progress.needs.is_some() || progress.copy.is_some() || applied < cursor.seen {
                let needs = progress.needs.unwrap_or(cursor.seen.index);
                return Ok(Err(HistoryError::Behind { applied: applied.index, needs }));
            }
            Ok(Ok(read_chunk(&transaction, cursor, &start(cursor, &progress), applied, full)?))
        })?
    }

    /// Returns the position from which a copy into this history must start or resume.
    pub fn copy_cursor(&self) -> CopyCursor {
        let writer = self.writer();
        writer.copy.unwrap_or_else(|| CopyCursor::after(writer.applied))
    }

    /// Imports the next chunk of a copy in one transaction. History is [behind](Self::is_behind) until the last chunk,
    /// and stays so if that chunk does not reach the end of the gap. Importing the latest chunk again changes nothing.
    /// Blobs are not included; see [`find_missing_blobs`](Self::find_missing_blobs).
    ///
    /// # Errors
    /// [`HistoryError::Copy`] for a damaged chunk or one from another position, or a write error. Then request the
    /// chunk at [`copy_cursor`](Self::copy_cursor) again.
    pub fn import(&self, chunk: &CopyChunk) -> Result<(), HistoryError> {
        let changes = write::decode_changes(&chunk.changes)?;
        let mut writer = self.writer();
        let expected = writer.copy.unwrap_or_else(|| CopyCursor::after(writer.applied));
        if chunk.from != expected {
            return if chunk.next == expected { Ok(()) } else { Err(CopyError::OutOfPlace.into()) };
        }
        let needs = match chunk.reached {
            Some(place) => writer.needs.filter(|needs| place < LogPosition::whole(*needs)),
            None => writer.needs,
        };
        let copy = if chunk.is_last() { None } else { Some(chunk.next) };
        let applied = chunk.reached.unwrap_or(writer.applied);
        let packed = copy.as_ref().map(rmp_serde::to_vec).transpose();
        let packed = packed.map_err(|error| CopyError::Unreadable(error.to_string()))?;
        let write = || -> rusqlite::Result<()> {
            let transaction = writer.db.transaction_with_behavior(TransactionBehavior::Immediate)?;
            if chunk.anew {
                write::clear(&transaction)?;
                transaction.execute("UPDATE applied SET floor = ?1", [chunk.next.base])?;
            }
            write::write_changes(&transaction, &changes)?;
            gap::write_place(&transaction, applied)?;
            transaction.execute("UPDATE applied SET needs = ?1, copy = ?2", (needs, packed))?;
            transaction.commit()
        };
        write().map_err(|error| self.inner.readers.wrap_error(error))?;
        writer.applied = applied;
        writer.needs = needs;
        writer.copy = copy;
        self.publish_behind(&writer);
        Ok(())
    }
}

fn start(cursor: &CopyCursor, progress: &HistoryProgress) -> CopyStart {
    let applied = progress.applied;
    if progress.floor > cursor.base {
        // Start one entry earlier, because the last log entry may be only partly applied here and remove more rows
        // later.
        let base = applied.index.saturating_sub(1).max(progress.floor);
        return CopyStart { at: RowPosition::before(0), base, anew: true };
    }
    // The last chunk may have ended in a log entry that was only partly applied then, so resend the changes of that
    // entry.
    let reached = u64::try_from(cursor.at.changed).unwrap_or(0);
    let was_incomplete = reached == cursor.seen.index && applied != cursor.seen;
    let at = if was_incomplete { RowPosition::before(reached) } else { cursor.at };
    CopyStart { at, base: cursor.base, anew: false }
}

fn read_chunk(
    db: &Connection,
    cursor: &CopyCursor,
    start: &CopyStart,
    applied: LogPosition,
    full: usize,
) -> rusqlite::Result<CopyChunk> {
    let mut changes = Vec::new();
    let mut last = start.at;
    let mut failed = None;
    let whole = tables::read_changes(db, start.at, start.base, |at, change| {
        let before = changes.len();
        if let Err(error) = rmp_serde::encode::write(&mut changes, &change) {
            failed = Some(error);
            return false;
        }
        // A row that is larger than `full` gets a chunk of its own.
        if changes.len() > full && before > 0 {
            changes.truncate(before);
            return false;
        }
        last = at;
        true
    })?;
    if let Some(error) = failed {
        return Err(rusqlite::Error::ToSqlConversionFailure(Box::new(error)));
    }
    let reached = whole.then_some(applied);
    let next = match reached {
        Some(place) => CopyCursor::after(place),
        None => CopyCursor { base: start.base, at: last, seen: applied },
    };
    Ok(CopyChunk { from: *cursor, anew: start.anew, changes, reached, next })
}

/// Returns the SQL queries for the changed rows of each table.
#[cfg(test)]
pub(crate) fn queries() -> impl Iterator<Item = String> {
    tables::TABLES.iter().map(tables::CopiedTable::select)
}
