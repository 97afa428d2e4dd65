//! Deletes folders whose owner has taken permissions from them, such as read-only environments.

use std::{fs, io, os::unix::fs::PermissionsExt, path::Path};

/// Deletes a folder with all that is in it. One that is absent is no error.
pub fn remove_folder(folder: &Path) -> io::Result<()> {
    let mut removed = fs::remove_dir_all(folder);
    let is_closed = removed.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied);
    // Root needs no permission.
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
