//! Classifies the errors of SQLite and of full disks.

use std::path::Path;
use std::sync::Arc;

use rusqlite::{ErrorCode, ffi};

use crate::StoreError;
pub(crate) use crate::error::{free_bytes, lacks_inodes};
use crate::sqlite::checksums;

impl StoreError {
    /// Wraps an error of the database at `path`. Returns [`DiskFull`](Self::DiskFull) if that was the reason.
    pub fn database(path: &Path, source: rusqlite::Error) -> Self {
        if source.sqlite_error().is_some_and(|error| error.extended_code.get() == checksums::IOERR_DATA) {
            return Self::damaged_database(path, "a page does not match its checksum");
        }
        let folder = path.parent().unwrap_or(path);
        let full = match source.sqlite_error_code() {
            Some(ErrorCode::DiskFull) => true,
            // SQLite reports an exceeded disk quota, or a disk that fills up while a file grows, as an I/O error.
            Some(ErrorCode::SystemIoFailure) => free_bytes(folder).is_ok_and(|free| free < 64 << 10),
            _ => false,
        };
        if full {
            return Self::disk_full(folder);
        }
        Self::Database { path: path.to_owned(), source: Arc::new(source) }
    }

    pub(crate) fn damaged_database(path: &Path, reason: &str) -> Self {
        let source =
            rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_CORRUPT), Some(reason.to_owned()));
        Self::Database { path: path.to_owned(), source: Arc::new(source) }
    }

    /// Returns `true` if the error shows that a database file is corrupt.
    pub fn is_damaged_database(&self) -> bool {
        matches!(self, Self::Database { source, .. } if shows_damage(source))
    }

    /// Returns `true` if later writes may be tried after this write error, because the state on disk is still known.
    pub(crate) fn leaves_disk_known(&self) -> bool {
        match self {
            Self::Database { source, .. } => {
                matches!(
                    source.sqlite_error_code(),
                    Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked)
                )
            }
            Self::Io { .. } => false,
            _ => true,
        }
    }
}

pub fn shows_damage(error: &rusqlite::Error) -> bool {
    matches!(error.sqlite_error_code(), Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase))
}

/// Checks that `keep_free` bytes stay free on the file system of `folder` after writing `more` bytes.
pub(crate) fn check_free_space(folder: &Path, keep_free: u64, more: u64) -> Result<(), StoreError> {
    let free =
        free_bytes(folder).map_err(|error| StoreError::io("ask for the free space of", folder, error))?;
    if free < keep_free.saturating_add(more) {
        return Err(StoreError::DiskFull {
            folder: folder.to_owned(),
            free,
            keep_free,
            more,
            lacks_inodes: false,
        });
    }
    Ok(())
}
