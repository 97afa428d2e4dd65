//! The saves that one instance keeps, and how they are stored.
//!
//! Controllers know a checkpoint as one tree, and keep and replicate the blobs of its files. That tree is the newest save, which
//! is all that earlier releases read. Hidden files in it hold the record, and the contents that only other saves have.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::layout::{INCOMPLETE_MARKER, KnownSteps, step_directory};
use super::{CheckpointSave, OTHER_RUN, SavedEntry};
use crate::{Digest, FileTimes, FolderTree, MAX_TREE_BYTES, TreeEntry, TreeError, TreeKind, tree};

const RECORD_FILE: &str = ".tidegate-record";
/// How many whole saves are kept.
const KEPT: usize = 2;

/// Why a checkpoint cannot be encoded or decoded.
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

/// What one instance of a run has stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointRecord {
    /// The number of the attempt; 0 if an earlier release has stored it.
    pub attempt: u32,
    /// How many instances the run has.
    pub instances: u32,
    /// The command has succeeded, so its newest save is whole.
    pub is_final: bool,
    /// The address of the job's `checkpoint_store`.
    pub store: Option<String>,
    /// The saves of this attempt, the newest first.
    pub saves: Vec<CheckpointSave>,
    /// What the attempt resumed from, and the checkpoint before that, until its own saves take their place.
    pub earlier: Vec<CheckpointSave>,
}

impl CheckpointRecord {
    /// All saves, the newest first.
    pub fn all(&self) -> impl Iterator<Item = &CheckpointSave> {
        self.saves.iter().chain(&self.earlier)
    }

    /// The entries of all saves.
    pub fn entries(&self) -> impl Iterator<Item = &SavedEntry> {
        self.all().flat_map(|save| &save.entries)
    }

    /// Whether the attempt has written some state itself.
    pub fn has_progress(&self) -> bool {
        self.saves.iter().any(|save| save.last_written_at().is_some())
    }

    /// Whether a save only lacks files that the newest one brought. A program that deletes its checkpoint before it writes the
    /// next passes through such a state, which must not be stored.
    pub fn would_lose_state(&self, save: &CheckpointSave) -> bool {
        let mut known = self.all().map(CheckpointSave::state);
        let Some(newest) = known.next() else { return false };
        let before = known.find(|other| *other != newest).unwrap_or_default();
        let state = save.state();
        state.is_subset(&newest)
            && newest
                .difference(&state)
                .any(|gone| !before.contains(gone) && !gone.0.ends_with(INCOMPLETE_MARKER))
    }

    /// Adds a save, and forgets the oldest. One that only continues the newest takes its place.
    pub fn add(&mut self, save: CheckpointSave) {
        if self.is_continued_by(&save) {
            self.saves.remove(0);
        }
        self.saves.insert(0, save);
        // Other instances may be a save behind.
        let is_uncertain = self.instances > 1 || !self.is_final && self.is_newest_incomplete();
        let repeats_start = self.saves.last().is_some_and(|oldest| oldest.last_written_at().is_none());
        let kept = match (is_uncertain, self.is_final) {
            (false, true) => 1,
            _ => KEPT + usize::from(is_uncertain),
        };
        let own = self.saves.len() - usize::from(repeats_start && !self.is_final);
        self.saves.truncate(kept);
        self.earlier.truncate(kept.saturating_sub(own));
    }

    fn is_newest_incomplete(&self) -> bool {
        let mut newest: Vec<&SavedEntry> = self.saves.iter().take(1).flat_map(|save| &save.entries).collect();
        !KnownSteps::of(self.entries().collect(), self.instances).prune(&mut newest).is_empty()
    }

    /// Whether a save has no new state but for more files in the directories of steps that the newest one has.
    fn is_continued_by(&self, save: &CheckpointSave) -> bool {
        let Some(newest) = self.saves.first() else { return false };
        let known = newest.state();
        let paths: BTreeSet<&str> = known.iter().map(|(path, ..)| *path).collect();
        let steps: BTreeSet<&str> = paths.iter().filter_map(|path| step_directory(path)).collect();
        let completes = |path: &str| {
            !paths.contains(path) && step_directory(path).is_some_and(|step| steps.contains(step))
        };
        !self.would_lose_state(save) && save.state().difference(&known).all(|(path, ..)| completes(path))
    }

    /// The tree that stands for the record of this instance, and the blobs that it needs besides the contents of the saves.
    pub fn encode(&self, rank: u32) -> Result<(FolderTree, Vec<Vec<u8>>), DamagedCheckpoint> {
        let record =
            rmp_serde::to_vec_named(self).expect("names, numbers and digests always have an encoding");
        if record.len() > MAX_TREE_BYTES {
            return Err(DamagedCheckpoint::TooLarge);
        }
        let mut shown = self.saves.first().cloned().unwrap_or_default();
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

    /// One save without outputs, for clients and for new runs. It is a plain tree unless its contents are in a datastore.
    pub fn export(
        mut save: CheckpointSave,
        store: Option<String>,
    ) -> Result<(FolderTree, Vec<Vec<u8>>), DamagedCheckpoint> {
        save.entries.retain(SavedEntry::is_in_directory);
        if save.objects().is_empty() {
            return with_times(&save, Vec::new());
        }
        save.entries.iter_mut().for_each(|entry| entry.writer = OTHER_RUN);
        Self { store, saves: vec![save], ..Self::default() }.encode(OTHER_RUN)
    }

    /// The blob that [`decode`](Self::decode) needs besides the tree. It has at most [`MAX_TREE_BYTES`].
    pub fn find_description(stored: &FolderTree) -> Result<Option<Digest>, DamagedCheckpoint> {
        match stored.get(RECORD_FILE) {
            Some(TreeKind::File { digest, .. }) => Ok(Some(*digest)),
            _ => Ok(FileTimes::split_checkpoint(stored)?.1),
        }
    }

    /// Reads what the instance with this rank has stored, or [`OTHER_RUN`]. A tree without a record is a single save.
    pub fn decode(
        stored: &FolderTree,
        description: Option<&[u8]>,
        rank: u32,
    ) -> Result<Self, DamagedCheckpoint> {
        if stored.get(RECORD_FILE).is_some() {
            let mut record: Self = rmp_serde::from_slice(description.unwrap_or_default())?;
            if rank == OTHER_RUN {
                let saves = record.saves.iter_mut().chain(&mut record.earlier);
                saves.flat_map(|save| &mut save.entries).for_each(|entry| entry.writer = OTHER_RUN);
            }
            return record.check(stored, rank).map(|()| record);
        }
        let (tree, _) = FileTimes::split_checkpoint(stored)?;
        let FileTimes(times) = match description {
            Some(times) => FileTimes::decode(times, &tree)?,
            None => FileTimes::just_before_now(&tree),
        };
        let entries =
            tree.entries().iter().zip(times).map(|(entry, time)| plain_entry(entry, time, rank)).collect();
        Ok(Self { saves: vec![CheckpointSave { entries }], ..Self::default() })
    }

    /// A job can name any tree as its checkpoint, and only the contents of that tree are known to belong to its workspace.
    fn check(&self, stored: &FolderTree, rank: u32) -> Result<(), DamagedCheckpoint> {
        if self.all().count() > 2 * (KEPT + 1) {
            return Err(DamagedCheckpoint::TooLarge);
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

fn plain_entry(entry: &TreeEntry, modified: i64, writer: u32) -> SavedEntry {
    let TreeEntry { path, kind } = entry.clone();
    SavedEntry { path, kind, modified, replaced: None, writer, is_inherited: false, object: None }
}
