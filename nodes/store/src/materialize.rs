//! Writes a folder tree to disk.

#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Mode, OFlags, linkat, mkdirat, openat, symlinkat};
use rustix::io::Errno;

use crate::beneath::{open_folder, open_folder_at, open_root, split};
use crate::tree::{FolderTree, TreeKind};
use crate::{BlobStore, Digest, DigestWriter, StoreError};

/// A source of blobs.
pub trait BlobSource {
    /// The bytes of a blob, or none if the blob does not exist. The caller checks the digest.
    ///
    /// # Errors
    /// When the blob cannot be read.
    fn read_blob(&self, digest: &Digest) -> Result<Option<Box<dyn Read + '_>>, StoreError>;

    /// A local file with exactly this content that may be hard linked.
    fn file_of(&self, _digest: &Digest) -> Option<PathBuf> {
        None
    }
}

impl BlobSource for BlobStore {
    fn read_blob(&self, digest: &Digest) -> Result<Option<Box<dyn Read + '_>>, StoreError> {
        self.open_unchecked(digest)
    }

    fn file_of(&self, digest: &Digest) -> Option<PathBuf> {
        self.file_of(digest)
    }
}

/// How files are written, and who may change them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileMode {
    /// Writable copies. For code, which a run may change.
    Copy,
    /// Read-only copies. For inputs.
    ReadOnly,
    /// Like `ReadOnly`, but large files are hard links to the store if the file system allows it. Their digests are not
    /// checked, and root could change the store through them. For inputs that are too large to copy.
    HardLink,
}

/// Why a tree could not be written completely. The caller must remove the entries that were written before.
#[derive(Debug, thiserror::Error)]
pub enum MaterializeError {
    /// An entry of the tree exists already.
    #[error("{} exists already; move it away, or write to another directory", .0.display())]
    Exists(PathBuf),
    /// The source does not have a file's content.
    #[error("the content of {} is missing: blob {digest} is not stored", path.display())]
    Missing { path: PathBuf, digest: Digest },
    /// The source's bytes have another digest or size.
    #[error("the content of {} is damaged: the bytes received for blob {digest} have another digest or size", path.display())]
    Damaged { path: PathBuf, digest: Digest },
    /// Reading the source or writing the file failed, for example because the disk is full.
    #[error(transparent)]
    Store(#[from] StoreError),
}

const CHUNK: usize = 128 << 10;

/// Writes `tree` into the existing folder `dest`, with contents from `source`.
///
/// Symbolic links are created but never followed, so nothing outside `dest` is written, even if another process changes
/// `dest` at the same time. Existing folders are reused; any other existing entry is an error.
///
/// # Errors
/// [`MaterializeError`]. Entries that were written before the error remain.
pub fn materialize(
    tree: &FolderTree,
    dest: &Path,
    source: &dyn BlobSource,
    mode: FileMode,
) -> Result<(), MaterializeError> {
    let root = open_root(dest).map_err(|error| StoreError::io("open the directory", dest, error))?;
    let mut writer = TreeWriter { dest, root, source, mode, open: None };
    for entry in tree.entries() {
        writer.write(&entry.path, &entry.kind)?;
    }
    Ok(())
}

struct TreeWriter<'a> {
    dest: &'a Path,
    root: OwnedFd,
    source: &'a dyn BlobSource,
    mode: FileMode,
    /// The folder of the last entry, kept open because the next entry is usually in it too.
    open: Option<(String, OwnedFd)>,
}

