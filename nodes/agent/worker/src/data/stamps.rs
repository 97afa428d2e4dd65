//! Detects that a run has written through a hard link to a file of the download cache.

use std::{collections::BTreeMap, fs, io, os::unix::fs::MetadataExt, path::Path};

use serde::{Deserialize, Serialize};
use tidegate_remote::RemoteListing;
use tidegate_store::FileVersion;

use super::files;

/// The metadata of a file just after its download.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct DownloadStamp {
    #[serde(flatten)]
    version: FileVersion,
    mode: u32,
}

impl DownloadStamp {
    fn of(path: &Path) -> io::Result<Self> {
        let found = path.symlink_metadata()?;
        Ok(Self { version: FileVersion::of(&found), mode: found.mode() })
    }
}

/// The stamps of the files of a cache entry, by path.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct DownloadStamps(BTreeMap<String, DownloadStamp>);

impl DownloadStamps {
    /// Reads the stamps of the cache entry `entry`. If their file is missing or damaged, returns no stamps, so that no
    /// file counts as intact.
    pub(super) fn read(entry: &Path) -> Self {
        files::read(&entry.join("stamps")).unwrap_or_default()
    }

    pub(super) fn write(&self, entry: &Path) -> io::Result<()> {
        files::write(&entry.join("stamps"), self)
    }

    pub(super) fn is_intact(&self, directory: &Path, path: &str) -> bool {
        DownloadStamp::of(&directory.join(path)).is_ok_and(|stamp| self.0.get(path) == Some(&stamp))
    }

    /// Deletes the files that are no longer as they were downloaded, and returns their paths. In an incomplete entry, a file
    /// without a stamp is a new download that no run has seen.
    pub(super) fn remove_damaged(
        &mut self,
        directory: &Path,
        listing: &RemoteListing,
        is_complete: bool,
    ) -> io::Result<Vec<String>> {
        let mut damaged = Vec::new();
        for path in listing.files().map(|file| &file.path) {
            if (is_complete || self.0.contains_key(path)) && !self.is_intact(directory, path) {
                match fs::remove_file(directory.join(path)) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                    _ => self.0.remove(path),
                };
                damaged.push(path.clone());
            }
        }
        Ok(damaged)
    }

    /// Copies the stamp of `path` from `other`, for a file that was linked from another entry.
    pub(super) fn inherit(&mut self, other: &Self, path: &str) {
        self.0.extend(other.0.get(path).map(|stamp| (path.to_owned(), *stamp)));
    }

    /// Stamps the files that were just downloaded.
    pub(super) fn add_new(&mut self, directory: &Path, listing: &RemoteListing) -> io::Result<()> {
        for file in listing.files() {
            let stamp = DownloadStamp::of(&directory.join(&file.path))?;
            self.0.entry(file.path.clone()).or_insert(stamp);
        }
        Ok(())
    }

    /// Returns the paths of the files in a run's `view` that are still shared with other runs, and that one of those
    /// runs has written to.
    pub(super) fn find_written_files(&self, view: &Path) -> Vec<String> {
        let is_written = |(path, before): &(&String, &DownloadStamp)| {
            DownloadStamp::of(&view.join(path))
                .is_ok_and(|now| now.version.inode == before.version.inode && now.version != before.version)
        };
        self.0.iter().filter(is_written).map(|(path, _)| path.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use tidegate_remote::ListedFile;

    use super::*;

    #[test]
    fn stored_stamps_keep_their_form() {
        let stored = r#"{"a":{"inode":18446744073709551615,"size":2,"modified":[-3,4],"mode":33060}}"#;
        let stamps: DownloadStamps = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&stamps).unwrap(), stored);
    }

    #[test]
    fn write_through_a_link_is_detected_but_replacing_the_link_is_not() {
        let cache = tempfile::tempdir().unwrap();
        let view = tempfile::tempdir().unwrap();
        let mut listing = RemoteListing::default();
        for name in ["read", "replaced", "written"] {
            fs::write(cache.path().join(name), "original").unwrap();
            fs::hard_link(cache.path().join(name), view.path().join(name)).unwrap();
            listing.entries.push(ListedFile { path: name.to_owned(), ..ListedFile::default() });
        }
        let mut stamps = DownloadStamps::default();
        stamps.add_new(cache.path(), &listing).unwrap();

        fs::remove_file(view.path().join("replaced")).unwrap();
        for name in ["replaced", "written"] {
            fs::write(view.path().join(name), "new").unwrap();
        }
        assert_eq!(stamps.find_written_files(view.path()), ["written"]);
        assert_eq!(stamps.remove_damaged(cache.path(), &listing, true).unwrap(), ["written"]);
        assert!(!cache.path().join("written").exists());
    }
}
