//! Lists the entries of a snapshot, each with a stamp that changes when the entry does.

use std::{
    collections::BTreeMap,
    fs::{self, Metadata},
    io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};
use tidegate_store::{
    EntryMetadata, FileVersion, FolderVisitor, FoundKind, UnreadableFolder, WalkOrder, WalkedEntry,
    checkpoint::{OUTPUTS, WORKING_COPY, is_reserved_name},
    has_vanished, is_placeholder, open_root, walk_folder,
};

use super::ledger::CheckpointLedger;
use crate::{folder::AttemptFolder, workdir::Excess};

/// The stamp of each entry, by its path in a save.
pub(super) type FileStamps = BTreeMap<String, FileStamp>;

/// The kind and the [`FileVersion`] of an entry, as the ledger stores them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileStamp {
    pub(super) kind: StampKind,
    pub(super) inode: u64,
    pub(super) size: u64,
    /// The modification time, in nanoseconds since the Unix epoch.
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
    /// A socket, a pipe, a device, or an entry whose name is not UTF-8.
    Unsupported,
    /// A file or directory of the code that the run has deleted.
    Deleted,
    /// A part of the working directory that is not stored.
    Omitted,
}

impl FileStamp {
    pub(super) fn without_file(kind: StampKind) -> Self {
        Self { kind, inode: 0, size: 0, modified: 0 }
    }

    pub(super) fn of(place: &Path) -> io::Result<Self> {
        Self::from_metadata(place, &fs::symlink_metadata(place)?)
    }

    pub(super) fn from_metadata(place: &Path, found: impl Into<EntryMetadata>) -> io::Result<Self> {
        let found = found.into();
        let kind = match found.kind {
            _ if place.file_name().is_some_and(|name| name.to_str().is_none()) => StampKind::Unsupported,
            FoundKind::Folder => StampKind::Directory,
            FoundKind::File => StampKind::File { executable: found.is_executable() },
            FoundKind::Link => {
                StampKind::Link { target: fs::read_link(place)?.to_string_lossy().into_owned() }
            }
            FoundKind::Socket | FoundKind::Pipe | FoundKind::Device => StampKind::Unsupported,
        };
        Ok(Self::with_version(kind, found.version))
    }

    fn with_version(kind: StampKind, version: FileVersion) -> Self {
        Self { kind, inode: version.inode, size: version.size, modified: version.modified_nanos() }
    }

    pub(super) fn is_file(&self) -> bool {
        matches!(self.kind, StampKind::File { .. })
    }

    /// Returns `true` if `found`, the metadata of an open file, still describes the version that has this stamp.
    pub(super) fn matches(&self, found: &Metadata) -> bool {
        *self == Self::with_version(self.kind.clone(), FileVersion::of(found))
    }
}

/// Returns the current time as a file time, in nanoseconds since the Unix epoch.
pub(super) fn read_clock() -> i64 {
    measure_age(0).map_or(0, |age| age.as_nanos() as i64)
}

/// Returns the time elapsed since `modified`, a file time in nanoseconds since the Unix epoch. Returns `None` if it is
/// in the future.
pub(super) fn measure_age(modified: i64) -> Option<Duration> {
    SystemTime::now().duration_since(UNIX_EPOCH + Duration::from_nanos(modified.max(0).cast_unsigned())).ok()
}

/// A listing of the checkpoint directory and the working copy. If two listings are equal, nothing has changed between
/// them.
#[derive(Debug, Default)]
pub(super) struct DirectoryListing {
    pub(super) stamps: FileStamps,
    /// The modification time of the directory itself, in nanoseconds since the Unix epoch. It changes when a top-level
    /// name is added or removed.
    pub(super) modified: i64,
    /// The top-level names of the checkpoint directory that are skipped, because saves use them.
    pub(super) reserved: Vec<String>,
    pub(super) excess: Option<Excess>,
}

impl DirectoryListing {
    pub(super) fn read(folder: &AttemptFolder, ledger: &CheckpointLedger) -> io::Result<Self> {
        let mut listing = Self::default();
        if let Some(copy) = &ledger.working_copy {
            copy.scan(folder, &ledger.missing, &mut listing)?;
        }
        ignore_vanished(listing.add_directory(&ledger.directory(folder)))?;
        // A placeholder comes with the code of every attempt, and would count as the program's first save.
        if ledger.project_directory.is_some() {
            listing.stamps.retain(|path, _| !is_placeholder(path));
        }
        Ok(listing)
    }

