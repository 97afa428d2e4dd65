//! Errors of storing blobs, and of writing trees to disk.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::Digest;

/// An error of the blob store or its database.
///
/// It can be cloned, because one failed commit is reported to all callers that waited for it.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    /// The file system is full, or has less free space than [`StoreOptions::keep_free`](crate::StoreOptions::keep_free).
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
    #[cfg(feature = "database")]
    #[error("the database {} {}: {source}", path.display(), if crate::blobs::shows_damage(source) { "is damaged" } else { "failed" })]
    Database { path: PathBuf, source: Arc<rusqlite::Error> },
}

impl StoreError {
    /// Wraps an error of the operating system. Returns [`DiskFull`](Self::DiskFull) if that was the reason.
    pub fn io(doing: &'static str, path: &Path, source: impl Into<io::Error>) -> Self {
        let source = source.into();
        #[cfg(unix)]
        if tidegate_os::is_disk_full(&source) {
            return Self::disk_full(path.parent().unwrap_or(path));
        }
        Self::Io { doing, path: path.to_owned(), source: Arc::new(source) }
    }

    #[cfg(unix)]
    pub(crate) fn disk_full(folder: &Path) -> Self {
        let free = free_bytes(folder).unwrap_or(0);
        Self::DiskFull {
            folder: folder.to_owned(),
            free,
            keep_free: 0,
            more: 0,
            lacks_inodes: lacks_inodes(folder),
        }
    }
}

/// An error that left a tree partly written. The caller must remove the entries that were written before the error.
#[derive(Debug, thiserror::Error)]
pub enum MaterializeError {
    /// An entry of the tree exists already.
    #[error("{} exists already; move it away, or write to another directory", .0.display())]
    Exists(PathBuf),
    /// The source does not have a file's content.
    #[error("the content of {} is missing: blob {digest} is not stored", path.display())]
    Missing { path: PathBuf, digest: Digest },
    /// The source's bytes have another digest or size.
    /// All files of a download but these were written.
    #[error("the cluster has lost {}; all other files were written", name_paths(.0))]
    Lost(Vec<PathBuf>),
    #[error("the content of {} is damaged: the bytes received for blob {digest} have another digest or size", path.display())]
    Damaged { path: PathBuf, digest: Digest },
    /// Reading the source or writing the file failed, for example because the disk is full.
    #[error(transparent)]
    Store(#[from] StoreError),
}

fn name_paths(paths: &[PathBuf]) -> String {
    const NAMED: usize = 20;
    let names: Vec<String> = paths.iter().take(NAMED).map(|path| path.display().to_string()).collect();
    let more = if paths.len() > NAMED { format!(" and {} more", paths.len() - NAMED) } else { String::new() };
    names.join(", ") + &more
}

fn describe_shortage(free: u64, more: u64, keep_free: u64, lacks_inodes: bool) -> String {
    if lacks_inodes {
        return "it has run out of inodes; delete some files".to_owned();
    }
    let written = if more > 0 { format!("{more} are to be written, ") } else { String::new() };
    format!("{free} bytes are free, {written}and {keep_free} must stay free; free some space")
}

/// Returns `true` if the file system of `folder` limits its number of files, and has all but reached the limit.
#[cfg(unix)]
pub(crate) fn lacks_inodes(folder: &Path) -> bool {
    const MIN_FREE_INODES: u64 = 16;
    rustix::fs::statvfs(folder).is_ok_and(|stat| stat.f_files > 0 && stat.f_favail < MIN_FREE_INODES)
}

/// Returns the number of bytes that this process can still write to the file system of `folder`.
#[cfg(unix)]
pub(crate) fn free_bytes(folder: &Path) -> io::Result<u64> {
    let stat = rustix::fs::statvfs(folder)?;
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}
