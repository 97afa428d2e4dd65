//! The saves that one instance keeps, and how they are stored.
//!
//! Controllers know a checkpoint as one tree, and keep and replicate the blobs of its files. That tree is the newest usable save,
//! which is all that earlier releases read. Hidden files in it hold the record, and the contents that only other saves have.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::layout::{INCOMPLETE_MARKER, KnownSteps, completes_step};
use super::retention::KEPT;
use super::{CheckpointSave, OTHER_RUN, SaveStatus, SavedEntry};
use crate::{Digest, FileTimes, FolderTree, MAX_TREE_BYTES, TreeEntry, TreeError, TreeKind, tree};

/// The name of the record in the tree that represents it.
pub const RECORD_FILE: &str = ".tidegate-record";
/// A bound on the size of a run, which limits the work that a damaged record can cause.
const MAX_INSTANCES: u32 = 1 << 20;

/// An error for a checkpoint that cannot be encoded or decoded.
#[derive(Debug, thiserror::Error)]
pub enum DamagedCheckpoint {
    #[error(transparent)]
    Tree(#[from] TreeError),
    #[error("its record cannot be read: {0}")]
    Record(#[from] rmp_serde::decode::Error),
    #[error("its file times cannot be read: {0}")]
    Times(#[from] std::io::Error),
    #[error("its record names `{0:.200}`, which is no part of it")]
    Foreign(String),
    #[error("it has too many files; put small files into an archive")]
    TooLarge,
}

/// The saves that one instance of a run has stored, with their metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointRecord {
    /// The number of the attempt, or 0 if an earlier release has stored the record.
    pub attempt: u32,
    /// The number of instances of the run.
    pub instances: u32,
    /// Whether the command has succeeded, so that its newest save is complete.
    pub is_final: bool,
    /// The address of the job's `checkpoint_store`.
    pub store: Option<String>,
    /// Whether the record holds the files of a session, to which no rule for saves applies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_session: bool,
    /// When the files of a session were copied, in nanoseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied_at: Option<i64>,
    /// The fence of the attempt, if its files belong to a home.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home_fence: Option<u64>,
    /// The saves of this attempt, the newest first.
    pub saves: Vec<CheckpointSave>,
    /// The checkpoint that the attempt resumed from, and the one before that, until its own saves take their place.
    pub earlier: Vec<CheckpointSave>,
    /// The newer checkpoint from which the run has gone back. It is kept until the run has saved again.
    #[serde(default)]
    pub set_aside: Option<CheckpointSave>,
    /// Whether the attempt failed before it had saved, so that the next one must resume from another checkpoint.
    #[serde(default)]
    pub has_failed_to_resume: bool,
    /// How long the command took until it advanced steadily, in the latest attempt that did.
    #[serde(default)]
    pub startup_millis: Option<u64>,
    /// The highest number that a save had before this attempt, or `None` if an earlier release has stored the record.
    #[serde(default)]
    pub last_number: Option<u32>,
    /// The reason why the newest snapshot that is not skipped as unfinished may mix two saves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doubt: Option<String>,
    /// The file for which yields, moves and resizes wait, although the program has written others several times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaited_file: Option<String>,
    /// The job's `keep_saves`.
    #[serde(default)]
    pub keep: Option<u32>,
    /// When the command started, in nanoseconds since 1970.
    #[serde(default)]
    pub started: i64,
    /// Whether the command has ended, and all that it wrote is stored.
    #[serde(default)]
    pub has_ended: bool,
    /// When the command was told to stop, in nanoseconds since 1970. A later save displaces no earlier one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_at: Option<i64>,
    /// Since when the run's loss is not finite, in nanoseconds since 1970. The last saves before then are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diverged_at: Option<i64>,
    /// Times just after the saves that later attempts have overwritten without reading them. Those saves are kept.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restarted_at: Vec<i64>,
    /// Whether the program has shown that it needs a fresh working directory in each attempt.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub starts_clean: bool,
    /// Whether the program has asked for its next attempt, and so expects to find its files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_requeued_itself: bool,
    /// The name of an output whose files were only on the node, because they are uploaded after the command. A program that
    /// resumed from these saves would not write them again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unsent_output: Option<String>,
}

impl CheckpointRecord {
    /// Returns all saves, the newest first.
    pub fn all(&self) -> impl Iterator<Item = &CheckpointSave> {
        self.saves.iter().chain(&self.earlier)
    }

    /// Returns the entries of all saves, and of the checkpoint that is set aside.
    pub fn entries(&self) -> impl Iterator<Item = &SavedEntry> {
        self.all().chain(&self.set_aside).flat_map(|save| &save.entries)
    }

    /// Takes over the inherited entries that an elastic run has written at another size than `instances`.
    ///
    /// They then belong to no rank. So every record keeps their contents, which makes those of departed ranks unnecessary, and
    /// any rank can replace them, as it does if the program divides its files anew.
    pub fn adopt_other_sizes(&mut self, instances: u32) {
        for entry in self.earlier.iter_mut().chain(&mut self.set_aside).flat_map(|save| &mut save.entries) {
            if entry.origin.is_some_and(|origin| origin.instances != instances) {
                entry.writer = OTHER_RUN;
            }
        }
    }

    /// Returns `true` if the attempt has saved its state. Many programs write a small file of settings before they load
    /// their checkpoint, so a first write counts only if it has half the size of the step that the attempt resumed
    /// from.
    pub fn has_saved(&self) -> bool {
        let mut written = self.saves.iter().filter(|save| save.last_written_at().is_some());
        let Some(newest) = written.next() else { return false };
        let has_only_status = newest
            .entries
            .iter()
            .all(|entry| entry.is_inherited || !entry.is_state() || entry.is_description());
        if has_only_status && self.set_aside.is_none() && self.last_mark().is_some_and(|mark| !mark.is_own())
        {
            return false;
        }
        let mut resumed = self.set_aside.iter().chain(&self.earlier).map(CheckpointSave::state);
        let (Some(later), Some(before)) = (resumed.next(), resumed.next()) else { return true };
        let step_bytes = sum_sizes(later.difference(&before).filter_map(|(.., content)| *content));
        let own = newest.entries.iter().filter(|entry| entry.is_state() && !entry.is_inherited);
        let own_bytes = sum_sizes(own.filter_map(SavedEntry::content));
        written.next().is_some()
            || matches!(newest.status, SaveStatus::Declared(_))
            || own_bytes.saturating_mul(2 * u64::from(self.instances.max(1))) >= step_bytes
    }

    /// Returns `true` if the next attempt should go back one checkpoint, should this attempt fail now.
    pub fn can_go_back(&self) -> bool {
        let is_doubtful = matches!(&self.earlier[..], [resumed, _, ..] if resumed.status.is_doubtful());
        is_doubtful && self.set_aside.is_none() && !self.has_saved()
    }

    /// Returns `true` if `save` differs from the newest save only by missing files that the newest one added. A program
    /// that deletes its checkpoint before it writes the next passes through such a state, which must not be stored.
    pub fn would_lose_state(&self, save: &CheckpointSave) -> bool {
        let mut known = self.all().map(CheckpointSave::state);
        let Some(newest) = known.next() else { return false };
        let before = known.find(|other| *other != newest).unwrap_or_default();
        let state = save.state();
        let paths: BTreeSet<&str> = save.entries.iter().map(|entry| entry.path.as_str()).collect();
        let is_lost = |path: &str| !paths.contains(path) && !path.ends_with(INCOMPLETE_MARKER);
        state.is_subset(&newest)
            && newest.difference(&state).any(|gone| !before.contains(gone) && is_lost(gone.0))
    }

    /// Records the `doubt` about a new snapshot with `status`. If that snapshot is skipped, the doubt about the one before
    /// stays.
    pub fn set_doubt(&mut self, status: &SaveStatus, doubt: Option<String>) {
        if !status.is_unfinished() {
            self.doubt = doubt;
        }
    }

    /// Adds the snapshot `save`, and forgets those that are no longer needed. One that only continues the newest
    /// replaces it. If it has no [new mark](Self::find_new_mark), it gets that of the last save.
    pub fn add(&mut self, mut save: CheckpointSave) {
        self.last_number.get_or_insert(0);
        save.mark = save.mark.take().or_else(|| self.last_mark().cloned());
        if save.status == SaveStatus::Unknown
            && let Some(newest) = self.all().next().filter(|newest| newest.state() == save.state())
            // The node takes such a snapshot when it no longer expects the rest of the save.
            && !matches!(newest.status, SaveStatus::Unfinished(_))
        {
            save.status = newest.status.clone();
        }
        let is_next_save = save.number() != self.last_mark().map(|mark| mark.number);
        let is_declared = matches!(save.status, SaveStatus::Declared(_));
        if self.is_continued_by(&save)
            && !(is_next_save && is_declared)
            && (self.is_final || self.is_whole(&save) || !self.is_whole(&self.saves[0]))
        {
            self.saves.remove(0);
        }
        self.saves.insert(0, save);
        self.forget_old_snapshots();
    }

    /// Returns `true` if nothing in `save` shows that the program was in the middle of saving. The steps of a
    /// distributed run are not checked here, because they can only be judged with the files of all instances.
    pub(super) fn is_whole(&self, save: &CheckpointSave) -> bool {
        match save.status {
            SaveStatus::Declared(_) => true,
            SaveStatus::Overdue | SaveStatus::Unfinished(_) => false,
            SaveStatus::Unknown | SaveStatus::Settled if self.instances > 1 => true,
            SaveStatus::Unknown | SaveStatus::Settled => {
                let entries: Vec<&SavedEntry> = save.entries.iter().collect();
                let known = KnownSteps::of(self.entries().chain(&save.entries).collect(), self.instances);
                known.find_incomplete(&entries).is_empty()
            }
        }
    }

    /// Returns `true` if `save` has nothing new but logs, databases, and more files in the directories of steps that
    /// the newest save has.
    fn is_continued_by(&self, save: &CheckpointSave) -> bool {
        let Some(newest) = self.saves.first() else { return false };
        let known = newest.saved_files();
        let paths: BTreeSet<&str> = known.iter().map(|(path, ..)| *path).collect();
        !self.would_lose_state(save)
            && save.saved_files().difference(&known).all(|(path, ..)| completes_step(&paths, path))
    }

    /// Encodes the record of the instance `rank`. Returns the tree that represents it, and the blobs that the tree
    /// needs besides the contents of the saves.
    pub fn encode(&self, rank: u32) -> Result<(FolderTree, Vec<Vec<u8>>), DamagedCheckpoint> {
        let record =
            rmp_serde::to_vec_named(self).expect("names, numbers and digests always have an encoding");
        if record.len() > MAX_TREE_BYTES {
            return Err(DamagedCheckpoint::TooLarge);
        }
        let shown = self.all().find(|save| !matches!(save.status, SaveStatus::Unfinished(_)));
        let mut shown = shown.cloned().unwrap_or_default();
        shown.entries.retain(|entry| entry.is_kept_by(rank) && entry.is_in_directory());
        let mut hidden: BTreeMap<Digest, u64> =
            self.entries().filter(|entry| entry.is_kept_by(rank)).filter_map(SavedEntry::content).collect();
        for (digest, _) in shown.entries.iter().filter_map(SavedEntry::content) {
            hidden.remove(&digest);
        }
        let hidden =
            hidden.into_iter().map(|(digest, size)| (format!(".tidegate-{}", digest.hex()), digest, size));
        for (path, digest, size) in
            hidden.chain([(RECORD_FILE.to_owned(), Digest::of(&record), record.len() as u64)])
        {
            let kind = TreeKind::File { digest, size, executable: false };
            shown.entries.push(plain_entry(&TreeEntry { path, kind }, 0, 0));
        }
        with_times(&shown, vec![record])
    }

    /// Encodes one save without its outputs, for clients and for new runs. Returns the tree and the further blobs that
    /// it needs. The tree is a plain one unless its contents are in a datastore.
    pub fn export(
        mut save: CheckpointSave,
        store: Option<String>,
    ) -> Result<(FolderTree, Vec<Vec<u8>>), DamagedCheckpoint> {
        save.remove_working_copy();
        save.entries.retain(SavedEntry::is_in_directory);
        if save.objects().is_empty() {
            return with_times(&save, Vec::new());
        }
        Self::export_whole(save, store)
    }

    /// Encodes one save with its outputs and its working copy, for a new run that continues the same job.
    pub fn export_whole(
        mut save: CheckpointSave,
        store: Option<String>,
    ) -> Result<(FolderTree, Vec<Vec<u8>>), DamagedCheckpoint> {
        save.entries.iter_mut().for_each(|entry| entry.writer = OTHER_RUN);
        Self { store, saves: vec![save], ..Self::default() }.encode(OTHER_RUN)
    }

    /// Returns the digest of the blob that [`decode`](Self::decode) needs besides the tree, if any. That blob has at
    /// most [`MAX_TREE_BYTES`].
    pub fn find_description(stored: &FolderTree) -> Result<Option<Digest>, DamagedCheckpoint> {
        match stored.get(RECORD_FILE) {
            Some(TreeKind::File { digest, .. }) => Ok(Some(*digest)),
            _ => Ok(FileTimes::split_checkpoint(stored)?.1),
        }
    }

    /// Decodes the record that the instance `rank` has stored; `rank` may also be [`OTHER_RUN`]. A tree without a
    /// record is a single save.
    pub fn decode(
        stored: &FolderTree,
        description: Option<&[u8]>,
        rank: u32,
    ) -> Result<Self, DamagedCheckpoint> {
        if stored.get(RECORD_FILE).is_some() {
            let mut record: Self = rmp_serde::from_slice(description.unwrap_or_default())?;
            if rank == OTHER_RUN {
                let saves = record.saves.iter_mut().chain(&mut record.earlier).chain(&mut record.set_aside);
                for entry in saves.flat_map(|save| &mut save.entries) {
                    (entry.writer, entry.origin) = (OTHER_RUN, None);
                }
            }
            record.number_released_saves(rank);
            return record.check(stored, rank).map(|()| record);
        }
        let (tree, _) = FileTimes::split_checkpoint(stored)?;
        let FileTimes(times) = match description {
            Some(times) => FileTimes::decode(times, &tree)?,
            None => FileTimes::just_before_now(&tree),
        };
        let entries =
            tree.entries().iter().zip(times).map(|(entry, time)| plain_entry(entry, time, rank)).collect();
        let mut record =
            Self { saves: vec![CheckpointSave { entries, ..CheckpointSave::default() }], ..Self::default() };
        record.number_released_saves(rank);
        Ok(record)
    }

    /// Checks that the record has valid paths, and refers to no content outside the tree `stored`. A job can name any
    /// tree as its checkpoint, and only the contents of that tree are known to belong to its workspace.
    fn check(&self, stored: &FolderTree, rank: u32) -> Result<(), DamagedCheckpoint> {
        if self.all().count() > self.count_kept_saves() + 5 * KEPT || self.instances > MAX_INSTANCES {
            return Err(DamagedCheckpoint::TooLarge);
        }
        let mut deleted = self.all().chain(&self.set_aside).flat_map(|save| &save.deleted);
        if let Some(path) = deleted.find(|path| tree::check_path(path.trim_end_matches('/')).is_err()) {
            return Err(DamagedCheckpoint::Foreign(path.clone()));
        }
        let contents = stored.contents();
        for entry in self.entries() {
            let is_part = match (&entry.object, entry.content()) {
                (Some(object), _) => tree::check_path(object).is_ok(),
                (None, Some((digest, _))) if entry.is_kept_by(rank) => {
                    contents.binary_search(&digest).is_ok()
                }
                (None, _) => true,
            };
            if !is_part || tree::check_path(&entry.path).is_err() {
                return Err(DamagedCheckpoint::Foreign(entry.path.clone()));
            }
        }
        Ok(())
    }
}

fn sum_sizes(contents: impl Iterator<Item = (Digest, u64)>) -> u64 {
    contents.fold(0, |sum, (_, size)| sum.saturating_add(size))
}

fn with_times(
    save: &CheckpointSave,
    mut blobs: Vec<Vec<u8>>,
) -> Result<(FolderTree, Vec<Vec<u8>>), DamagedCheckpoint> {
    let (tree, times) = save.directory_tree()?;
    let times = times.encode();
    let tree = FileTimes::join_checkpoint(&tree, &times)?;
    blobs.push(times);
    Ok((tree, blobs))
}

pub(super) fn plain_entry(entry: &TreeEntry, modified: i64, writer: u32) -> SavedEntry {
    let TreeEntry { path, kind } = entry.clone();
    SavedEntry {
        path,
        kind,
        modified,
        replaced: None,
        writer,
        is_inherited: false,
        object: None,
        observed_role: None,
        origin: None,
        mode: None,
    }
}
