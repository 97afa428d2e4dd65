//! Whether the disk works, and has space for runs.

use std::{fs, path::PathBuf};

use crate::folder::{DiskSpace, ignore_absent, measure_disk_use};

/// On a large disk, more free space than this is always enough.
const MAX_KEPT_BYTES: u64 = 10 << 30;
/// A run that needs no more than this is not too large: a disk without that much is full.
const SMALL_RUN_BYTES: u64 = 128 << 20;

#[derive(Debug, Clone)]
pub(super) struct DiskCheck {
    folder: PathBuf,
    keep_free: u64,
    /// Whether a share of the disk must be free, too.
    keeps_share: bool,
    is_full: bool,
    /// The free bytes that a rejected run has needed. The check fails until they are there.
    shortage: Option<u64>,
    is_held_by_runs: bool,
}

impl DiskCheck {
    pub(super) fn new(folder: PathBuf, keep_free: u64) -> Self {
        Self { folder, keep_free, keeps_share: true, is_full: false, shortage: None, is_held_by_runs: false }
    }

    /// Demands only `keep_free`, as befits a personal computer whose disk is always nearly full.
    pub(super) fn without_share(self) -> Self {
        Self { keeps_share: false, ..self }
    }

    /// Whether the last check found too little space for any run.
    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Whether the last check found that other runs have the space that a rejected one needs.
    pub(super) fn is_held_by_runs(&self) -> bool {
        self.is_held_by_runs
    }

    pub(super) fn note_shortage(&mut self, needed_bytes: Option<u64>) {
        self.shortage = needed_bytes.or(self.shortage);
    }

    /// Describes why the disk cannot take another run, if it cannot. This blocks on the file system.
    pub(super) fn find_problem(&mut self) -> Option<String> {
        let space = match DiskSpace::of(&self.folder) {
            Ok(space) => space,
            Err(error) => return Some(format!("its disk cannot be read: {error}")),
        };
        let min_free = if self.keeps_share {
            min_free_bytes(space.total_bytes(), self.keep_free)
        } else {
            self.keep_free
        };
        // A quarter more must be free again, so that the node does not change its state with each small file.
        let is_short = space.is_less_than(if self.is_full { min_free + min_free / 4 } else { min_free });
        self.is_full = is_short || space.is_short_of_inodes();
        self.review_shortage(&space);
        let folder = self.folder.display();
        if space.is_short_of_inodes() {
            return Some(format!("its disk is nearly full: too few inodes are free for {folder}"));
        }
        if let Some(bytes) = is_short.then_some(min_free).or(self.shortage) {
            return Some(format!(
                "its disk is nearly full: less than {} MiB are free for {folder}",
                bytes >> 20
            ));
        }
        let probe = self.folder.join("probe");
        let written = fs::write(&probe, "probe");
        let error = written.and(ignore_absent(fs::remove_file(&probe))).err()?;
        Some(format!("its disk cannot be written: {folder}: {error}"))
    }

    /// Ends a shortage if the space is free, or if waiting cannot help because the run is too large even for the idle node.
    fn review_shortage(&mut self, space: &DiskSpace) {
        let missing = self.shortage.map_or(0, |needed| needed.saturating_sub(space.free_bytes()));
        self.is_held_by_runs = missing > 0 && measure_disk_use(&self.folder.join("runs"), missing) >= missing;
        let is_small = |needed: u64| needed <= SMALL_RUN_BYTES.min(space.total_bytes() / 2);
        self.shortage =
            self.shortage.filter(|needed| self.is_held_by_runs || missing > 0 && is_small(*needed));
    }
}

/// The space that must be free: a twentieth of the disk, and what a run needs to start.
fn min_free_bytes(total: u64, keep_free: u64) -> u64 {
    (total / 20).min(MAX_KEPT_BYTES).max(keep_free)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_twentieth_of_the_disk_must_be_free() {
        assert_eq!(min_free_bytes(100 << 30, 16 << 20), 5 << 30);
        assert_eq!(min_free_bytes(4 << 40, 16 << 20), MAX_KEPT_BYTES);
        assert_eq!(min_free_bytes(100 << 20, 16 << 20), 16 << 20);
    }

    #[test]
    fn a_disk_without_enough_space_is_a_problem() {
        let folder = tempfile::tempdir().unwrap();
        let check = |keep_free| DiskCheck::new(folder.path().to_owned(), keep_free).find_problem();
        let problem = check(1 << 60).expect("no disk is that large");
        assert!(problem.starts_with("its disk is nearly full"), "{problem}");
        let absent = DiskCheck::new(folder.path().join("absent"), 0).find_problem().unwrap();
        assert!(absent.starts_with("its disk cannot be read"), "{absent}");
    }
}