impl TreeWriter<'_> {
    fn write(&mut self, path: &str, kind: &TreeKind) -> Result<(), MaterializeError> {
        let (parent, name) = split(path);
        if self.open.as_ref().is_none_or(|(open, _)| open != parent) {
            let folder = open_folder_at(&self.root, parent)
                .map_err(|error| self.io("open the directory of", path, error))?;
            self.open = Some((parent.to_owned(), folder));
        }
        let (_, folder) = self.open.take().expect("opened above");
        let written = match kind {
            TreeKind::Dir => self.folder(&folder, path, name),
            TreeKind::Symlink { target } => symlinkat(target, &folder, name)
                .map_err(|error| self.create_failed("create the link", path, error)),
            TreeKind::File { digest, size, executable } => {
                let file = FileEntry { path, digest, size: *size, executable: *executable };
                self.file(&folder, name, &file)
            }
        };
        self.open = Some((parent.to_owned(), folder));
        written
    }

    fn folder(&self, parent: &OwnedFd, path: &str, name: &str) -> Result<(), MaterializeError> {
        match mkdirat(parent, name, Mode::from_raw_mode(0o777)) {
            Ok(()) => Ok(()),
            // An existing folder is reused, but not a link to a folder.
            Err(Errno::EXIST) if open_folder(parent, name).is_ok() => Ok(()),
            Err(error) => Err(self.create_failed("create the directory", path, error)),
        }
    }

    fn file(&self, folder: &OwnedFd, name: &str, file: &FileEntry<'_>) -> Result<(), MaterializeError> {
        // A hard link shares the mode of the store's file, which is not executable.
        if self.mode == FileMode::HardLink && !file.executable && self.link(folder, name, file)? {
            return Ok(());
        }
        let mode = match (self.mode, file.executable) {
            (FileMode::Copy, false) => 0o666,
            (FileMode::Copy, true) => 0o777,
            (FileMode::ReadOnly | FileMode::HardLink, false) => 0o444,
            (FileMode::ReadOnly | FileMode::HardLink, true) => 0o555,
        };
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let created = openat(folder, name, flags, Mode::from_raw_mode(mode))
            .map_err(|error| self.create_failed("create", file.path, error))?;
        self.copy(file, File::from(created))
    }

    /// Hard links the store's file. Returns false if there is none of this size or the file system does not allow it.
    fn link(&self, folder: &OwnedFd, name: &str, file: &FileEntry<'_>) -> Result<bool, MaterializeError> {
        let Some(stored) = self.source.file_of(file.digest) else {
            return Ok(false);
        };
        if std::fs::metadata(&stored).map(|stored| stored.len()).ok() != Some(file.size) {
            return Ok(false);
        }
        match linkat(CWD, &stored, folder.as_fd(), name, AtFlags::empty()) {
            Ok(()) => Ok(true),
            Err(Errno::EXIST) => Err(self.create_failed("link", file.path, Errno::EXIST)),
            // Another file system, too many links, or no permission: copy instead.
            Err(error) => {
                tracing::debug!(%error, stored = %stored.display(), "copied instead of linked");
                Ok(false)
            }
        }
    }

    fn copy(&self, file: &FileEntry<'_>, mut to: File) -> Result<(), MaterializeError> {
        let path = || self.dest.join(file.path);
        let Some(mut content) = self.source.read_blob(file.digest)? else {
            return Err(MaterializeError::Missing { path: path(), digest: *file.digest });
        };
        let damaged = || MaterializeError::Damaged { path: path(), digest: *file.digest };
        let mut digest = DigestWriter::new();
        let mut left = file.size;
        let mut buffer = vec![0; CHUNK.min(usize::try_from(file.size).unwrap_or(CHUNK) + 1)];
        loop {
            let count = match content.read(&mut buffer) {
                Ok(0) => break,
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(damaged()),
                Err(error) => return Err(self.io("read the content of", file.path, error)),
            };
            // Stop at the announced size, so that a faulty source cannot fill the disk.
            left = left.checked_sub(count as u64).ok_or_else(damaged)?;
            digest.update(&buffer[..count]);
            to.write_all(&buffer[..count]).map_err(|error| self.io("write", file.path, error))?;
        }
        if left > 0 || digest.finish() != *file.digest {
            return Err(damaged());
        }
        Ok(())
    }

    fn create_failed(&self, doing: &'static str, path: &str, error: Errno) -> MaterializeError {
        match error {
            Errno::EXIST => MaterializeError::Exists(self.dest.join(path)),
            error => self.io(doing, path, error),
        }
    }

    fn io(&self, doing: &'static str, path: &str, error: impl Into<io::Error>) -> MaterializeError {
        StoreError::io(doing, &self.dest.join(path), error).into()
    }
}

/// A file of the tree.
struct FileEntry<'a> {
    path: &'a str,
    digest: &'a Digest,
    size: u64,
    executable: bool,
}
