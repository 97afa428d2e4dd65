//! What a file system says about an entry, and how a change of the entry is noticed without reading it.

#[cfg(unix)]
use std::fs::Metadata;
#[cfg(unix)]
use std::os::unix::fs::MetadataExt;

use serde::{Deserialize, Serialize};

/// The stamp that differs after a file was written to or replaced. The change time is no part of it, because each new
/// hard link sets that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileVersion {
    pub inode: u64,
    pub size: u64,
    /// The modification time, in seconds and nanoseconds since the Unix epoch.
    pub modified: (i64, i64),
}

impl FileVersion {
    #[cfg(unix)]
    pub fn of(found: &Metadata) -> Self {
        Self { inode: found.ino(), size: found.size(), modified: (found.mtime(), found.mtime_nsec()) }
    }

    /// Returns the modification time in nanoseconds since the Unix epoch.
    pub fn modified_nanos(&self) -> i64 {
        self.modified.0.saturating_mul(1_000_000_000).saturating_add(self.modified.1)
    }
}

/// The metadata of an entry itself, also if that is a link. On Windows, it has only the kind and the size.
#[derive(Debug, Clone, Copy)]
pub struct EntryMetadata {
    pub kind: FoundKind,
    pub version: FileVersion,
    /// The permission bits.
    pub mode: u32,
    pub owner: u32,
    /// The change time (`ctime`), in seconds and nanoseconds since the Unix epoch.
    pub changed: (i64, i64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FoundKind {
    Folder,
    File,
    Link,
    Socket,
    Pipe,
    Device,
}

impl EntryMetadata {
    pub fn is_dir(&self) -> bool {
        self.kind == FoundKind::Folder
    }

    pub fn is_file(&self) -> bool {
        self.kind == FoundKind::File
    }

    pub fn is_symlink(&self) -> bool {
        self.kind == FoundKind::Link
    }

    pub fn is_executable(&self) -> bool {
        self.mode & 0o100 != 0
    }
}

#[cfg(unix)]
impl From<&Metadata> for EntryMetadata {
    fn from(found: &Metadata) -> Self {
        Self {
            kind: crate::beneath::read_kind(found.mode() as _),
            version: FileVersion::of(found),
            mode: found.mode() & 0o7777,
            owner: found.uid(),
            changed: (found.ctime(), found.ctime_nsec()),
        }
    }
}
