//! Writes files with keys atomically, readable only by their owner.

#[cfg(unix)]
use std::{fs, os::unix::fs::PermissionsExt};
use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use tidegate_os::atomic_file::{self, Durability};
use tidegate_os::permissions::build_private_directory;

use crate::error::TlsError;

/// The maximum size of a certificate or key file. Real ones have a few kilobytes; larger files are refused.
const MAX_FILE_BYTES: u64 = 256 * 1024;

/// Creates `dir` and missing parents, accessible only to the owner.
pub(super) fn make_dir(dir: &Path) -> Result<(), TlsError> {
    build_private_directory().recursive(true).create(dir).map_err(|error| TlsError::file(dir, error))?;
    #[cfg(unix)]
    fs::set_permissions(dir, fs::Permissions::from_mode(0o700))
        .map_err(|error| TlsError::file(dir, error))?;
    Ok(())
}

/// Atomically and durably replaces `path` with a file that has `mode` and contains `text`.
pub(super) fn write(path: &Path, text: &str, mode: u32) -> Result<(), TlsError> {
    atomic_file::write(path, text, mode, Durability::Synced).map_err(|error| TlsError::file(path, error))
}

/// Reads a text file of at most `MAX_FILE_BYTES`.
pub(super) fn read(path: &Path) -> Result<String, TlsError> {
    let mut text = String::new();
    let file = File::open(path).map_err(|error| TlsError::file(path, error))?;
    file.take(MAX_FILE_BYTES + 1).read_to_string(&mut text).map_err(|error| TlsError::file(path, error))?;
    if text.len() as u64 > MAX_FILE_BYTES {
        return Err(TlsError::file(path, io::Error::other("the file is too large for a certificate or key")));
    }
    Ok(text)
}

/// Reads a file like [`read`], but refuses it if other users may read it.
pub(super) fn read_secret(path: &Path) -> Result<String, TlsError> {
    read_unless(0o077, path)
}

/// Reads a file like [`read_secret`], but allows the file's group to read it, as Debian's group `ssl-cert` does with
/// the keys of services.
pub(super) fn read_service_key(path: &Path) -> Result<String, TlsError> {
    read_unless(0o007, path)
}

fn read_unless(refused: u32, path: &Path) -> Result<String, TlsError> {
    #[cfg(unix)]
    let mode = fs::metadata(path).map_err(|error| TlsError::file(path, error))?.permissions().mode();
    // On Windows, the access list of the directory protects the file.
    #[cfg(windows)]
    let mode = 0o600;
    if mode & refused != 0 {
        return Err(TlsError::Readable { path: path.to_owned(), mode: mode & 0o777 });
    }
    read(path)
}
