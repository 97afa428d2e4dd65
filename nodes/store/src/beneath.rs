//! Opens files and folders beneath a folder without following symbolic links.
//!
//! Each path component is opened relative to its parent and must not be a link. This is safe even if another process
//! replaces a folder with a link at the same time.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags, openat};

const FOLDER: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// Opens the top folder. Only its path may contain links.
pub(crate) fn open_root(path: &Path) -> io::Result<OwnedFd> {
    Ok(openat(CWD, path, FOLDER, Mode::empty())?)
}

pub(crate) fn open_folder(parent: impl AsFd, name: &str) -> io::Result<OwnedFd> {
    Ok(openat(parent, name, FOLDER | OFlags::NOFOLLOW, Mode::empty())?)
}

/// Opens the folder at the relative `path`; the empty path is `root` itself.
pub(crate) fn open_folder_at(root: impl AsFd, path: &str) -> io::Result<OwnedFd> {
    let mut folder = openat(root, ".", FOLDER, Mode::empty())?;
    for name in path.split('/').filter(|name| !name.is_empty()) {
        folder = open_folder(&folder, name)?;
    }
    Ok(folder)
}

/// Opens the regular file at the relative `path` for reading.
pub(crate) fn open_file_at(root: impl AsFd, path: &str) -> io::Result<File> {
    let (parent, name) = split(path);
    let parent = open_folder_at(root, parent)?;
    // Use `NONBLOCK`, because opening a named pipe would otherwise block until it has a writer.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(openat(parent, name, flags, Mode::empty())?);
    if !file.metadata()?.is_file() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is no longer a regular file"));
    }
    Ok(file)
}

/// Splits a relative path into folder and name. The folder is empty for a path without `/`.
pub(crate) fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}
