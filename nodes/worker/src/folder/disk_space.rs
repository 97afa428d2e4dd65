//! Free disk space.

use std::{
    fmt, io,
    path::{Path, PathBuf},
};

use rustix::fs::statvfs;

/// With less free space than this, the disk counts as full.
const FULL_BYTES: u64 = 1 << 20;

/// The free space on the file system of a folder at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DiskSpace {
    folder: PathBuf,
    free_bytes: u64,
    total_bytes: u64,
}

impl DiskSpace {
    pub(crate) fn of(folder: &Path) -> io::Result<Self> {
        let stat = statvfs(folder)?;
        let free_bytes = stat.f_bavail.saturating_mul(stat.f_frsize);
        // Without free inodes nothing can be written either. Some file systems do not count them, and report 0 of 0.
        let no_inodes = stat.f_files > 0 && stat.f_favail == 0;
        let total_bytes = stat.f_blocks.saturating_mul(stat.f_frsize);
        let free_bytes = if no_inodes { 0 } else { free_bytes };
        Ok(Self { folder: folder.to_owned(), free_bytes, total_bytes })
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        self.free_bytes
    }

    /// The size of the file system.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// Whether the disk counts as full.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.free_bytes < FULL_BYTES
    }

    /// Whether less than `bytes` are free.
    pub(crate) fn is_less_than(&self, bytes: u64) -> bool {
        self.free_bytes < bytes
    }
}

impl fmt::Display for DiskSpace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { folder, free_bytes, .. } = self;
        write!(f, "the disk of {} has {} MiB free", folder.display(), free_bytes >> 20)
    }
}
