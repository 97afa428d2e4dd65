//! Infers from file timestamps when a program saves a checkpoint, and how long a save takes.

use std::{collections::BTreeMap, fs, path::PathBuf, time::UNIX_EPOCH};

use tidegate_types::time::WallMicros;
use tidegate_wire::usage::SaveTimes;

use super::listing::{FileStamp, FileStamps};

/// The maximum gap, in microseconds, between the writes of files that belong to one save.
const GAP_MICROS: u64 = 500_000;

#[derive(Debug, Default)]
pub(super) struct SaveTimer {
    /// The time at which the program started to write each file that is not stored yet, in microseconds since the Unix
    /// epoch.
    started_at: BTreeMap<String, u64>,
    /// The end of the last save that was counted, in microseconds since the Unix epoch.
    counted_to: u64,
    pub(super) last_write: WallMicros,
}

fn modified(stamp: &FileStamp) -> u64 {
    stamp.modified.max(0).cast_unsigned() / 1000
}

/// Returns the initial `SaveTimes` of an attempt that resumes from the `restored` files.
pub(super) fn at_start<'a>(restored: impl Iterator<Item = (&'a String, &'a FileStamp)>) -> SaveTimes {
    let files = restored.filter(|(_, stamp)| stamp.is_file());
    let newest = files.map(|(_, stamp)| modified(stamp)).max();
    SaveTimes { resumed_from: WallMicros(newest.unwrap_or(0)), ..SaveTimes::default() }
}

impl SaveTimer {
    /// Records the write times of the files in `found` that differ from the `stored` ones. This function blocks.
    pub(super) fn observe<'a>(
        &mut self,
        found: impl Iterator<Item = (&'a String, &'a FileStamp)>,
        stored: &FileStamps,
        resolve: &dyn Fn(&str) -> PathBuf,
    ) {
        let mut known = std::mem::take(&mut self.started_at);
        for (path, stamp) in found {
            let before = stored.get(path);
            if !stamp.is_file() || before == Some(stamp) {
                continue;
            }

            // An overwritten file keeps its birth time, so date its write from the first observed change instead.
            let is_new = before.is_none_or(|before| before.inode != stamp.inode);
            let find_birth = || {
                let time = fs::symlink_metadata(resolve(path)).ok()?.created().ok()?;
                let micros = time.duration_since(UNIX_EPOCH).ok()?.as_micros() as u64;
                is_new.then_some(micros)
            };
            let started = known.remove(path).or_else(find_birth).unwrap_or(modified(stamp));
            self.started_at.insert(path.clone(), started);
            self.last_write = self.last_write.max(WallMicros(modified(stamp)));
        }
    }

    /// Adds the time spent writing the files of a stored save to `times`.
    pub(super) fn count(&mut self, saved: &FileStamps, times: &mut SaveTimes) {
        let is_saved = |path: &String, started: &mut u64| {
            saved.get(path).is_some_and(|stamp| modified(stamp) >= *started)
        };
        let mut writes: Vec<(u64, u64)> = self
            .started_at
            .extract_if(.., is_saved)
            .map(|(path, started)| (started, modified(&saved[&path])))
            .collect();
        writes.sort_unstable();

        // Writes that overlap or follow each other closely are one save, and their common time counts once.
        for (started, ended) in writes {
            if started > self.counted_to + GAP_MICROS {
                times.count += 1;
                self.counted_to = started;
            }
            times.millis += ended.saturating_sub(self.counted_to) / 1000;
            self.counted_to = self.counted_to.max(ended);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::listing::StampKind;

    #[test]
    fn files_written_together_count_as_one_save() {
        let mut timer = SaveTimer::default();
        let mut saved = FileStamps::new();
        for (path, started, ended) in
            [("1/model", 100, 104), ("1/optimizer", 102, 110), ("2/model", 200, 206)]
        {
            timer.started_at.insert(path.to_owned(), started * 1_000_000);
            let kind = StampKind::File { executable: false };
            saved.insert(
                path.to_owned(),
                FileStamp { kind, inode: 1, size: 1, modified: ended * 1_000_000_000 },
            );
        }
        let mut times = SaveTimes::default();
        timer.count(&saved, &mut times);
        assert_eq!((times.count, times.millis), (2, 16_000));
        assert_eq!(at_start(saved.iter()).resumed_from, WallMicros(206_000_000));
    }
}
