//! Copies history as it was at one moment, while writes to it continue.

use std::collections::HashSet;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rusqlite::backup::{Backup, StepResult};
use rusqlite::{Connection, OpenFlags, ffi};
use tidegate_os::atomic_file::{DraftFile, PRIVATE};
use tidegate_wire::history::LogPosition;

use super::{BlobRoot, HistoryError, HistoryWriter, RunHistory};
use tidegate_store::sqlite::{self, ReaderPool, checksums};
use tidegate_store::{Digest, StoreError, shows_damage};

/// A snapshot of history, held as an open read transaction. The write-ahead log grows until it is dropped.
pub struct PinnedHistory {
    db: Connection,
    history: RunHistory,
    bytes: u64,
    has_checksums: bool,
    /// The index of the newest log entry that has an event in the snapshot.
    pub index: u64,
}

/// A snapshot of history that can be searched for references.
pub struct PinnedView(RunHistory);

impl PinnedView {
    /// Returns the blobs that the snapshot and its roots refer to, or `None` if a part of that cannot be read.
    ///
    /// # Errors
    /// When the database or the blob store cannot be read.
    pub fn list_referenced(&self) -> Result<Option<HashSet<Digest>>, HistoryError> {
        self.0.find_all_referenced()
    }
}

impl RunHistory {
    /// Takes a snapshot of history, with the events that have been written so far and no later ones.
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
            let has_checksums = checksums::has_checksums(&db)?;
            Ok(PinnedHistory { db, history: self.clone(), bytes, has_checksums, index })
        };
        Ok(pin().map_err(|error| self.inner.readers.wrap_error(error))?)
    }
}

impl PinnedHistory {
    /// Returns a view of the snapshot. `roots` are the references from outside of history at the same moment.
    ///
    /// # Errors
    /// When SQLite cannot allocate a connection.
    pub fn into_view(self, roots: Vec<BlobRoot>) -> Result<PinnedView, StoreError> {
        let PinnedHistory { db, history, .. } = self;
        let path = history.inner.readers.path().to_owned();
        // The view is never written.
        let unused = Connection::open_in_memory().map_err(|error| StoreError::database(&path, error))?;
        let start = LogPosition::default();
        let writer = HistoryWriter { db: unused, applied: start, given: start, needs: None, copy: None };
        let readers = ReaderPool::new(path).checking_pages().starting_with(db);
        let view = RunHistory::assemble(writer, readers, history.inner.blobs.clone());
        view.add_blob_roots("the state", Box::new(move || Some(roots.clone())));
        view.expire_outputs(Box::new(move |runs| {
            history.inner.expired.get().map(|select| select(runs)).unwrap_or_default()
        }));
        Ok(PinnedView(view))
    }

    /// Writes the database to a new file. Pages keep their places, so two copies differ only where history has changed.
    ///
    /// # Errors
    /// When the file exists, or cannot be written.
    pub fn copy_to(&self, path: &Path) -> Result<(), StoreError> {
        let created = OpenOptions::new().write(true).create_new(true).mode(PRIVATE).open(path);
        drop(created.map_err(|error| StoreError::io("create", path, error))?);
        let copy = || {
            let mut copy = sqlite::connect(path, OpenFlags::SQLITE_OPEN_READ_WRITE, true)?;
            copy.pragma_update(None, "journal_mode", "OFF")?;
            if self.has_checksums {
                // Enable checksums up front, because pages get them only once the header declares them, and the copy
                // writes the header last.
                checksums::add_checksums(&copy)?;
            }
            let step = Backup::new(&self.db, &mut copy)?.step(-1)?;
            match step {
                StepResult::Done => Ok(()),
                _ => Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_BUSY), None)),
            }
        };
        // The new file is never read, so any corruption must be in the original database.
        copy().map_err(|error| match StoreError::database(path, error) {
            StoreError::Database { source, .. } if shows_damage(&source) => {
                let original = &self.history.inner.readers;
                let error = StoreError::Database { path: original.path().to_owned(), source };
                original.note_damage(&error);
                error
            }
            other => other,
        })
    }

    /// Writes the database to a temporary file, which is removed when it is closed, and returns that file.
    ///
    /// # Errors
    /// [`StoreError::DiskFull`], or another write error.
    pub fn copy(&self) -> Result<File, StoreError> {
        let blobs = &self.history.inner.blobs;
        blobs.check_disk_space_for(self.bytes)?;
        // Write into `incoming`, where the blob store cleans up files left by a crash.
        let name = blobs.folder().join("incoming/history");
        let draft = DraftFile::beside(&name).map_err(|error| StoreError::io("create", &name, error))?;
        self.copy_to(draft.path())?;
        File::open(draft.path()).map_err(|error| StoreError::io("open", draft.path(), error))
    }
}
