//! Each path component is opened relative to its parent and must not be a link. This is safe even if another process
//! replaces a folder with a link at the same time.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{
    AtFlags, CWD, Dir, FileType, Mode, OFlags, RawMode, RenameFlags, Timespec, Timestamps, UTIME_OMIT,
    mkdirat, openat, readlinkat, renameat, renameat_with, statat, symlinkat, unlinkat, utimensat,
};
use rustix::io::Errno;

use super::split;
use crate::{EntryMetadata, FileVersion, FoundKind};

const NANOS: i64 = 1_000_000_000;
const FOLDER: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// An open folder.
pub type OpenFolder = OwnedFd;

/// Opens the top folder. Only its path may contain links.
pub fn open_root(path: &Path) -> io::Result<OwnedFd> {
    Ok(openat(CWD, path, FOLDER, Mode::empty())?)
}

pub(crate) fn open_folder(parent: impl AsFd, name: impl AsRef<OsStr>) -> io::Result<OwnedFd> {
    Ok(openat(parent, name.as_ref(), FOLDER | OFlags::NOFOLLOW, Mode::empty())?)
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
    // Start at `root` itself, because a copy of it would cost two system calls for each file of a scan.
    let mut folder: Option<OwnedFd> = None;
    for part in parent.split('/').filter(|part| !part.is_empty()) {
        folder = Some(open_folder(folder.as_ref().map_or(root.as_fd(), AsFd::as_fd), part)?);
    }
    open_regular(folder.as_ref().map_or(root.as_fd(), AsFd::as_fd), Path::new(name))
}

/// Opens the regular file at `path` for reading. Only its folders may be links.
pub(crate) fn open_file(path: &Path) -> io::Result<File> {
    open_regular(CWD, path)
}

fn open_regular(parent: impl AsFd, name: &Path) -> io::Result<File> {
    // Use `NONBLOCK`, because opening a named pipe would otherwise block until it has a writer.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(openat(parent, name, flags, Mode::empty())?);
    if !file.metadata()?.is_file() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is no longer a regular file"));
    }
    Ok(file)
}

pub(crate) fn list_names(folder: &OpenFolder) -> io::Result<impl Iterator<Item = io::Result<OsString>>> {
    let names = Dir::read_from(folder)?.map(|entry| -> io::Result<OsString> {
        Ok(OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned())
    });
    Ok(names.filter(|name| !name.as_ref().is_ok_and(|name| name == "." || name == "..")))
}

#[allow(clippy::unnecessary_cast, reason = "the types of these fields differ between systems")]
pub(crate) fn inspect(folder: &OpenFolder, path: &OsStr) -> io::Result<EntryMetadata> {
    let stat = statat(folder, path, AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(EntryMetadata {
        kind: read_kind(stat.st_mode),
        version: FileVersion {
            inode: stat.st_ino as u64,
            size: u64::try_from(stat.st_size).unwrap_or(0),
            modified: (stat.st_mtime as i64, stat.st_mtime_nsec as i64),
        },
        mode: stat.st_mode as u32 & 0o7777,
        owner: stat.st_uid,
        changed: (stat.st_ctime as i64, stat.st_ctime_nsec as i64),
    })
}

pub(crate) fn read_kind(mode: RawMode) -> FoundKind {
    match FileType::from_raw_mode(mode) {
        FileType::Directory => FoundKind::Folder,
        FileType::RegularFile => FoundKind::File,
        FileType::Symlink => FoundKind::Link,
        FileType::Socket => FoundKind::Socket,
        FileType::Fifo => FoundKind::Pipe,
        _ => FoundKind::Device,
    }
}

/// Returns the target of a link, or `None` if that is not UTF-8.
pub(crate) fn read_link(folder: &OpenFolder, name: &str) -> io::Result<Option<String>> {
    Ok(readlinkat(folder, name, Vec::new())?.into_string().ok())
}

pub(crate) fn is_link_loop(error: &io::Error) -> bool {
    error.raw_os_error() == Some(Errno::LOOP.raw_os_error())
}

pub(crate) fn is_link_to(path: &Path, target: &str) -> io::Result<bool> {
    Ok(path.is_symlink() && path.read_link()? == Path::new(target))
}

pub(crate) fn create_folder(parent: &OpenFolder, name: &str) -> io::Result<()> {
    Ok(mkdirat(parent, name, Mode::from_raw_mode(0o777))?)
}

pub(crate) fn create_link(folder: &OpenFolder, name: &str, target: &str) -> io::Result<()> {
    Ok(symlinkat(target, folder, name)?)
}

/// Opens a file for reading and writing, and creates it if it is missing.
pub(crate) fn open_or_create(folder: &OpenFolder, name: &str, executable: bool) -> io::Result<File> {
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(openat(folder, name, flags, Mode::from_raw_mode(if executable { 0o777 } else { 0o666 }))?.into())
}

pub(crate) fn remove_file(folder: &OpenFolder, name: &str) -> io::Result<()> {
    Ok(unlinkat(folder, name, AtFlags::empty())?)
}

/// Renames a file. Unless `may_replace` is set, an existing `to` is an error, where the file system can tell.
pub(crate) fn rename(folder: &OpenFolder, from: &str, to: &str, may_replace: bool) -> io::Result<()> {
    let flags = if may_replace { RenameFlags::empty() } else { RenameFlags::NOREPLACE };
    Ok(match renameat_with(folder, from, folder, to, flags) {
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => renameat(folder, from, folder, to),
        renamed => renamed,
    }?)
}

/// Returns the modification time of `path` in nanoseconds since 1970. With `is_link`, it is that of the link itself.
pub(crate) fn read_modified(root: &OpenFolder, path: &Path, is_link: bool) -> io::Result<i64> {
    let found = statat(root, path, if is_link { AtFlags::SYMLINK_NOFOLLOW } else { AtFlags::empty() })?;
    Ok(found.st_mtime.saturating_mul(NANOS).saturating_add(found.st_mtime_nsec as i64))
}

pub(crate) fn set_modified(root: &OpenFolder, path: &str, time: i64) -> io::Result<()> {
    let times = Timestamps {
        last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
        last_modification: Timespec { tv_sec: time.div_euclid(NANOS), tv_nsec: time.rem_euclid(NANOS) },
    };
    Ok(utimensat(root, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}
