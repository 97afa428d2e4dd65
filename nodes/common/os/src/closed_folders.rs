//! Deletes folders, even if their owner has removed permissions from them, but never through a mount.

use std::{
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use crate::procfs::list_mounts;

/// Deletes `folder` with all its content. Succeeds if the folder does not exist.
///
/// Mounts inside the folder are kept, along with the folders above them: a run may have mounted a bucket into its
/// working folder.
pub fn remove_folder(folder: &Path) -> io::Result<()> {
    // Fast path: most folders are already gone or empty. `remove_dir` touches no mount, so a hung mount cannot block
    // it.
    match fs::remove_dir(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {}
        _ => return Ok(()),
    }
    let folder = std::path::absolute(folder)?;
    let (Some(parent), Some(name)) = (folder.parent(), folder.file_name()) else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    let folder = parent.canonicalize()?.join(name);
    remove_around(&folder, &list_mounts_below(&folder)?)
}

/// Returns the mount points at and below `folder`, in the order in which they were mounted. The path `folder` must
/// contain no symbolic links.
pub fn list_mounts_below(folder: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(list_mounts()?
        .into_iter()
        .map(|mount| mount.point)
        .filter(|point| point.starts_with(folder))
        .collect())
}

fn remove_around(folder: &Path, mounts: &[PathBuf]) -> io::Result<()> {
    if mounts.iter().any(|mount| mount == folder) {
        tracing::warn!(mount = %folder.display(), "a mount is not deleted");
        return Ok(());
    }
    if !mounts.iter().any(|mount| mount.starts_with(folder)) {
        return remove_all(folder);
    }
    // Leave another user's folder alone: its owner could swap a subdirectory for a symlink during the removal.
    if std::os::unix::fs::MetadataExt::uid(&fs::symlink_metadata(folder)?)
        != rustix::process::geteuid().as_raw()
    {
        tracing::warn!(folder = %folder.display(), "a directory with a mount is not deleted");
        return Ok(());
    }
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let is_plain_file = !entry.file_type()?.is_dir() && !mounts.contains(&entry.path());
        if is_plain_file { fs::remove_file(entry.path()) } else { remove_around(&entry.path(), mounts) }?;
    }
    Ok(())
}

fn remove_all(folder: &Path) -> io::Result<()> {
    let mut removed = fs::remove_dir_all(folder);
    let is_closed = removed.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied);
    // Root bypasses permission checks, so changing modes helps only other users.
    if is_closed && !rustix::process::geteuid().is_root() {
        open_up(folder);
        removed = fs::remove_dir_all(folder);
    }
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn open_up(folder: &Path) {
    // If this fails, deleting the folder fails as well, and reports the error.
    let _opened = fs::set_permissions(folder, fs::Permissions::from_mode(0o700));
    let Ok(entries) = fs::read_dir(folder) else { return };
    for entry in entries.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            open_up(&entry.path());
        }
    }
}
