//! Lists the directory of a session. An entry that cannot be stored is reported, and never fails the listing.

use std::{collections::BTreeMap, ffi::OsString, io, path::Path};

use tidegate_store::{
    FolderNames, FolderVisitor, UnreadableFolder, WalkOrder, WalkedEntry,
    checkpoint::{SavedEntry, is_reserved_name},
    has_vanished, open_root, walk_folder,
};
use tidegate_types::sorting::CompactSort;

use super::listing::{FileStamp, FileStamps, StampKind};

/// The most entries that are listed. The record of twice as many would exceed the size of a stored directory.
const MAX_ENTRIES: usize = 100_000;
/// The most entries that are stored, including those that an incomplete listing keeps.
const MAX_KEPT_ENTRIES: usize = MAX_ENTRIES + MAX_ENTRIES / 4;
/// The longest path and the deepest nesting that are listed. Both leave room below the limits of a stored directory.
const MAX_PATH_BYTES: usize = 3500;
const MAX_DEPTH: usize = 200;

/// The permission bits of files and directories, by path. They are no part of a stamp, because a change of them needs no
/// new copy of the content.
#[derive(Debug, Default)]
pub(super) struct FileModes(BTreeMap<String, u16>);

impl FileModes {
    /// Returns `true` if one of `entries` now has another mode.
    pub(super) fn differ_from(&self, entries: &[SavedEntry]) -> bool {
        entries.iter().any(|entry| self.0.get(&entry.path).is_some_and(|mode| entry.mode != Some(*mode)))
    }

    /// Sets the modes of `entries`. One that could not be listed keeps its stored mode.
    pub(super) fn apply_to(&self, entries: &mut [SavedEntry]) {
        for entry in entries {
            entry.mode = self.0.get(&entry.path).copied().or(entry.mode);
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct SessionListing {
    pub(super) stamps: FileStamps,
    pub(super) modes: FileModes,
    /// The paths at and below which the listing is incomplete, each with the reason.
    pub(super) skipped: BTreeMap<String, String>,
    /// One of the stored entries that are kept although they were not found.
    pub(super) kept: Option<String>,
}

impl SessionListing {
    /// Lists `root` level by level, so that a huge environment or data set cannot displace the notebooks above it.
    pub(super) fn read(root: &Path) -> io::Result<Self> {
        let mut walk = SessionWalk { root, listing: Self::default() };
        walk_folder(&open_root(root)?, WalkOrder::ByLevel, (), &mut walk)?;
        Ok(walk.listing)
    }

    /// Records why `path` is skipped, unless it has just been deleted or replaced.
    pub(super) fn skip(&mut self, path: String, error: &io::Error) {
        if !has_vanished(error) {
            self.skipped.insert(path, error.to_string());
        }
    }

    /// Adds the `stored` entries that an incomplete listing lacks. They may be below a skipped path, or have moved there,
    /// so none counts as deleted.
    ///
    /// Notes in `self.kept` one such entry that is below no skipped path, for a warning. If the listing gets too long, new
    /// entries are dropped and reported as skipped.
    pub(super) fn keep_unlisted(&mut self, stored: &FileStamps) {
        if self.skipped.is_empty() {
            return;
        }
        // A directory comes before its content, so it is added in time for `has_parent`. An entry cannot be kept if its
        // parent is no directory any more, or if Tidegate uses its top-level name itself.
        for (path, stamp) in stored {
            let top = path.split('/').next().unwrap_or(path);
            let is_directory = |parent: &str| {
                self.stamps.get(parent).is_some_and(|found| found.kind == StampKind::Directory)
            };
            let has_parent = path.rsplit_once('/').is_none_or(|(parent, _)| is_directory(parent));
            if self.stamps.contains_key(path) || is_reserved_name(top) || !has_parent {
                continue;
            }
            self.stamps.insert(path.clone(), stamp.clone());
            let mut prefixes = path.match_indices('/').map(|(end, _)| &path[..end]).chain([path.as_str()]);
            if self.kept.is_none() && !prefixes.any(|prefix| self.skipped.contains_key(prefix)) {
                self.kept = Some(path.clone());
            }
        }

        // The deepest new entries make room for the stored ones.
        let excess = self.stamps.len().saturating_sub(MAX_KEPT_ENTRIES);
        if excess > 0 {
            let mut new: Vec<String> =
                self.stamps.keys().filter(|path| !stored.contains_key(*path)).cloned().collect();
            new.compact_sort_by_key(|path| std::cmp::Reverse(path.matches('/').count()));
            for path in new.into_iter().take(excess) {
                self.stamps.remove(&path);
                let parent = path.rsplit_once('/').map_or(&*path, |(parent, _)| parent);
                self.skipped
                    .insert(parent.to_owned(), format!("a session keeps at most {MAX_ENTRIES} files"));
            }
        }
    }
}

struct SessionWalk<'a> {
    root: &'a Path,
    listing: SessionListing,
}

impl SessionWalk<'_> {
    /// Returns the stamp of `entry`, and records its mode.
    fn inspect(&mut self, entry: &WalkedEntry<'_>) -> io::Result<FileStamp> {
        let name = entry.name.to_str().ok_or_else(|| io::Error::other("its name is not UTF-8"))?;
        if entry.path == name && is_reserved_name(name) {
            return Err(io::Error::other("Tidegate uses this name itself, so choose another"));
        }

        let found = entry.inspect()?;
        if found.is_file() || found.is_dir() {
            self.listing.modes.0.insert(entry.path.clone(), (found.mode & 0o777) as u16);
        }
        FileStamp::from_metadata(&self.root.join(&entry.path), found)
    }
}

impl FolderVisitor for SessionWalk<'_> {
    type Context = ();
    type Error = io::Error;

