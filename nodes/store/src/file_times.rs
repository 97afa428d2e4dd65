//! The modification times of the entries of a tree. They are stored beside it, so equal folders keep equal digests.

use std::io;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::fs::{AtFlags, Timespec, Timestamps, UTIME_OMIT, statat, utimensat};

use crate::{Digest, FolderTree, TreeEntry, TreeError, TreeKind, beneath};

const NANOS: i64 = 1_000_000_000;
/// Top-level names with a dot, but for `.metadata`, are never part of a checkpoint, so this one is free.
const IN_CHECKPOINT: &str = ".tidegate-times";

/// Nanoseconds since 1970, in the order of the tree's entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileTimes(pub(crate) Vec<i64>);

impl FileTimes {
    /// The most bytes of encoded times.
    pub const MAX_BYTES: u64 = 4 << 20;

    /// Reads the times in the folder from which the tree was made.
    pub fn read(tree: &FolderTree, folder: &Path) -> io::Result<FileTimes> {
        let root = beneath::open_root(folder)?;
        let time = |entry: &TreeEntry| {
            // A tree has links that leave its folder as what they lead to.
            let is_link = matches!(entry.kind, TreeKind::Symlink { .. });
            let flags = if is_link { AtFlags::SYMLINK_NOFOLLOW } else { AtFlags::empty() };
            let found = statat(&root, entry.path.as_str(), flags)?;
            Ok(found.st_mtime.saturating_mul(NANOS).saturating_add(found.st_mtime_nsec as i64))
        };
        tree.entries().iter().map(time).collect::<io::Result<_>>().map(FileTimes)
    }

    /// For a tree without times: the same for all entries, and earlier than that of any file that is written from now on.
    pub fn just_before_now(tree: &FolderTree) -> FileTimes {
        FileTimes(vec![now() - 2 * NANOS; tree.entries().len()])
    }

    pub fn encode(&self) -> Vec<u8> {
        rmp_serde::to_vec(&self.0).expect("numbers always have an encoding")
    }

    /// Decodes the times of this tree.
    pub fn decode(bytes: &[u8], tree: &FolderTree) -> io::Result<FileTimes> {
        let fits = |times: &Vec<i64>| times.len() == tree.entries().len();
        let times =
            (bytes.len() as u64 <= Self::MAX_BYTES).then(|| rmp_serde::from_slice(bytes).ok()).flatten();
        let wrong = || {
            io::Error::new(
                io::ErrorKind::InvalidData,
                "they are not one number for each entry of the directory",
            )
        };
        times.filter(fits).map(FileTimes).ok_or_else(wrong)
    }

    /// Sets the times in a folder to which the tree was written. Times from a clock that is ahead are moved to the present in
    /// their order: otherwise they would be newer than what is written next.
    pub fn apply(&self, tree: &FolderTree, folder: &Path) -> io::Result<()> {
        let root = beneath::open_root(folder)?;
        let now = now();
        let mut ahead: Vec<i64> = self.0.iter().copied().filter(|time| *time > now).collect();
        ahead.sort_unstable();
        ahead.dedup();
        for (entry, time) in tree.entries().iter().zip(&self.0) {
            let time = ahead.binary_search(time).map_or(*time, |rank| now - (ahead.len() - rank) as i64);
            let times = Timestamps {
                last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
                last_modification: Timespec {
                    tv_sec: time.div_euclid(NANOS),
                    tv_nsec: time.rem_euclid(NANOS),
                },
            };
            utimensat(&root, entry.path.as_str(), &times, AtFlags::SYMLINK_NOFOLLOW)?;
        }
        Ok(())
    }

    /// The tree of a checkpoint as it is stored: with one more file, whose content is the encoded times.
    pub fn join_checkpoint(tree: &FolderTree, times: &[u8]) -> Result<FolderTree, TreeError> {
        let kind = TreeKind::File { digest: Digest::of(times), size: times.len() as u64, executable: false };
        FolderTree::new([tree.entries(), &[TreeEntry { path: IN_CHECKPOINT.to_owned(), kind }]].concat())
    }

    /// The files of a stored checkpoint, and the blob with their times. Those of earlier releases have none.
    pub fn split_checkpoint(stored: &FolderTree) -> Result<(FolderTree, Option<Digest>), TreeError> {
        let Some(TreeKind::File { digest, .. }) = stored.get(IN_CHECKPOINT) else {
            return Ok((stored.clone(), None));
        };
        let files = stored.entries().iter().filter(|entry| entry.path != IN_CHECKPOINT);
        Ok((FolderTree::new(files.cloned().collect())?, Some(*digest)))
    }
}

fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}
