//! Only the client runs on Windows, in its user's own folders. So links are refused by looking at each path, and
//! another process that changes the folder at the same time is not guarded against.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::windows::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use tidegate_os::atomic_file;

use super::split;
use crate::{EntryMetadata, FileVersion, FoundKind};

const ERROR_CANT_RESOLVE_FILENAME: i32 = 1921;
const FILE_WRITE_ATTRIBUTES: u32 = 0x100;
/// The flag without which a folder cannot be opened.
const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;

/// The path of a folder that was found to be no link.
#[derive(Debug)]
pub struct CheckedFolder(PathBuf);

pub type OpenFolder = CheckedFolder;

/// Opens the top folder. Only its path may contain links.
pub fn open_root(path: &Path) -> io::Result<OpenFolder> {
    expect_folder(fs::metadata(path)?, std::path::absolute(path)?)
}

pub(crate) fn open_folder(parent: &OpenFolder, name: impl AsRef<OsStr>) -> io::Result<OpenFolder> {
    let path = parent.0.join(name.as_ref());
    expect_folder(fs::symlink_metadata(&path)?, path)
}

fn expect_folder(found: fs::Metadata, path: PathBuf) -> io::Result<OpenFolder> {
    if found.is_dir() { Ok(CheckedFolder(path)) } else { Err(io::ErrorKind::NotADirectory.into()) }
}

/// Opens the folder at the relative `path`; the empty path is `root` itself.
pub(crate) fn open_folder_at(root: &OpenFolder, path: &str) -> io::Result<OpenFolder> {
    let mut names = path.split('/').filter(|name| !name.is_empty());
    names.try_fold(CheckedFolder(root.0.clone()), |folder, name| open_folder(&folder, name))
}

/// Opens the regular file at the relative `path` for reading.
pub(crate) fn open_file_at(root: &OpenFolder, path: &str) -> io::Result<File> {
    let (parent, name) = split(path);
    open_file(&open_folder_at(root, parent)?.0.join(name))
}

/// Opens the regular file at `path` for reading. Only its folders may be links.
pub(crate) fn open_file(path: &Path) -> io::Result<File> {
    if !fs::symlink_metadata(path)?.is_file() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is no longer a regular file"));
    }
    File::open(path)
}

pub(crate) fn list_names(folder: &OpenFolder) -> io::Result<impl Iterator<Item = io::Result<OsString>>> {
    Ok(fs::read_dir(&folder.0)?.map(|entry| entry.map(|entry| entry.file_name())))
}

pub(crate) fn inspect(folder: &OpenFolder, path: &OsStr) -> io::Result<EntryMetadata> {
    let found = fs::symlink_metadata(folder.0.join(path))?;
    let kind = if found.is_symlink() {
        FoundKind::Link
    } else if found.is_dir() {
        FoundKind::Folder
    } else {
        FoundKind::File
    };
    let version = FileVersion { inode: 0, size: found.len(), modified: (0, 0) };
    Ok(EntryMetadata { kind, version, mode: 0, owner: 0, changed: (0, 0) })
}

/// Returns the target of a link or junction as Linux spells it, or `None` if it is not Unicode.
pub(crate) fn read_link(folder: &OpenFolder, name: &str) -> io::Result<Option<String>> {
    let target = fs::read_link(folder.0.join(name))?;
    // A target with a drive gets a leading slash, so that the scan takes it for one that leaves the folder.
    let start = if target.is_absolute() { "/" } else { "" };
    Ok(target.to_str().map(|target| format!("{start}{}", target.replace('\\', "/"))))
}

pub(crate) fn is_link_loop(error: &io::Error) -> bool {
    error.raw_os_error() == Some(ERROR_CANT_RESOLVE_FILENAME)
}

pub(crate) fn is_link_to(path: &Path, target: &str) -> io::Result<bool> {
    let found = fs::symlink_metadata(path)?;
    Ok(found.is_file() && found.len() == target.len() as u64 && fs::read(path)? == target.as_bytes())
}

pub(crate) fn create_folder(parent: &OpenFolder, name: &str) -> io::Result<()> {
    fs::create_dir(parent.0.join(name))
}

/// Writes a file that contains the link's target, as git does, because creating a link needs a privilege.
pub(crate) fn create_link(folder: &OpenFolder, name: &str, target: &str) -> io::Result<()> {
    File::create_new(folder.0.join(name))?.write_all(target.as_bytes())
}

/// Opens a file for reading and writing, and creates it if it is missing.
pub(crate) fn open_or_create(folder: &OpenFolder, name: &str, _executable: bool) -> io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(false).open(folder.0.join(name))
}

pub(crate) fn remove_file(folder: &OpenFolder, name: &str) -> io::Result<()> {
    fs::remove_file(folder.0.join(name))
}

/// Renames a file. Unless `may_replace` is set, an existing `to` is an error.
pub(crate) fn rename(folder: &OpenFolder, from: &str, to: &str, may_replace: bool) -> io::Result<()> {
    let to = folder.0.join(to);
    if !may_replace && fs::symlink_metadata(&to).is_ok() {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    atomic_file::rename(&folder.0.join(from), &to)
}

/// Returns the modification time of `path` in nanoseconds since 1970. With `is_link`, it is that of the link itself.
pub(crate) fn read_modified(root: &OpenFolder, path: &Path, is_link: bool) -> io::Result<i64> {
    let path = root.0.join(path);
    let found = if is_link { fs::symlink_metadata(path) } else { fs::metadata(path) }?;
    let since = found.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(i64::try_from(since.as_nanos()).unwrap_or(i64::MAX))
}

pub(crate) fn set_modified(root: &OpenFolder, path: &str, time: i64) -> io::Result<()> {
    let mut options = File::options();
    options.access_mode(FILE_WRITE_ATTRIBUTES).custom_flags(FILE_FLAG_BACKUP_SEMANTICS);
    options
        .open(root.0.join(path))?
        .set_modified(UNIX_EPOCH + Duration::from_nanos(u64::try_from(time).unwrap_or(0)))
}
