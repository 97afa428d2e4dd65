//! The files of a checkpoint at one moment, while its command goes on: hard links to them, in a directory of ours.
//!
//! A file that the command replaces or deletes later is still whole here. One that it writes to changes its stamp.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use tidegate_os::closed_folders::remove_folder;
use tidegate_store::{
    Digest,
    checkpoint::{OUTPUTS, SavedRole, WORKING_COPY},
};

use super::ledger::CheckpointLedger;
use crate::folder::{AttemptFolder, ignore_absent, make};

/// How often to start again when the directory changes while its files are linked.
const TAKE_TRIES: usize = 10;

/// The stamp of each entry, by its path in a save.
pub(super) type FileStamps = BTreeMap<String, FileStamp>;

/// Tells one version of an entry from another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileStamp {
    pub(super) kind: StampKind,
    pub(super) inode: u64,
    pub(super) size: u64,
    /// Nanoseconds since 1970.
    pub(super) modified: i64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum StampKind {
    Directory,
    File {
        executable: bool,
    },
    Link {
        target: String,
    },
    /// A socket, a pipe or a device, or its name is not UTF-8.
    Unsupported,
}

impl FileStamp {
    pub(super) fn of(place: &Path) -> io::Result<Self> {
        let found = fs::symlink_metadata(place)?;
        let kind = match found.file_type() {
            _ if place.file_name().is_some_and(|name| name.to_str().is_none()) => StampKind::Unsupported,
            kind if kind.is_dir() => StampKind::Directory,
            kind if kind.is_file() => StampKind::File { executable: found.mode() & 0o100 != 0 },
            kind if kind.is_symlink() => {
                StampKind::Link { target: fs::read_link(place)?.to_string_lossy().into_owned() }
            }
            _ => StampKind::Unsupported,
        };
        let modified = found.mtime().saturating_mul(1_000_000_000).saturating_add(found.mtime_nsec());
        Ok(Self { kind, inode: found.ino(), size: found.size(), modified })
    }

    pub(super) fn is_file(&self) -> bool {
        matches!(self.kind, StampKind::File { .. })
    }
}

/// The entries with this role, without directories.
pub(super) fn with_role(stamps: &FileStamps, role: SavedRole) -> impl Iterator<Item = (&String, &FileStamp)> {
    stamps
        .iter()
        .filter(move |(path, stamp)| stamp.kind != StampKind::Directory && SavedRole::of(path) == role)
}

/// Where an entry of a save is in the attempt's folder.
pub(super) fn resolve_entry_path(folder: &AttemptFolder, path: &str) -> PathBuf {
    if let Some(rest) = path.strip_prefix(WORKING_COPY) {
        return folder.work().join(rest);
    }
    match path.split_once('/') {
        Some((OUTPUTS, rest)) => folder.output(rest),
        _ => folder.checkpoint().join(path),
    }
}

/// Lists the ledger's working copy, the checkpoint directory and these outputs. The outputs come last, so that they contain at
/// least the work that the checkpoint counts as done. Notes name the files that are left out.
pub(super) fn scan(
    folder: &AttemptFolder,
    outputs: &[String],
    ledger: &CheckpointLedger,
    notes: &mut Vec<String>,
) -> io::Result<FileStamps> {
    let mut stamps = match &ledger.working_copy {
        Some(copy) => copy.scan(&folder.work(), notes)?,
        None => FileStamps::new(),
    };
    ignore_absent(add_entries(&folder.checkpoint(), "", &mut stamps))?;
    for name in outputs {
        let place = folder.output(name);
        if fs::symlink_metadata(&place).is_ok_and(|found| found.is_dir()) {
            ignore_absent(add_entries(&place, &format!("{OUTPUTS}/{name}/"), &mut stamps))?;
        }
    }
    Ok(stamps)
}

