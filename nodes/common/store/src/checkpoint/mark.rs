//! Decides whether a snapshot holds a new save of the program, and numbers the saves.
//!
//! This never changes what is stored. A save that is overlooked is still restored.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::layout::{KnownSteps, step_directory};
use super::watch::{SIZE_RATIO, SMALL_BYTES};
use super::{CheckpointRecord, CheckpointSave, SaveStatus, SavedEntry, SavedRole};
use crate::beneath::split;

const STATUS_STEMS: [&str; 6] = ["status", "progress", "heartbeat", "config", "args", "hparams"];
/// The words that mark a text or JSON file as a log, as in `train_log.txt` and `scalars.json`.
const LOG_WORDS: [&str; 4] = ["log", "logs", "metrics", "scalars"];
const SIDE_EXTENSIONS: [&str; 12] =
    ["png", "jpg", "jpeg", "gif", "svg", "pdf", "html", "md", "mp4", "wav", "pid", "lock"];
/// The tolerance, in nanoseconds, while nothing is known about how often the program saves.
const MIN_TOLERANCE: i64 = 50_000_000;
const MAX_SHAPES: usize = 32;

/// Describes an instance's part of a save. Times are in nanoseconds since 1970, by the clock of its node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SaveMark {
    pub number: u32,
    pub attempt: u32,
    /// When the last file was written.
    pub written: i64,
    /// When the program declared the save complete, if it did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub declared: Option<i64>,
    /// The value of `written` in the first snapshot of this save.
    pub(super) first_written: i64,
    /// When the attempt's previous save was written.
    pub(super) previous: Option<i64>,
    /// How long before `first_written` another instance may have written its part of the same save.
    pub(super) tolerance: i64,
    /// The step directory that the save has written to.
    pub(super) step: Option<String>,
    /// The written paths without numbers and hashes, which are the same at each save.
    pub(super) shapes: BTreeSet<String>,
    /// The instances that have a part in the save. It is empty until their snapshots are merged.
    pub(super) ranks: BTreeSet<u32>,
}

impl SaveMark {
    /// Returns `true` if the save was made by the attempt whose record has it.
    pub(super) fn is_own(&self) -> bool {
        self.ranks.is_empty()
    }

    /// Returns `true` if `next` only adds files to this save: to its step, or soon after it and of another kind, or
    /// while it `lacks_files`.
    fn is_continued_by(&self, next: &SaveMark, lacks_files: bool) -> bool {
        match (&self.step, &next.step) {
            (step, Some(next)) => step.as_ref() == Some(next),
            (_, None) => {
                let is_soon = next.written.saturating_sub(self.written) < self.tolerance / 2;
                lacks_files || is_soon && self.shapes.is_disjoint(&next.shapes)
            }
        }
    }
}

/// Returns `true` if `path` has the usual name of a file with a program's status or settings.
pub fn is_status_name(path: &str) -> bool {
    split(path).1.split('.').next().is_some_and(|stem| STATUS_STEMS.contains(&stem))
}

fn has_log_word(path: &str) -> bool {
    let name = split(path).1;
    let stem = name.strip_suffix(".txt").or_else(|| name.strip_suffix(".json")).unwrap_or_default();
    stem.split(|c: char| !c.is_ascii_alphabetic()).any(|word| LOG_WORDS.contains(&word))
}

impl SavedEntry {
    pub(super) fn size(&self) -> u64 {
        self.content().map_or(0, |(_, size)| size)
    }

    /// Returns `true` if the name shows that the file only describes the training, as a status or a picture does.
    pub fn is_description(&self) -> bool {
        self.path.rsplit_once('.').is_some_and(|(_, extension)| SIDE_EXTENSIONS.contains(&extension))
            || has_log_word(&self.path)
            || is_status_name(&self.path) && self.size() <= SMALL_BYTES
    }

    /// Returns `true` if the entry is a file that shows the program's progress, wherever it is.
    pub(super) fn is_result(&self) -> bool {
        self.content().is_some() && self.role() == SavedRole::State && !self.is_description()
    }

    pub fn can_make_save(&self) -> bool {
        self.is_part_of_save() && self.is_in_directory() && !self.is_description()
    }
}

impl CheckpointRecord {
    /// Returns the mark of the instance's last save.
    pub(super) fn last_mark(&self) -> Option<&SaveMark> {
        self.all().next()?.mark.as_ref()
    }

