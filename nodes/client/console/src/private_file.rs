//! Writes files with secrets.

use anyhow::{Context as _, anyhow};
use std::io::ErrorKind;
use std::path::Path;
use tidegate_os::atomic_file::{self, Durability, PRIVATE};
use tidegate_os::reserved_file::ReservedFile;

/// Writes a file that only its owner can read, completely or not at all.
pub fn write_private(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    atomic_file::write(path, content, PRIVATE, Durability::Synced)
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Creates a file for a secret that does not exist yet, unless there is such a file already.
pub fn reserve_private(path: &Path) -> anyhow::Result<ReservedFile> {
    ReservedFile::create(path).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => {
            anyhow!("{} is there already; move it away, or choose another name", path.display())
        }
        _ => anyhow!("cannot make {}: {error}", path.display()),
    })
}