    fn add_directory(&mut self, directory: &Path) -> io::Result<()> {
        self.modified = FileVersion::of(&fs::metadata(directory)?).modified_nanos();
        StampCollector { directory, above: "", stamps: &mut self.stamps, reserved: Some(&mut self.reserved) }
            .collect()
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.modified == other.modified && self.stamps == other.stamps
    }
}

/// Returns the paths of the working directory that have a stamp of `kind`.
pub(super) fn list_working_paths(stamps: &FileStamps, kind: &StampKind) -> Vec<String> {
    let paths = stamps.iter().filter(|(_, stamp)| stamp.kind == *kind).map(|(path, _)| path);
    paths.filter_map(|path| path.strip_prefix(WORKING_COPY)).map(str::to_owned).collect()
}

/// Lists the named outputs by their paths in a save.
pub(super) fn list_outputs(folder: &AttemptFolder, outputs: &[String]) -> io::Result<FileStamps> {
    let mut stamps = FileStamps::new();
    for name in outputs {
        let place = folder.output(name);
        if fs::symlink_metadata(&place).is_ok_and(|found| found.is_dir()) {
            let above = &format!("{OUTPUTS}/{name}/");
            ignore_vanished(
                StampCollector { directory: &place, above, stamps: &mut stamps, reserved: None }.collect(),
            )?;
        }
    }
    Ok(stamps)
}

/// Stamps all entries of `directory`, whose paths in a save begin with `above`.
struct StampCollector<'a> {
    directory: &'a Path,
    above: &'a str,
    stamps: &'a mut FileStamps,
    /// The list for the top-level names that saves use, if those are to be skipped.
    reserved: Option<&'a mut Vec<String>>,
}

impl StampCollector<'_> {
    fn collect(mut self) -> io::Result<()> {
        walk_folder(&open_root(self.directory)?, WalkOrder::DepthFirst, (), &mut self)
    }
}

impl FolderVisitor for StampCollector<'_> {
    type Context = ();
    type Error = io::Error;

    fn visit(&mut self, entry: &WalkedEntry<'_>, _above: &()) -> io::Result<Option<()>> {
        if let Some(reserved) = &mut self.reserved
            && !entry.path.contains('/')
            && is_reserved_name(&entry.path)
        {
            reserved.push(entry.path.clone());
            return Ok(None);
        }

        let place = self.directory.join(entry.exact_path());
        let stamp = match entry.inspect().and_then(|found| FileStamp::from_metadata(&place, found)) {
            Err(error) if has_vanished(&error) => return Ok(None),
            stamp => stamp?,
        };
        let is_directory = stamp.kind == StampKind::Directory;
        self.stamps.insert(format!("{}{}", self.above, entry.path), stamp);
        Ok(is_directory.then_some(()))
    }

    fn fail(&mut self, folder: UnreadableFolder<'_>, _context: &()) -> io::Result<()> {
        ignore_vanished(Err(folder.error))?;
        // The directory is gone, and with it what has been found below.
        let gone = format!("{}{}", self.above, folder.path);
        self.stamps.remove(&gone);
        // In the order of paths, `0` comes right after `/`.
        self.stamps.extract_if(format!("{gone}/")..format!("{gone}0"), |_, _| true).for_each(drop);
        Ok(())
    }
}

/// Ignores the error for an entry that no longer exists, because the command deletes and replaces entries while they
/// are listed.
fn ignore_vanished(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if has_vanished(&error) => Ok(()),
        result => result,
    }
}

impl CheckpointLedger {
    /// Returns the path at which the agent finds the checkpoint directory.
    pub(super) fn directory(&self, folder: &AttemptFolder) -> PathBuf {
        match (&self.shared_directory, &self.project_directory) {
            (Some(shared), _) => shared.clone(),
            (None, Some(path)) => folder.work().join(path),
            (None, None) if self.is_beside_work => folder.checkpoint_beside_work(),
            (None, None) => folder.checkpoint(),
        }
    }

    /// Returns the location on this node of the entry that has `path` in a save.
    pub(super) fn resolve(&self, folder: &AttemptFolder, path: &str) -> PathBuf {
        if let Some(rest) = path.strip_prefix(WORKING_COPY) {
            return folder.work().join(rest);
        }
        match path.split_once('/') {
            Some((OUTPUTS, rest)) => folder.output(rest),
            _ => self.directory(folder).join(path),
        }
    }
}
