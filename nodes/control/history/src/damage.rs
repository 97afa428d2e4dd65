//! Finds damage in the file of history, and replaces a damaged file with an empty one, which a copy then fills.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::SeqCst;
use std::{fs, io};

use rusqlite::Connection;
use tidegate_os::locked;
use tidegate_wire::history::LogPosition;

use super::{HistoryError, RunHistory, schema};
use tidegate_store::StoreError;
use tidegate_store::sqlite::{self, checksums};

/// The suffix of a file that was set aside.
const DAMAGED: &str = ".damaged";

impl RunHistory {
    /// Gives every page a checksum, unless that was done before. It rewrites the file, and writes wait meanwhile. Releases
    /// that do not know the checksums must not write to the file afterwards.
    ///
    /// # Errors
    /// When the disk has no space for a second copy of the file, or the file cannot be read. It stays as it is then.
    pub fn add_checksums(&self) -> Result<(), HistoryError> {
        let writer = self.writer();
        let wrap = |error| self.inner.readers.wrap_error(error);
        if checksums::has_checksums(&writer.db).map_err(wrap)? {
            return Ok(());
        }
        let pages: u64 = writer.db.pragma_query_value(None, "page_count", |row| row.get(0)).map_err(wrap)?;
        self.inner.blobs.check_disk_space_for(pages * checksums::PAGE_BYTES as u64)?;
        Ok(checksums::add_checksums(&writer.db).map_err(wrap)?)
    }

    /// Checks `count` pages of the file from the page `first` on, and returns whether more may follow.
    pub(crate) fn check_pages(&self, first: u64, count: u64) -> Result<bool, StoreError> {
        // Hold the writer's lock, because only its connection changes the file.
        let writer = self.writer();
        checksums::check_pages(&writer.db, first, count).map_err(|error| self.inner.readers.wrap_error(error))
    }

    /// Returns the first error that has shown the file to be damaged, if any. Does not wait for the disk.
    pub fn damage(&self) -> Option<StoreError> {
        locked(&self.inner.readers.damage).clone()
    }

    /// Records `error`, from a write, if it shows that the file is damaged, and returns whether it does.
    pub fn note_damage(&self, error: &HistoryError) -> bool {
        let HistoryError::Store(error @ StoreError::Database { path, .. }) = error else { return false };
        path == self.inner.readers.path() && self.inner.readers.note_damage(error)
    }

    /// Returns the path of the damaged file that was set aside, or `None` if there is none or an operator has deleted
    /// it.
    pub fn find_replaced_file(&self) -> Option<PathBuf> {
        Some(sqlite::side_file(self.inner.readers.path(), DAMAGED)).filter(|file| file.exists())
    }

    /// Renames a damaged file that is not open, so that the next [`open`](Self::open) creates an empty one.
    ///
    /// # Errors
    /// When a file cannot be renamed.
    pub fn set_aside(path: &Path) -> Result<(), StoreError> {
        let kept = sqlite::side_file(path, DAMAGED);
        sqlite::delete(&kept)?;
        // Rename the database first, because SQLite ignores a write-ahead log that a crash leaves without its database.
        for suffix in ["", "-wal", "-shm"] {
            let file = sqlite::side_file(path, suffix);
            match fs::rename(&file, sqlite::side_file(&kept, suffix)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(StoreError::io("rename", &file, error));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Sets the file aside, and continues with an empty one that is [behind](Self::is_behind). Returns the log entry up
    /// to which events must be copied. No [pin](Self::pin) may be taken meanwhile.
    ///
    /// # Errors
    /// When the files cannot be renamed or created. History is unusable then, until it is opened again.
    pub fn replace_damaged(&self) -> Result<u64, HistoryError> {
        let readers = &self.inner.readers;
        let wrap = |error| StoreError::database(readers.path(), error);
        let _excluded = readers.exclude_readers();
        self.inner.index.discard()?;
        let mut writer = self.writer();
        let needs = writer.needs.unwrap_or(0).max(writer.applied.index).max(1);
        (writer.applied, writer.needs, writer.copy) = (LogPosition::default(), Some(needs), None);
        self.publish_behind(&writer);
        self.inner.replacements.fetch_add(1, SeqCst);
        // The old connection must be closed before its files are renamed.
        writer.db = Connection::open_in_memory().map_err(wrap)?;
        Self::set_aside(readers.path())?;
        writer.db = sqlite::open_writer(readers.path(), &schema::FORMAT)?;
        writer.db.execute("UPDATE applied SET needs = ?1", [needs]).map_err(wrap)?;
        if let Some(folder) = readers.path().parent() {
            tidegate_store::sync_folder(folder)?;
        }
        *locked(&readers.damage) = None;
        Ok(needs)
    }
}