    /// Returns the mark of the save that `snapshot` adds or continues, or `None` if it has nothing new of one. The
    /// contents of its files are not needed. `checked` is when the node had last listed the directory before.
    pub fn find_new_mark(&self, snapshot: &CheckpointSave, checked: i64) -> Option<SaveMark> {
        let is_declared = matches!(snapshot.status, SaveStatus::Declared(_));
        let changed = self.list_changed_state(snapshot);
        let is_complete = || self.is_final || self.is_whole_part(snapshot);
        if !is_declared && (self.is_minor_change(&changed, snapshot) || !is_complete()) {
            return None;
        }
        let written = changed.iter().map(|entry| entry.modified).max().unwrap_or(checked);
        let steps = changed.iter().filter_map(|entry| Some((entry.modified, step_directory(&entry.path)?)));
        let shapes: BTreeSet<String> =
            changed.iter().map(|entry| entry.path.replace(|c: char| c.is_ascii_hexdigit(), "")).collect();
        let mut mark = SaveMark {
            number: self.find_last_number().saturating_add(1),
            attempt: self.attempt,
            written,
            first_written: written,
            step: steps.max().map(|(_, step)| step.to_owned()),
            shapes: shapes.into_iter().take(MAX_SHAPES).collect(),
            ..SaveMark::default()
        };
        let before = self.last_mark().filter(|before| before.is_own());
        if let Some(before) = before {
            // The node may have found the save just before the program declared it.
            let was_declared =
                self.saves.first().is_some_and(|save| matches!(save.status, SaveStatus::Declared(_)));
            if changed.is_empty() && !was_declared {
                return Some(before.clone());
            }
            let is_overwritten = changed.iter().any(|entry| entry.replaced == Some(before.written));
            if !is_declared && !is_overwritten && before.is_continued_by(&mark, self.doubt.is_some()) {
                return Some(SaveMark { written, shapes: &before.shapes | &mark.shapes, ..before.clone() });
            }
            mark.previous = Some(before.written);
        }
        let interval = written.saturating_sub(mark.previous.unwrap_or(self.started)).max(0);
        mark.tolerance = interval / 2;
        // A node that was busy uploading may have missed saves, which makes the interval seem longer than it is.
        if written.saturating_sub(checked) > interval / 4 {
            let known = before.filter(|before| before.previous.is_some()).map(|before| before.tolerance);
            mark.tolerance = mark.tolerance.min(known.unwrap_or(MIN_TOLERANCE));
        }
        Some(mark)
    }

    /// Returns `true` if the new `mark` shows that the program has just finished a save. A file that it adds to a
    /// save much later, such as the result of an evaluation, does not.
    pub fn is_progress(&self, mark: &SaveMark) -> bool {
        let is_late = mark.written.saturating_sub(mark.first_written) > mark.tolerance;
        !is_late || self.doubt.is_some()
    }

    /// Returns the highest number that a save of the run has had, as far as this record knows.
    pub fn find_last_number(&self) -> u32 {
        self.all().filter_map(CheckpointSave::number).chain(self.last_number).max().unwrap_or(0)
    }

    /// Lists the files that can make a save, and that have changed since the last snapshot without a save in progress.
    fn list_changed_state<'a>(&self, snapshot: &'a CheckpointSave) -> Vec<&'a SavedEntry> {
        let base = self.all().find(|save| self.is_whole_part(save));
        let known: BTreeSet<(&str, i64)> = base
            .into_iter()
            .flat_map(|save| &save.entries)
            .map(|entry| (entry.path.as_str(), entry.modified))
            .collect();
        let written = snapshot.entries.iter().filter(|entry| !entry.is_inherited && entry.can_make_save());
        written.filter(|entry| !known.contains(&(entry.path.as_str(), entry.modified))).collect()
    }

    /// Returns `true` if nothing has changed but files that are tiny beside the state that this instance has written.
    fn is_minor_change(&self, changed: &[&SavedEntry], snapshot: &CheckpointSave) -> bool {
        let Some(largest) = changed.iter().max_by_key(|entry| entry.size()) else { return true };
        let is_large_state = |entry: &SavedEntry| {
            entry.size() > SMALL_BYTES.max(largest.size().saturating_mul(SIZE_RATIO))
                && entry.can_make_save()
                && (self.instances <= 1 || entry.original_writer() == largest.writer)
        };
        largest.size() <= SMALL_BYTES
            && changed.iter().all(|entry| step_directory(&entry.path).is_none())
            && snapshot.entries.iter().any(is_large_state)
    }

    /// Returns `true` if this instance was not in the middle of a save. Libraries write a step's last file on rank 0,
    /// so only that rank's steps can be judged alone.
    pub fn is_whole_part(&self, snapshot: &CheckpointSave) -> bool {
        let is_first_rank = snapshot.entries.iter().any(|entry| !entry.is_inherited && entry.writer == 0);
        let lacks_last_file = || {
            let known = KnownSteps::of(self.entries().chain(&snapshot.entries).collect(), 1);
            !known.find_incomplete(&Vec::from_iter(&snapshot.entries)).is_empty()
        };
        let is_judged =
            self.instances > 1 && is_first_rank && !matches!(snapshot.status, SaveStatus::Declared(_));
        self.is_whole(snapshot) && !(is_judged && lacks_last_file())
    }

    /// Numbers the snapshots of a record from an earlier release, so that they can be listed and chosen.
    pub(super) fn number_released_saves(&mut self, rank: u32) {
        if self.last_number.is_some() || self.all().any(|save| save.mark.is_some()) {
            return;
        }
        let mut mark =
            SaveMark { attempt: self.attempt, ranks: BTreeSet::from([rank]), ..SaveMark::default() };
        for save in self.saves.iter_mut().chain(&mut self.earlier).rev() {
            let state = save.entries.iter().filter(|entry| entry.can_make_save());
            if let Some(written) = state.map(|entry| entry.modified).max() {
                mark.number += u32::from(mark.number == 0 || written != mark.written);
                mark.written = written;
                save.mark = Some(mark.clone());
            }
        }
    }
}
