//! Handles the saves that a program declares complete. The functions in this module block.

use std::{fs, io};

use tidegate_store::checkpoint::{SaveStatus, SavedRole, WORKING_COPY};
use tidegate_wire::note::Note;

use super::{
    CheckpointError,
    listing::{DirectoryListing, FileStamp, StampKind, measure_age},
    saver::{CheckpointSaver, STATE},
};
use crate::folder::ignore_absent;

impl CheckpointSaver {
    /// Returns the time of the marker by which the program declares its save complete, if there is one.
    pub(super) fn read_marker(&mut self) -> io::Result<Option<i64>> {
        let marker = match FileStamp::of(&self.folder.checkpoint_marker()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            stamp => Some(stamp?.modified),
        };
        self.declared_at = marker.or(self.declared_at);
        Ok(marker)
    }

    /// Removes the marker file, which lets a program that waits for this continue. The marker stays if its time differs
    /// from `seen`, because the program has then renewed it.
    pub(super) fn remove_marker(&self, seen: Option<i64>) -> Result<(), CheckpointError> {
        let marker = self.folder.checkpoint_marker();
        if seen.is_some() && FileStamp::of(&marker).ok().map(|stamp| stamp.modified) == seen {
            ignore_absent(fs::remove_file(marker))?;
        }
        Ok(())
    }

    /// Returns `true` if `listing` shows the directory as it was when the program declared its save complete. Discards
    /// the declaration if the directory has changed since.
    pub(super) fn check_declaration(&mut self, listing: &DirectoryListing) -> bool {
        let Some(declared_at) = self.declared_at else { return false };

        // Collect the times of all changes to the save. Directory mtimes reveal deletions, but are ignored if there is a
        // database, whose journal keeps changing them.
        let state = self.writes.select_in_directory(&listing.stamps, STATE);
        let mut times = Vec::from_iter(state.map(|(_, stamp)| stamp.modified));
        let has_database =
            self.writes.select_in_directory(&listing.stamps, &[SavedRole::Database]).next().is_some();
        if !has_database {
            for (path, stamp) in &listing.stamps {
                if stamp.kind == StampKind::Directory && !path.starts_with(WORKING_COPY) {
                    times.push(stamp.modified);
                }
            }
            times.push(listing.modified);
        }

        // Ignore an mtime in the future: the program set it explicitly, so it says nothing about the order of writes.
        if times.into_iter().all(|modified| modified <= declared_at || measure_age(modified).is_none()) {
            return true;
        }

        self.declared_at = None;
        self.has_missed_declaration = true;
        let text = "the checkpoint directory changed before a declared save was taken; wait until the marker file is gone, \
                    as `tidegate checkpoint` does";
        self.warn_once("missed", Note::detail(text));
        false
    }

    /// Returns the number of saves that the program has declared, or `None` if its latest save was not declared. While
    /// this is `Some`, only declared saves are used.
    pub(super) fn count_declarations(&self) -> Option<u32> {
        match self.ledger.record.all().next()?.status {
            SaveStatus::Declared(count) if !self.has_missed_declaration => Some(count),
            _ => None,
        }
    }

    pub(super) fn declare(&self) -> SaveStatus {
        SaveStatus::Declared(self.count_declarations().unwrap_or(0).saturating_add(1))
    }
}
