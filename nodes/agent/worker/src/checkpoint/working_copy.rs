//! Makes the working directory a part of each snapshot, so that the next attempt finds it as on a shared disk.

use std::{fs, io, os::unix::fs::MetadataExt};

use tidegate_store::{checkpoint::WORKING_COPY, has_vanished};

use super::listing::{DirectoryListing, FileStamp, StampKind};
use crate::{folder::AttemptFolder, workdir::WorkdirRules};

#[derive(Debug, Clone)]
pub(super) struct WorkingCopy {
    pub(super) rules: WorkdirRules,
    /// The stamp that the layer's list of added files had when it was merged into the code.
    pub(super) layer_list: Option<FileStamp>,
}

impl WorkingCopy {
    pub(super) fn new(rules: WorkdirRules) -> Self {
        Self { rules, layer_list: None }
    }

    /// Adds the working directory to `listing`. `missing` has the paths that the attempt's first snapshot already lacked.
    ///
    /// Only what differs from the job's code is listed, with paths below `WORKING_COPY`. Each entry gets a *stamp*: the
    /// metadata by which changes are noticed, or a note that it is deleted or omitted.
    pub(super) fn scan(
        &self,
        folder: &AttemptFolder,
        missing: &[String],
        listing: &mut DirectoryListing,
    ) -> io::Result<()> {
        let work = folder.work();
        let changes = self.rules.scan(&work)?;
        let user = fs::metadata(folder.files())?.uid();
        let mut add =
            |path: &str, stamp: FileStamp| listing.stamps.insert(format!("{WORKING_COPY}{path}"), stamp);

        for path in &changes.deleted {
            add(path, FileStamp::without_file(StampKind::Deleted));
        }

        // The snapshot names what it leaves out, because of the job's size limit (`excess`) or because it was lost. Scratch
        // paths are those that the user has declared dispensable, so they are not missed.
        let excess = changes.excess.iter().flat_map(|excess| &excess.parts).map(|(path, _)| path);
        let lost = changes.lost.iter().map(|(path, _)| path);
        for path in missing.iter().chain(excess).chain(lost) {
            if !self.rules.is_scratch(path) {
                add(path, FileStamp::without_file(StampKind::Omitted));
            }
        }

        for entry in &changes.written {
            // A file that cannot be read must not keep the others from being stored.
            let stamp = match FileStamp::from_metadata(&work.join(&entry.path), entry.found) {
                Err(error) if has_vanished(&error) => continue,
                Ok(_) if !entry.is_readable_by(user) => FileStamp::without_file(StampKind::Omitted),
                stamp => stamp?,
            };
            add(&entry.path, stamp);
        }

        listing.excess = changes.excess;
        Ok(())
    }
}

/// Names the entry that has `path` in a save, for a message.
pub(super) fn describe_path(path: &str) -> String {
    match path.strip_prefix(WORKING_COPY) {
        Some(inside) => format!("`{inside}`"),
        None => format!("`{path}` in the checkpoint directory"),
    }
}
