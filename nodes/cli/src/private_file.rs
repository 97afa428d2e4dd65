//! Writes files with secrets.

use anyhow::Context as _;
use std::path::Path;
use tidegate_os::atomic_file::{self, Durability, PRIVATE};

/// Writes a file that only its owner can read, completely or not at all.
pub(crate) fn write_private(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    atomic_file::write(path, content, PRIVATE, Durability::Synced)
        .with_context(|| format!("cannot write {}", path.display()))
}