    fn select(&mut self, path: &str, names: FolderNames<'_>) -> io::Result<Vec<OsString>> {
        if path.len() >= MAX_PATH_BYTES || path.matches('/').count() >= MAX_DEPTH {
            return Err(io::Error::other("it is nested too deeply"));
        }
        let room = MAX_ENTRIES - self.listing.stamps.len();
        let mut names = names.take(room + 1).collect::<io::Result<Vec<_>>>()?;
        if names.len() > room {
            return Err(io::Error::other(format!(
                "a session keeps at most {MAX_ENTRIES} files; put data sets into a datastore, and packages into an environment"
            )));
        }
        names.sort_unstable();
        Ok(names)
    }

    fn visit(&mut self, entry: &WalkedEntry<'_>, _above: &()) -> io::Result<Option<()>> {
        match self.inspect(entry) {
            // A socket or a pipe has no content.
            Ok(stamp) if stamp.kind == StampKind::Unsupported => {}
            Ok(stamp) => {
                let is_directory = stamp.kind == StampKind::Directory;
                self.listing.stamps.insert(entry.path.clone(), stamp);
                return Ok(is_directory.then_some(()));
            }
            Err(error) => self.listing.skip(entry.path.clone(), &error),
        }
        Ok(None)
    }

    fn fail(&mut self, folder: UnreadableFolder<'_>, _context: &()) -> io::Result<()> {
        if folder.path.is_empty() {
            return Err(folder.error);
        }
        self.listing.skip(folder.path.to_owned(), &folder.error);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_a_complete_listing_deletes() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        for directory in ["labels", "notes"] {
            fs::create_dir(at(directory)).unwrap();
            fs::write(at(directory).join("1.txt"), "one").unwrap();
        }
        let stored = SessionListing::read(root.path()).unwrap().stamps;
        let list = || {
            let mut listing = SessionListing::read(root.path()).unwrap();
            listing.keep_unlisted(&stored);
            (Vec::from_iter(listing.stamps.into_keys()), listing.kept)
        };

        fs::rename(at("labels"), at(".work")).unwrap();
        fs::remove_dir_all(at("notes")).unwrap();
        fs::write(at("notes"), "now a file").unwrap();
        let (paths, kept) = list();
        assert_eq!(paths, ["labels", "labels/1.txt", "notes"]);
        assert_eq!(kept.as_deref(), Some("labels"));

        fs::rename(at(".work"), at("moved")).unwrap();
        assert_eq!(list().0, ["moved", "moved/1.txt", "notes"]);
    }
}
