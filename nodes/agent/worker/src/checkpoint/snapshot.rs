//! Captures versions of files in a private directory, so that they can be stored while their command keeps running.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    time::Instant,
};

use tidegate_os::{closed_folders::remove_folder, large_files::clone_file};
use tidegate_store::Digest;

use super::listing::{FileStamp, FileStamps};
use crate::{
    folder::{DiskSpace, ignore_absent, make},
    link::open_log,
};

/// The chunk size for copies, in bytes. After each chunk, a copy is abandoned if its source has changed or its deadline
/// has passed.
const CHUNK_BYTES: u64 = 16 << 20;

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
            // The files are deleted later, together with the parent directory.
            tracing::debug!(%error, directory = %self.0.display(), "cannot delete the files of a checkpoint yet");
        }
    }
}

/// How a snapshot holds a version of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CaptureMethod {
    /// A clone if the file system supports cloning, and otherwise a copy.
    Copy,
    /// A hard link, which survives a rename or a deletion. The snapshot is abandoned if the file is overwritten.
    Link,
    /// A hard link to a file that only grows. Its first bytes are copied when it is read.
    Prefix,
    /// The file stays in the shared directory, which is in the datastore already.
    InPlace,
}

#[derive(Debug)]
pub(super) struct CapturedFile {
    pub(super) method: CaptureMethod,
    pub(super) place: PathBuf,
    pub(super) stamp: FileStamp,
}

#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) directory: ScratchDirectory,
    pub(super) stamps: FileStamps,
    /// The files that are not stored yet.
    pub(super) files: BTreeMap<String, CapturedFile>,
}

impl Snapshot {
    pub(super) fn new(directory: PathBuf) -> io::Result<Self> {
        Ok(Self {
            directory: ScratchDirectory::make(directory)?,
            stamps: FileStamps::new(),
            files: BTreeMap::new(),
        })
    }

    /// Captures the version of a file that `wanted` describes, unless an earlier try has done so. Returns `false` if
    /// that version is gone, or `deadline` has passed.
    pub(super) fn capture(
        &mut self,
        path: &str,
        wanted: CapturedFile,
        deadline: Option<Instant>,
    ) -> io::Result<bool> {
        let CapturedFile { method, place: source, stamp } = wanted;
        if self.files.get(path).is_some_and(|file| file.stamp == stamp && file.method == method) {
            return Ok(true);
        }

        // Discard an older capture. Each is named by the hash of its path, so the private directory needs no subdirectories.
        self.files.remove(path);
        let place = self.directory.0.join(Digest::of(path.as_bytes()).hex());
        ignore_absent(fs::remove_file(&place))?;

        let captured = match method {
            CaptureMethod::Copy => copy(&source, &place, &stamp, deadline),
            // `Prefix` is a hard link to a growing file, of which only the present length is read later.
            CaptureMethod::Link | CaptureMethod::Prefix => link(&source, &place, &stamp, method),
            // The file is in the datastore already.
            CaptureMethod::InPlace => Ok(true),
        };

        // An error counts only if the file is still as it was listed. Otherwise the change of the file has caused it.
        match captured {
            Ok(true) => {
                let place = if method == CaptureMethod::InPlace { source } else { place };
                self.files.insert(path.to_owned(), CapturedFile { method, place, stamp });
                Ok(true)
            }
            Err(error) if FileStamp::of(&source).is_ok_and(|now| now == stamp) => {
                Err(io::Error::new(error.kind(), format!("cannot take a snapshot of `{path}`: {error}")))
            }
            Ok(false) | Err(_) => Ok(false),
        }
    }

    /// Returns the path of the first file that is held without a copy and was written to since it was captured, if any.
    pub(super) fn find_overwritten(&self) -> Option<&str> {
        let is_overwritten = |file: &CapturedFile| {
            matches!(file.method, CaptureMethod::Link | CaptureMethod::InPlace)
                && !FileStamp::of(&file.place).is_ok_and(|now| now == file.stamp)
        };
        self.files.iter().find(|(_, file)| is_overwritten(file)).map(|(path, _)| path.as_str())
    }
}

/// Links `target` to `source`. Returns `false` if that is no longer the version with `stamp`.
fn link(source: &Path, target: &Path, stamp: &FileStamp, method: CaptureMethod) -> io::Result<bool> {
    fs::hard_link(source, target)?;
    let linked = FileStamp::of(target)?;

    // A file of which only the prefix is wanted may have grown.
    Ok(linked == *stamp || (method == CaptureMethod::Prefix && linked.inode == stamp.inode))
}

/// Copies `source` to `target`. Returns `false` if it is no longer the version with `stamp`, or `deadline` has passed.
fn copy(source: &Path, target: &Path, stamp: &FileStamp, deadline: Option<Instant>) -> io::Result<bool> {
    // This opens any file that a run controls, without following a link or waiting for a pipe.
    let source = open_log(source)?;
    let mut copy = File::create_new(target)?;
    let is_current = || source.metadata().map(|found| stamp.matches(&found));
    if !is_current()? {
        return Ok(false);
    }

    // A copy-on-write clone takes neither time nor space, if the file system supports it.
    if clone_file(&source, &copy) {
        return is_current();
    }

    // Refuse a large copy that would take more than half of the free disk, because the command needs the space more than the
    // snapshot does.
    if stamp.size > CHUNK_BYTES && DiskSpace::of(target)?.is_less_than(stamp.size.saturating_mul(2)) {
        return Err(io::Error::new(
            io::ErrorKind::StorageFull,
            "the node's disk has too little space for a copy",
        ));
    }

    // Copy in chunks, to give up early if the source changes or the time is over.
    loop {
        let copied = io::copy(&mut (&source).take(CHUNK_BYTES), &mut copy)?;
        if !is_current()? || deadline.is_some_and(|deadline| Instant::now() > deadline) {
            return Ok(false);
        }
        if copied < CHUNK_BYTES {
            return Ok(true);
        }
    }
}
