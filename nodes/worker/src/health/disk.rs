//! Whether the disk has space for runs.

use std::path::PathBuf;

use crate::folder::DiskSpace;

/// On a large disk, more free space than this is always enough.
const MAX_KEPT_BYTES: u64 = 10 << 30;

#[derive(Debug)]
pub(super) struct DiskCheck {
    folder: PathBuf,
    keep_free: u64,
    is_full: bool,
}

impl DiskCheck {
    pub(super) fn new(folder: PathBuf, keep_free: u64) -> Self {
        Self { folder, keep_free, is_full: false }
    }

    /// Whether the last check found too little space.
    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }

    pub(super) fn find_problem(&mut self) -> Option<String> {
        let space = match DiskSpace::of(&self.folder) {
            Ok(space) => space,
            Err(error) => return Some(format!("its disk cannot be read: {error}")),
        };
        let min_free = min_free_bytes(space.total_bytes(), self.keep_free);
        // A quarter more must be free again, so that the node does not change its state with each small file.
        self.is_full = space.is_less_than(if self.is_full { min_free + min_free / 4 } else { min_free });
        self.is_full.then(|| {
            let folder = self.folder.display();
            format!("its disk is nearly full: less than {} MiB are free for {folder}", min_free >> 20)
        })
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
