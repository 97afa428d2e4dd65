//! Tracks whether events of a range of the log are missing in this history.

use std::sync::PoisonError;
use std::sync::atomic::Ordering::{Acquire, Release};

use rusqlite::Connection;
use rusqlite::types::{FromSqlError, FromSqlResult};

use super::{HistoryError, HistoryWriter, RunHistory};
use tidegate_store::StoreError;
use tidegate_wire::history::{CopyCursor, LogPosition};

impl RunHistory {
    /// Records that the state has reached the log entry `needs` through a snapshot instead of events. If events up to there are
    /// missing, history is behind from now on, even after a restart: [`apply`](Self::apply) fails, and the events must be
    /// [imported](Self::import). A later call can raise `needs`, so a caller that cannot buffer more events may drop them
    /// and pass their last entry here. Returns whether history is behind.
    ///
    /// # Errors
    /// When the database cannot be written.
    pub fn set_gap(&self, needs: u64) -> Result<bool, HistoryError> {
        let mut writer = self.writer();
        if needs > 0 && writer.applied < LogPosition::whole(needs) && writer.needs < Some(needs) {
            self.change(&writer, |db| {
                db.execute("UPDATE applied SET needs = ?1", [needs])?;
                Ok(())
            })?;
            writer.needs = Some(needs);
        }
        self.publish_behind(&writer);
        Ok(writer.is_behind())
    }

    /// Returns `true` if events are missing or a copy from another controller is unfinished. If so, query results are
    /// outdated or incomplete. Does not wait for the writer.
    pub fn is_behind(&self) -> bool {
        self.inner.behind.load(Acquire)
    }

    /// Returns the log entry up to which events are missing, if any are.
    pub fn gap(&self) -> Option<u64> {
        self.writer().needs
    }

    /// Records that all events up to the log entry `index` have been applied. Entries without events leave no rows. Call this
    /// before a snapshot at `index` is saved or the log is truncated there. All events up to `index` must have been
    /// given to [`apply`](Self::apply) before; later ones would be ignored.
    ///
    /// # Errors
    /// [`HistoryError::Behind`], or when the database cannot be written.
    pub fn mark_applied(&self, index: u64) -> Result<(), HistoryError> {
        let mut writer = self.writer();
        writer.check_gap()?;
        self.reach(&mut writer, LogPosition::whole(index))
    }

    /// Gives up the missing events up to the log entry `index`, so that history is no longer behind. Use this for
    /// events that no controller has any more.
    ///
    /// # Errors
    /// When the database cannot be written.
    pub fn accept_loss(&self, index: u64) -> Result<(), HistoryError> {
        let mut writer = self.writer();
        self.change(&writer, |db| {
            db.execute("UPDATE applied SET needs = NULL, copy = NULL", [])?;
            Ok(())
        })?;
        writer.needs = None;
        writer.copy = None;
        self.publish_behind(&writer);
        self.reach(&mut writer, LogPosition::whole(index))
    }

    pub(crate) fn writer(&self) -> std::sync::MutexGuard<'_, HistoryWriter> {
        self.inner.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Updates the value that [`is_behind`](Self::is_behind) returns.
    pub(crate) fn publish_behind(&self, writer: &HistoryWriter) {
        self.inner.behind.store(writer.is_behind(), Release);
    }

    fn reach(&self, writer: &mut HistoryWriter, place: LogPosition) -> Result<(), HistoryError> {
        if place > writer.applied {
            self.change(writer, |db| write_place(db, place))?;
            writer.applied = place;
        }
        Ok(())
    }

    fn change<T>(
        &self,
        writer: &HistoryWriter,
        change: impl FnOnce(&Connection) -> rusqlite::Result<T>,
    ) -> Result<T, StoreError> {
        change(&writer.db).map_err(|error| self.inner.readers.wrap_error(error))
    }
}

impl HistoryWriter {
    pub(crate) fn is_behind(&self) -> bool {
        self.needs.is_some() || self.copy.is_some()
    }

    pub(crate) fn check_gap(&self) -> Result<(), HistoryError> {
        if self.is_behind() {
            let applied = self.applied.index;
            return Err(HistoryError::Behind { applied, needs: self.needs.unwrap_or(applied) });
        }
        Ok(())
    }
}

pub(crate) fn write_place(db: &Connection, place: LogPosition) -> rusqlite::Result<()> {
    db.prepare_cached("UPDATE applied SET log_index = ?1, events = ?2")?
        .execute((place.index, place.events))?;
    Ok(())
}

/// The position of the database in the log and in a copy.
pub(crate) struct HistoryProgress {
    pub(crate) applied: LogPosition,
    /// The log entry up to which records of removed rows have been pruned.
    pub(crate) floor: u64,
    pub(crate) needs: Option<u64>,
    pub(crate) copy: Option<CopyCursor>,
}

impl HistoryProgress {
    pub(crate) fn read(db: &Connection) -> rusqlite::Result<Self> {
        db.prepare_cached("SELECT log_index, events, floor, needs, copy FROM applied")?.query_row([], |row| {
            let copy = row.get_ref(4)?.as_blob_or_null()?.map(read_cursor).transpose()?;
            let applied = LogPosition { index: row.get(0)?, events: row.get(1)? };
            Ok(Self { applied, floor: row.get(2)?, needs: row.get(3)?, copy })
        })
    }
}

fn read_cursor(column: &[u8]) -> FromSqlResult<CopyCursor> {
    rmp_serde::from_slice(column).map_err(|error| FromSqlError::Other(Box::new(error)))
}
