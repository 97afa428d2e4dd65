//! A snapshot of a checkpoint while its command goes on: hard links to its files, in a folder of ours.
//!
//! A command that keeps to the rule never writes to a file once it has its final name, so files that it replaces or deletes
//! later are still complete here. Files that were written to after they were linked were not complete, such as a file of
//! metrics that grows all the time. They are left out, and the complete files beside them are kept.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs, io,
    os::unix::fs::{MetadataExt, symlink},
    path::{Path, PathBuf},
};

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, utimensat};

use crate::folder::make;

/// How often to start again when the folder changes while its files are linked.
const TAKE_TRIES: usize = 10;

/// The files of a checkpoint: their paths, inodes, sizes and times of the last write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct FileStamps(Vec<FileStamp>);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct FileStamp {
    path: PathBuf,
    inode: u64,
    size: u64,
    written: (i64, i64),
}

impl FileStamps {
    /// The complete files in the folder `root`; none if it is no folder.
    pub(crate) fn of(root: &Path) -> io::Result<FileStamps> {
        let mut stamps = Vec::new();
        if fs::symlink_metadata(root)?.is_dir() {
            add(root, Path::new(""), &mut stamps)?;
        }
        stamps.sort_unstable();
        Ok(FileStamps(stamps))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The files that were written to since `unix_us`, and may be incomplete: they are empty, or were written to after the
    /// last rename in their root, which is `renamed`.
    pub(crate) fn written_since(&self, unix_us: u64, renamed: (i64, i64)) -> Vec<&Path> {
        let micros = |(seconds, nanos): (i64, i64)| seconds.saturating_mul(1_000_000) + nanos / 1000;
        let late = self.0.iter().filter(|stamp| micros(stamp.written) >= unix_us.cast_signed());
        late.filter(|stamp| stamp.written > renamed || stamp.size == 0)
            .map(|stamp| stamp.path.as_path())
            .collect()
    }

    /// Whether both have the same files under the same names, whatever was written to them.
    fn has_same_files_as(&self, others: &FileStamps) -> bool {
        let file = |stamp: &FileStamp| (stamp.path.clone(), stamp.inode);
        self.0.iter().map(file).eq(others.0.iter().map(file))
    }

    /// Whether there is a file that `others` lacks, or has in another version.
    pub(crate) fn has_new_files_since(&self, others: &FileStamps) -> bool {
        self.0.iter().any(|stamp| stamp.is_file() && others.0.binary_search(stamp).is_err())
    }
}

impl FileStamp {
    fn is_file(&self) -> bool {
        self.written != (0, 0)
    }
}

/// Whether a top-level name is that of an incomplete file or folder. `torch.distributed.checkpoint` cannot load its files
/// without `.metadata`.
fn is_draft(name: &Path) -> bool {
    name.as_os_str().as_encoded_bytes().starts_with(b".") && !name.starts_with(".metadata")
}

fn add(root: &Path, inner: &Path, stamps: &mut Vec<FileStamp>) -> io::Result<()> {
    for entry in fs::read_dir(root.join(inner))? {
        let path = inner.join(entry?.file_name());
        if is_draft(&path) {
            continue;
        }
        let metadata = fs::symlink_metadata(root.join(&path))?;
        if metadata.is_dir() {
            add(root, &path, stamps)?;
        }
        // The time of a folder changes with its files, which are listed themselves.
        let (size, written) = if metadata.is_dir() {
            (0, (0, 0))
        } else {
            (metadata.size(), (metadata.mtime(), metadata.mtime_nsec()))
        };
        stamps.push(FileStamp { path, inode: metadata.ino(), size, written });
    }
    Ok(())
}

/// The complete content of a checkpoint folder at one moment. The links are deleted on drop.
#[derive(Debug)]
pub(crate) struct Snapshot {
    folder: PathBuf,
    stamps: FileStamps,
}

impl Snapshot {
    /// Links all complete files in `from` into the folder `to`.
    ///
    /// # Errors
    ///
    /// The system's error; `WouldBlock` if the folder changes too fast.
    pub(crate) fn take(from: &Path, to: &Path) -> io::Result<Snapshot> {
        for _ in 0..TAKE_TRIES {
            let stamps = FileStamps::of(from)?;
            let snapshot = Snapshot { folder: to.to_owned(), stamps };
            snapshot.clear()?;
            make(to)?;
            match link(from, to, Path::new("")) {
                // A file was replaced or deleted meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                linked => linked?,
            }
            // Files that were written to meanwhile are found later, by `remove_incomplete`.
            if FileStamps::of(from).is_ok_and(|stamps| stamps.has_same_files_as(&snapshot.stamps)) {
                return Ok(snapshot);
            }
        }
        Err(io::Error::new(io::ErrorKind::WouldBlock, "the checkpoint changes while its files are linked"))
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    pub(crate) fn stamps(&self) -> &FileStamps {
        &self.stamps
    }

    /// Removes files that were written to after they were linked: they were not complete. A top-level file is removed
    /// alone, any other with its folder, whose files belong together. Returns the removed paths.
    pub(crate) fn remove_incomplete(&mut self) -> io::Result<BTreeSet<PathBuf>> {
        let changed = self.stamps.0.iter().filter(|stamp| stamp.is_file() && !self.is_complete(stamp));
        let together = |stamp: &FileStamp| match stamp.path.parent() {
            Some(folder) if !folder.as_os_str().is_empty() => folder.to_owned(),
            _ => stamp.path.clone(),
        };
        let out: BTreeSet<PathBuf> = changed.map(together).collect();
        for path in &out {
            let place = self.folder.join(path);
            let removed = if place.is_dir() { fs::remove_dir_all(place) } else { fs::remove_file(place) };
            match removed {
                // It was removed with its folder.
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        self.stamps.0.retain(|stamp| !out.iter().any(|path| stamp.path.starts_with(path)));
        Ok(out)
    }

    fn is_complete(&self, stamp: &FileStamp) -> bool {
        fs::symlink_metadata(self.folder.join(&stamp.path)).is_ok_and(|found| {
            // A symbolic link is not linked but made anew, so it cannot have been written to.
            found.is_symlink()
                || (found.size(), (found.mtime(), found.mtime_nsec())) == (stamp.size, stamp.written)
        })
    }

    fn clear(&self) -> io::Result<()> {
        match fs::remove_dir_all(&self.folder) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        if let Err(error) = self.clear() {
            // They are deleted with the attempt's folder.
            tracing::debug!(%error, folder = %self.folder.display(), "cannot delete the links to a checkpoint yet");
        }
    }
}

fn link(from: &Path, to: &Path, inner: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from.join(inner))? {
        let entry = entry?;
        let path = inner.join(entry.file_name());
        if is_draft(&path) {
            continue;
        }
        let (source, place, kind) = (from.join(&path), to.join(&path), entry.file_type()?);
        if kind.is_dir() {
            make(&place)?;
            link(from, to, &path)?;
            copy_time(&source, &place)?;
        } else if kind.is_symlink() {
            let target = fs::read_link(&source)?;
            // The next attempt has its folder at another path.
            let relative = target.is_absolute().then(|| relative_target(from, &path)).flatten();
            symlink(relative.unwrap_or(target), &place)?;
            copy_time(&source, &place)?;
        } else if kind.is_file() {
            fs::hard_link(source, place)?;
        }
    }
    Ok(())
}

fn copy_time(from: &Path, to: &Path) -> io::Result<()> {
    let found = fs::symlink_metadata(from)?;
    let time = Timespec { tv_sec: found.mtime(), tv_nsec: found.mtime_nsec() };
    Ok(utimensat(
        CWD,
        to,
        &Timestamps { last_access: time, last_modification: time },
        AtFlags::SYMLINK_NOFOLLOW,
    )?)
}

/// The way from the link at `path` in `root` to what it leads to. `None` if that is outside `root`, or nothing.
pub(crate) fn relative_target(root: &Path, path: &Path) -> Option<PathBuf> {
    let target = root.join(path).canonicalize().ok()?;
    let inside = target.strip_prefix(root.canonicalize().ok()?).ok()?;
    let folder = path.parent()?;
    let shared = folder.iter().zip(inside).take_while(|(one, other)| one == other).count();
    let way: PathBuf =
        folder.iter().skip(shared).map(|_| OsStr::new("..")).chain(inside.iter().skip(shared)).collect();
    Some(if way.as_os_str().is_empty() { PathBuf::from(".") } else { way })
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    struct SnapshotFolders {
        _temp: tempfile::TempDir,
        from: PathBuf,
        to: PathBuf,
    }

    fn bench() -> SnapshotFolders {
        let temp = tempfile::tempdir().unwrap();
        let (from, to) = (temp.path().join("from"), temp.path().join("to"));
        fs::create_dir(&from).unwrap();
        SnapshotFolders { _temp: temp, from, to }
    }

    fn names(folder: &Path) -> Vec<String> {
        let mut names: Vec<String> = fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn a_snapshot_does_not_change_and_has_no_drafts() {
        let SnapshotFolders { _temp, from, to } = bench();
        assert!(FileStamps::of(&from).unwrap().is_empty());
        fs::create_dir(from.join("step-1")).unwrap();
        fs::write(from.join("step-1/model"), "one").unwrap();
        fs::write(from.join("step-1/.hidden"), "a part of it").unwrap();
        fs::write(from.join(".step-2"), "half").unwrap();
        symlink("step-1", from.join("latest")).unwrap();
        let mut snapshot = Snapshot::take(&from, &to).unwrap();
        // The command goes on, and keeps to the rule.
        fs::write(from.join(".next"), "two").unwrap();
        fs::rename(from.join(".next"), from.join("step-1/model")).unwrap();
        assert_eq!(names(&to), ["latest", "step-1"]);
        assert_eq!(names(&to.join("step-1")), [".hidden", "model"]);
        assert_eq!(fs::read_to_string(to.join("latest/model")).unwrap(), "one");
        assert!(snapshot.remove_incomplete().unwrap().is_empty());
        assert_ne!(*snapshot.stamps(), FileStamps::of(&from).unwrap());
        fs::remove_dir_all(&from).unwrap();
        assert!(snapshot.remove_incomplete().unwrap().is_empty());
        drop(snapshot);
        assert!(!to.exists());
    }

    #[test]
    fn files_that_are_still_written_are_left_out_and_the_rest_is_kept() {
        let SnapshotFolders { _temp, from, to } = bench();
        for folder in ["step-1", "step-2"] {
            fs::create_dir(from.join(folder)).unwrap();
            fs::write(from.join(folder).join("model"), folder).unwrap();
        }
        let mut files = ["metrics", "step-2/state"].map(|name| fs::File::create(from.join(name)).unwrap());
        let mut snapshot = Snapshot::take(&from, &to).unwrap();
        for file in &mut files {
            file.write_all(b"more").unwrap();
        }
        let out: Vec<PathBuf> = snapshot.remove_incomplete().unwrap().into_iter().collect();
        assert_eq!(out, [PathBuf::from("metrics"), PathBuf::from("step-2")]);
        assert_eq!(
            (names(&to), names(&to.join("step-1"))),
            (vec!["step-1".to_owned()], vec!["model".to_owned()])
        );
        let kept = snapshot.stamps().clone();
        assert!(kept.has_new_files_since(&FileStamps::default()) && !kept.has_new_files_since(&kept));
        drop(snapshot);

        let mut whole = Snapshot::take(&from, &to).unwrap();
        assert!(whole.remove_incomplete().unwrap().is_empty() && whole.stamps().has_new_files_since(&kept));
        assert_eq!(whole.stamps().written_since(1, (0, 0)).len(), 4);
        assert!(whole.stamps().written_since(u64::MAX >> 1, (0, 0)).is_empty());
    }
}