pub(super) fn add_entries(directory: &Path, above: &str, stamps: &mut FileStamps) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = format!("{above}{}", entry.file_name().to_string_lossy());
        // Top-level names with a dot are drafts. `torch.distributed.checkpoint` cannot load its files without `.metadata`.
        if above.is_empty() && path.starts_with('.') && path != ".metadata" {
            continue;
        }
        ignore_absent(FileStamp::of(&entry.path()).and_then(|stamp| {
            if stamp.kind == StampKind::Directory {
                add_entries(&entry.path(), &format!("{path}/"), stamps)?;
            }
            stamps.insert(path, stamp);
            Ok(())
        }))?;
    }
    Ok(())
}

/// A directory that is deleted on drop.
#[derive(Debug)]
pub(super) struct ScratchDirectory(pub(super) PathBuf);

impl ScratchDirectory {
    pub(super) fn make(path: PathBuf) -> io::Result<Self> {
        remove_folder(&path).and_then(|()| make(&path)).map(|()| Self(path))
    }
}

impl Drop for ScratchDirectory {
    fn drop(&mut self) {
        if let Err(error) = remove_folder(&self.0) {
            // It is deleted with the directory above.
            tracing::debug!(%error, directory = %self.0.display(), "cannot delete the files of a checkpoint yet");
        }
    }
}

#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) directory: ScratchDirectory,
    pub(super) stamps: FileStamps,
}

impl Snapshot {
    /// Links the program's state, and the other files that differ from those that are `stored`.
    ///
    /// # Errors
    ///
    /// The system's error; `WouldBlock` if the directory changes too fast.
    pub(super) fn take(
        folder: &AttemptFolder,
        outputs: &[String],
        stored: &CheckpointLedger,
    ) -> io::Result<Snapshot> {
        for _ in 0..TAKE_TRIES {
            let mut snapshot = Snapshot {
                directory: ScratchDirectory::make(folder.linked())?,
                stamps: scan(folder, outputs, stored, &mut Vec::new())?,
            };
            if snapshot.link_all(folder, &stored.stamps)? {
                return Ok(snapshot);
            }
        }
        Err(io::Error::new(
            io::ErrorKind::WouldBlock,
            "its files are replaced faster than they can be linked",
        ))
    }

    /// Returns whether no state was replaced or deleted since it was listed.
    fn link_all(&mut self, folder: &AttemptFolder, stored: &FileStamps) -> io::Result<bool> {
        let mut state = Vec::new();
        let mut others = Vec::new();
        for (path, stamp) in self.stamps.iter().filter(|(_, stamp)| stamp.is_file()) {
            match SavedRole::of(path) {
                SavedRole::State => state.push((path, stamp)),
                _ if stored.get(path) == Some(stamp) => {}
                _ => others.push(path.clone()),
            }
        }
        // The newest is the most likely to be replaced next.
        state.sort_unstable_by_key(|(_, stamp)| std::cmp::Reverse(stamp.modified));
        for (path, stamp) in state {
            if self.make_link(folder, path)?.is_none_or(|linked| linked.inode != stamp.inode) {
                return Ok(false);
            }
        }
        for path in others {
            match self.make_link(folder, &path)? {
                Some(linked) => self.stamps.insert(path, linked),
                None => self.stamps.remove(&path),
            };
        }
        Ok(true)
    }

    fn make_link(&self, folder: &AttemptFolder, path: &str) -> io::Result<Option<FileStamp>> {
        match fs::hard_link(resolve_entry_path(folder, path), self.link(path)) {
            Ok(()) => FileStamp::of(&self.link(path)).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io::Error::new(error.kind(), format!("cannot link `{path}`: {error}"))),
        }
    }

    /// Our link to the file with this path.
    pub(super) fn link(&self, path: &str) -> PathBuf {
        self.directory.0.join(Digest::of(path.as_bytes()).hex())
    }

    /// Whether a file was written to since it was listed.
    pub(super) fn has_changed(&self, path: &str) -> bool {
        FileStamp::of(&self.link(path)).ok().as_ref() != self.stamps.get(path)
    }
}
