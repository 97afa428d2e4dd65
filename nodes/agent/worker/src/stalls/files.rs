//! Detects that files grow among a run's outputs and logs.

use std::{convert::Infallible, ffi::OsString, fs, io, time::Instant};

use serde::{Deserialize, Serialize};
use tidegate_store::{
    FolderNames, FolderVisitor, UnreadableFolder, WalkOrder, WalkedEntry, open_root, walk_folder,
};

use crate::folder::{AttemptFolder, KEPT_FOLDERS};

/// The maximum number of entries that are scanned in each of the directories, those nearest the top first.
const MAX_ENTRIES: usize = 10_000;
/// The scan time, in milliseconds, for each multiple of which one later reading goes without a scan.
const MILLIS_PER_SKIP: u128 = 20;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct OutputFileWatch {
    /// The sum of the sizes and times of all entries at the last scan.
    fingerprint: u64,
    readings_to_skip: u64,
}

impl OutputFileWatch {
    /// Returns whether the files have changed since the last scan. Blocks.
    pub(super) fn has_changed(&mut self, folder: &AttemptFolder) -> bool {
        if let Some(left) = self.readings_to_skip.checked_sub(1) {
            self.readings_to_skip = left;
            return false;
        }
        let started = Instant::now();
        // Switching to the folder's owner fails only if the folder is gone.
        let Ok(_acting) = folder.act_as_owner() else { return false };
        let fingerprint = compute_fingerprint(folder);
        self.readings_to_skip = (started.elapsed().as_millis() / MILLIS_PER_SKIP) as u64;
        std::mem::replace(&mut self.fingerprint, fingerprint) != fingerprint
    }
}

fn compute_fingerprint(folder: &AttemptFolder) -> u64 {
    let mut directories = Vec::from(KEPT_FOLDERS.map(|kept| folder.work().join(kept)));
    directories.push(folder.files().join("named"));
    // Skip symlinks, which may point to a hung mount.
    directories.retain(|directory| fs::symlink_metadata(directory).is_ok_and(|found| found.is_dir()));
    let mut sum = FileFingerprint::default();
    for root in directories.iter().filter_map(|directory| open_root(directory).ok()) {
        sum.entries_left = MAX_ENTRIES;
        let Ok(()) = walk_folder(&root, WalkOrder::ByLevel, (), &mut sum);
    }
    sum.value
}

#[derive(Default)]
struct FileFingerprint {
    value: u64,
    entries_left: usize,
}

/// Errors are ignored, because the command may delete entries during the scan.
impl FolderVisitor for FileFingerprint {
    type Context = ();
    type Error = Infallible;

    fn select(&mut self, _path: &str, names: FolderNames<'_>) -> io::Result<Vec<OsString>> {
        let names: Vec<OsString> = names.flatten().take(self.entries_left).collect();
        self.entries_left -= names.len();
        Ok(names)
    }

    fn visit(&mut self, entry: &WalkedEntry<'_>, _above: &()) -> Result<Option<()>, Infallible> {
        let Ok(found) = entry.inspect() else { return Ok(None) };
        if found.is_dir() {
            return Ok((self.entries_left > 0).then_some(()));
        }
        self.value =
            self.value.wrapping_add(found.version.size).wrapping_add_signed(found.version.modified_nanos());
        Ok(None)
    }

    fn fail(&mut self, _folder: UnreadableFolder<'_>, _context: &()) -> Result<(), Infallible> {
        Ok(())
    }
}
