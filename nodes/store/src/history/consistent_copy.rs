//! Copies history as it was at one moment, while it is written further.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rusqlite::backup::{Backup, StepResult};
use rusqlite::{Connection, ffi};
use tidegate_os::atomic_file::{DraftFile, PRIVATE};

use super::{HistoryError, RunHistory};
use crate::{BlobStore, StoreError};

/// History at one moment: an open read transaction. The write-ahead log grows until it is dropped.
pub struct PinnedHistory {
    db: Connection,
    blobs: BlobStore,
    bytes: u64,
    /// The newest log entry that has an event in it.
    pub index: u64,
}

impl RunHistory {
    /// History with the events that are written now, and no later ones.
    ///
    /// # Errors
    /// [`HistoryError::Behind`], or when the database cannot be read.
    pub fn pin(&self) -> Result<PinnedHistory, HistoryError> {
        self.writer().check_gap()?;
        let pin = || {
            let db = self.inner.readers.open()?;
            db.execute_batch("BEGIN")?;
            let index = db.query_row("SELECT log_index FROM applied", [], |row| row.get(0))?;
            let number = |name| db.pragma_query_value(None, name, |row| row.get::<_, u64>(0));
            let bytes = number("page_count")? * number("page_size")?;
            Ok(PinnedHistory { db, blobs: self.inner.blobs.clone(), bytes, index })
        };
        Ok(pin().map_err(|error| StoreError::database(self.inner.readers.path(), error))?)
    }
}

impl PinnedHistory {
    /// Writes the database to a new file. Pages keep their places, so two copies differ only where history has changed.
    ///
    /// # Errors
    /// When the file exists, or cannot be written.
    pub fn copy_to(self, path: &Path) -> Result<(), StoreError> {
        let created = OpenOptions::new().write(true).create_new(true).mode(PRIVATE).open(path);
        drop(created.map_err(|error| StoreError::io("create", path, error))?);
        let copy = || {
            let mut copy = Connection::open(path)?;
            copy.pragma_update(None, "journal_mode", "OFF")?;
            let step = Backup::new(&self.db, &mut copy)?.step(-1)?;
            match step {
                StepResult::Done => Ok(()),
                _ => Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_BUSY), None)),
            }
        };
        copy().map_err(|error| StoreError::database(path, error))
    }

    /// The same, to a file that is removed when it is closed.
    ///
    /// # Errors
    /// [`StoreError::DiskFull`], or another write error.
    pub fn copy(self) -> Result<File, StoreError> {
        self.blobs.check_disk_space_for(self.bytes)?;
        // The blob store removes what a crash leaves there.
        let name = self.blobs.folder().join("incoming/history");
        let draft = DraftFile::beside(&name);
        self.copy_to(draft.path())?;
        File::open(draft.path()).map_err(|error| StoreError::io("open", draft.path(), error))
    }
}
