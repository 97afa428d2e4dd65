//! Errors of the blob store.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rusqlite::{ErrorCode, ffi};

use crate::Digest;
use crate::sqlite::checksums;

/// An error of the blob store or its database.
///
/// It can be cloned, because one failed commit is reported to all callers that waited for it.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    /// The file system is full, or has less free space than [`StoreOptions::keep_free`](super::StoreOptions::keep_free).
    #[error(
        "no space left in {}: {} on that file system, or move the directory to a larger one",
        folder.display(),
        describe_shortage(*free, *more, *keep_free, *lacks_inodes)
    )]
    DiskFull {
        folder: PathBuf,
        /// The free bytes on the file system.
        free: u64,
        /// The bytes that must stay free after writing `more`.
        keep_free: u64,
        /// The bytes to be written.
        more: u64,
        /// Whether the file system cannot hold more files, whatever their size.
        lacks_inodes: bool,
    },
    /// The stored bytes do not match the blob's digest.
    #[error(
        "blob {digest} is damaged in {}: its content does not have this digest; \
         check the disk, then store the file again",
        place.display()
    )]
    Damaged {
        digest: Digest,
        /// The file that contains the blob.
        place: PathBuf,
    },
    /// The received bytes do not match the announced digest. Nothing was stored.
    #[error(
        "the received bytes have digest {actual} instead of {expected}; nothing was stored, send them again"
    )]
    Mismatch { expected: Digest, actual: Digest },
    /// A transfer resumes at an offset whose preceding bytes are not here.
    #[error("the earlier bytes of this transfer are not here; ask how many have arrived, and send the rest")]
    PartGone,
    /// The blob is larger than the caller allows. Nothing was stored.
    #[error("the blob is larger than the limit of {limit} bytes; nothing was stored")]
    TooLarge { limit: u64 },
    /// Reading the incoming bytes failed. Nothing was stored.
    #[error("the blob could not be read to its end: {0}; nothing was stored")]
    Source(Arc<io::Error>),
    /// Another process, or this one, has the folder open already.
    #[error("{} is in use by another process; stop it, or choose another directory", folder.display())]
    InUse { folder: PathBuf },
    /// The store accepts no writes, because after an earlier write error it does not know what is on disk.
    #[error(
        "the store in {} takes no more writes after an error ({cause}); \
         check the disk and the kernel's log, then restart",
        folder.display()
    )]
    Stopped {
        folder: PathBuf,
        /// The earlier error.
        cause: String,
    },
    /// The database was written by a newer release.
    #[error("{} has format {found}, but this release supports formats up to {known}; use a newer release", path.display())]
    Format {
        path: PathBuf,
        found: i64,
        /// The newest format that this release supports.
        known: i64,
    },
    /// An error of the operating system.
    #[error("cannot {doing} {}: {source}", path.display())]
    Io {
        /// The failed action, such as `open` or `sync`.
        doing: &'static str,
        path: PathBuf,
        source: Arc<io::Error>,
    },
    /// An error of SQLite.
    #[error("the database {} {}: {source}", path.display(), if shows_damage(source) { "is damaged" } else { "failed" })]
    Database { path: PathBuf, source: Arc<rusqlite::Error> },
}

impl StoreError {
    /// Wraps an error of the operating system. Returns [`DiskFull`](Self::DiskFull) if that was the reason.
    pub(crate) fn io(doing: &'static str, path: &Path, source: impl Into<io::Error>) -> Self {
        let source = source.into();
        if matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
            return Self::disk_full(path.parent().unwrap_or(path));
        }
        Self::Io { doing, path: path.to_owned(), source: Arc::new(source) }
    }

    /// Wraps an error of the database at `path`. Returns [`DiskFull`](Self::DiskFull) if that was the reason.
    pub(crate) fn database(path: &Path, source: rusqlite::Error) -> Self {
        if source.sqlite_error().is_some_and(|error| error.extended_code == checksums::IOERR_DATA) {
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

    pub(super) fn disk_full(folder: &Path) -> Self {
        let free = free_bytes(folder).unwrap_or(0);
        Self::DiskFull {
            folder: folder.to_owned(),
            free,
            keep_free: 0,
            more: 0,
            lacks_inodes: lacks_inodes(folder),
        }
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

fn describe_shortage(free: u64, more: u64, keep_free: u64, lacks_inodes: bool) -> String {
    if lacks_inodes {
        return "it has run out of inodes; delete some files".to_owned();
    }
    let written = if more > 0 { format!("{more} are to be written, ") } else { String::new() };
    format!("{free} bytes are free, {written}and {keep_free} must stay free; free some space")
}

/// Returns `true` if the file system of `folder` limits its number of files, and has all but reached the limit.
pub(super) fn lacks_inodes(folder: &Path) -> bool {
    const MIN_FREE_INODES: u64 = 16;
    rustix::fs::statvfs(folder).is_ok_and(|stat| stat.f_files > 0 && stat.f_favail < MIN_FREE_INODES)
}

pub(crate) fn shows_damage(error: &rusqlite::Error) -> bool {
    matches!(error.sqlite_error_code(), Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase))
}

/// Returns the number of bytes that this process can still write to the file system of `folder`.
pub(crate) fn free_bytes(folder: &Path) -> io::Result<u64> {
    let stat = rustix::fs::statvfs(folder)?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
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
