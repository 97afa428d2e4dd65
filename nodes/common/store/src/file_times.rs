//! The modification times of the entries of a tree. They are stored beside it, so equal folders keep equal digests.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use crate::beneath::set_modified;
use crate::local_names::LocalPaths;
use crate::{Digest, FolderTree, TreeEntry, TreeError, TreeKind, beneath};

const NANOS: i64 = 1_000_000_000;
/// The name of the file with the times in a stored checkpoint. A checkpoint has no top-level name with the prefix
/// `.tidegate-`, so this one is free.
const IN_CHECKPOINT: &str = ".tidegate-times";
/// The maximum length of the steps in which the kernel's clock for file times advances.
const MAX_TICK_MILLIS: i64 = 10;
/// The maximum number of the newest entries for which it is worth waiting for the clock's next tick.
const MAX_WAITS: usize = 100;

/// The modification times of a tree's entries, in nanoseconds since 1970 and in the order of the entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileTimes(pub(crate) Vec<i64>);

impl FileTimes {
    /// The maximum size of the encoded times, in bytes.
    pub const MAX_BYTES: u64 = 4 << 20;

    /// Reads the times in the folder from which the tree was made.
    pub fn read(tree: &FolderTree, folder: &Path) -> io::Result<FileTimes> {
        FileTimes::read_located(tree, folder, &|path| path.into())
    }

    /// Reads the times like [`FileTimes::read`], for a tree with entries from several places. `locate` returns where an
    /// entry is: in `folder`, or at an absolute path.
    ///
    /// # Errors
    /// As [`FileTimes::read`].
    pub fn read_located(
        tree: &FolderTree,
        folder: &Path,
        locate: &dyn Fn(&str) -> PathBuf,
    ) -> io::Result<FileTimes> {
        let root = beneath::open_root(folder)?;
        let time = |entry: &TreeEntry| {
            // A tree stores a symlink that leaves its directory as the link's target, so follow symlinks unless the
            // entry is one.
            let is_link = matches!(entry.kind, TreeKind::Symlink { .. });
            beneath::read_modified(&root, &locate(&entry.path), is_link)
        };
        tree.entries().iter().map(time).collect::<io::Result<_>>().map(FileTimes)
    }

    /// Returns times for a tree that has none: the same for all entries, and earlier than that of any file that is
    /// written from now on.
    pub fn just_before_now(tree: &FolderTree) -> FileTimes {
        FileTimes(vec![now() - 2 * NANOS; tree.entries().len()])
    }

    /// Returns times that only hold the place of those of `tree`, and are the same at every call.
    pub fn unknown(tree: &FolderTree) -> FileTimes {
        FileTimes(vec![0; tree.entries().len()])
    }

    /// Returns the time of each entry of the tree, in seconds since 1970.
    pub fn list_seconds(&self) -> Vec<u64> {
        self.0.iter().map(|time| (time / NANOS).max(0).cast_unsigned()).collect()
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
        let local = LocalPaths::of(tree);
        let mut entries = tree.entries().iter().zip(self.clamp_to_present());
        entries.try_for_each(|(entry, time)| set_modified(&root, local.get(&entry.path), time))
    }

    /// Sets the times like [`apply`](Self::apply), but also gives the change times (`ctime`) the order of the
    /// modification times. A change time cannot be set, so the newest entries wait for the clock.
    #[cfg(unix)]
    pub fn apply_in_order(&self, tree: &FolderTree, folder: &Path) -> io::Result<()> {
        use rustix::fs::{AtFlags, statat};
        let root = beneath::open_root(folder)?;
        let paths = tree.entries().iter().map(|entry| entry.path.as_str());
        let mut entries: Vec<(i64, &str)> = self.clamp_to_present().into_iter().zip(paths).collect();
        entries.sort_unstable();
        let follows_pause = |index: &usize| {
            entries[*index].0.saturating_sub(entries[*index - 1].0) > MAX_TICK_MILLIS * 1_000_000
        };
        let waiting: Vec<usize> = (1..entries.len()).rev().filter(follows_pause).take(MAX_WAITS).collect();
        let read_change_time = |path: &str| {
            statat(&root, path, AtFlags::SYMLINK_NOFOLLOW).map(|found| (found.st_ctime, found.st_ctime_nsec))
        };
        for (index, (time, path)) in entries.iter().enumerate() {
            set_modified(&root, path, *time)?;
            let max_waits = if waiting.contains(&index) { MAX_TICK_MILLIS } else { 0 };
            for _ in 0..max_waits {
                if read_change_time(path)? > read_change_time(entries[index - 1].1)? {
                    break;
                }
                std::thread::sleep(std::time::Duration::from_millis(1));
                set_modified(&root, path, *time)?;
            }
        }
        Ok(())
    }

    fn clamp_to_present(&self) -> Vec<i64> {
        let now = now();
        let mut ahead: Vec<i64> = self.0.iter().copied().filter(|time| *time > now).collect();
        ahead.sort_unstable();
        ahead.dedup();
        let clamp =
            |time: &i64| ahead.binary_search(time).map_or(*time, |rank| now - (ahead.len() - rank) as i64);
        self.0.iter().map(clamp).collect()
    }

    /// Returns the tree of a checkpoint as it is stored: `tree` with one more file, whose content is the encoded
    /// `times`.
    pub fn join_checkpoint(tree: &FolderTree, times: &[u8]) -> Result<FolderTree, TreeError> {
        let kind = TreeKind::File { digest: Digest::of(times), size: times.len() as u64, executable: false };
        FolderTree::new([tree.entries(), &[TreeEntry { path: IN_CHECKPOINT.to_owned(), kind }]].concat())
    }

    /// Splits a stored checkpoint into its files and the digest of the blob with their times. Checkpoints of earlier
    /// releases have no such blob.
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
