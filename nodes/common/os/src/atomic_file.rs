//! Replaces files atomically: a reader sees the old content or the new, never a part.
//!
//! The content goes to a draft beside the file, which is then renamed. Each draft has its own name, so several processes may
//! replace one file at the same time.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
};

use tempfile::TempPath;

use crate::permissions::open_with_mode;

/// The mode of a file that only its owner can read.
pub const PRIVATE: u32 = 0o600;
/// The mode of a file that all users can read, as far as the umask allows.
pub const SHARED: u32 = 0o666;
/// The suffix of a draft's file name. A draft is left behind only if its process dies.
pub const DRAFT_SUFFIX: &str = ".new";
/// The maximum number of bytes of the target's name that a draft's name repeats, so that it stays within 255 bytes.
const MAX_KEPT_NAME: usize = 240;

/// The kind of failure that a file survives once it is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// The file survives the death of the process. After a power failure it may be old, empty or missing.
    Unsynced,
    /// The file also survives a power failure: the file and its folder are synced.
    Synced,
}

/// Atomically replaces `path` with a file that has `content` and `mode`.
pub fn write(path: &Path, content: impl AsRef<[u8]>, mode: u32, durability: Durability) -> io::Result<()> {
    write_with(path, mode, durability, |file| file.write_all(content.as_ref()))
}

/// Replaces `path` like [`write()`], with the content that `fill` writes. If `fill` fails, `path` does not change.
pub fn write_with<T>(
    path: &Path,
    mode: u32,
    durability: Durability,
    fill: impl FnOnce(&mut File) -> io::Result<T>,
) -> io::Result<T> {
    let draft = DraftFile::beside(path)?;
    // Use `create_new` and set the mode at creation, so that other users can neither read a secret nor plant the file
    // beforehand.
    let mut file = open_with_mode(mode).read(true).create_new(true).open(draft.path())?;
    let filled = fill(&mut file)?;
    if durability == Durability::Synced {
        file.sync_all()?;
    }
    draft.publish()?;
    if durability == Durability::Synced {
        sync_folder(path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new(".")))?;
    }
    Ok(filled)
}

/// Syncs `folder`, so that the creation, renaming and removal of files in it are durable.
pub fn sync_folder(folder: &Path) -> io::Result<()> {
    // Windows cannot sync a directory; NTFS journals these changes.
    if cfg!(windows) { Ok(()) } else { File::open(folder)?.sync_all() }
}

/// Returns the name of the file that the draft `name` was to replace, or `None` if `name` is not that of a draft.
pub fn target_of_draft(name: &str) -> Option<&str> {
    Some(name.strip_prefix('.')?.strip_suffix(DRAFT_SUFFIX)?.rsplit_once('.')?.0)
}

/// The path of a draft, for a file that another program or library creates. The draft is deleted on drop unless it was
/// published.
#[derive(Debug)]
pub struct DraftFile<'a> {
    path: TempPath,
    target: &'a Path,
}

impl<'a> DraftFile<'a> {
    pub fn beside(target: &'a Path) -> io::Result<Self> {
        let of_target = target.file_name().unwrap_or_default().to_string_lossy();
        let prefix = format!(".{}.", &of_target[..of_target.floor_char_boundary(MAX_KEPT_NAME)]);
        let folder = target.parent().unwrap_or(target);
        // Only choose the name: the caller creates the file.
        let draft =
            tempfile::Builder::new().prefix(&prefix).suffix(DRAFT_SUFFIX).make_in(folder, |_| Ok(()))?;
        Ok(Self { path: draft.into_temp_path(), target })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Renames the draft to its target, with the guarantee of [`Durability::Unsynced`].
    pub fn publish(mut self) -> io::Result<()> {
        rename(&self.path, self.target)?;
        self.path.disable_cleanup(true);
        Ok(())
    }
}

/// Renames a file. On Windows, a virus scanner often holds a new file for a moment, so that is tried for two seconds.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    // These are `ERROR_ACCESS_DENIED`, `ERROR_SHARING_VIOLATION` and `ERROR_LOCK_VIOLATION`.
    let is_held = |error: &io::Error| cfg!(windows) && matches!(error.raw_os_error(), Some(5 | 32 | 33));
    for _ in 0..40 {
        match fs::rename(from, to) {
            Err(error) if is_held(&error) => std::thread::sleep(std::time::Duration::from_millis(50)),
            result => return result,
        }
    }
    fs::rename(from, to)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn file_is_replaced_atomically() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("peers.toml");
        write(&path, "old", SHARED, Durability::Unsynced).unwrap();
        write(&path, "new", PRIVATE, Durability::Synced).unwrap();
        let failed = write_with(&path, SHARED, Durability::Synced, |file| {
            file.write_all(b"half")?;
            Err::<(), _>(io::ErrorKind::StorageFull.into())
        });
        assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read_to_string(&path).unwrap(), "new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, PRIVATE);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "no draft stays");
    }

    #[test]
    fn draft_file_names_are_unique_and_include_the_target_name() {
        let [one, other] = [(); 2].map(|()| DraftFile::beside(Path::new("/nowhere/peers.toml")).unwrap());
        assert_ne!(one.path(), other.path());
        assert_eq!(target_of_draft(one.path().file_name().unwrap().to_str().unwrap()), Some("peers.toml"));
        assert_eq!(target_of_draft("peers.toml"), None);
    }

    #[test]
    fn a_file_with_the_longest_name_can_be_written() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("n".repeat(255));
        write(&path, "whole", SHARED, Durability::Unsynced).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "whole");
    }
}
