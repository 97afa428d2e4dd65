//! Measures what a workspace stores.
//!
//! Runs and tracked items are read in blocks. [The index](crate::index) keeps what each block refers to until
//! something in it changes, so a measurement reads only the changed blocks, and adds up all of them.

mod block;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashSet};

use rusqlite::OptionalExtension;

use super::ReferencedBlobs;
use crate::{ContentOfJob, HeldContent, HistoryError, RunHistory};
use block::{BlockReader, MeasuredEntry, PARTS, StoredAmount};
use tidegate_store::{Digest, cancellation};

pub(crate) use block::invalidate_blocks;

/// The number of items that a measurement names.
const LARGEST: usize = 20;

/// The stored size of one part of a run, or of one version of an asset.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MeasuredItem {
    pub bytes: u64,
    /// The part of a run (`inputs`, `logs`, `outputs`, `checkpoints`, `artifacts` or `metrics`), or the kind of an
    /// asset.
    pub kind: &'static str,
    pub name: String,
}

/// What a workspace stores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkspaceStorage {
    /// The bytes of each kind of item that has any.
    pub kinds: BTreeMap<&'static str, u64>,
    /// The largest items, in descending order.
    pub largest: Vec<MeasuredItem>,
}

/// Adds up the sizes of blobs. A blob that several items share counts only for the first item.
pub struct StorageMeter<'a> {
    history: &'a RunHistory,
    /// The function that finds the content of a job. Only content that admission has checked counts: a job can mention
    /// any digest, and must not reveal the size of another workspace's file that way.
    content_of_job: ContentOfJob,
    /// The first half of the digest of each blob that was counted.
    counted: HashSet<u128>,
    /// The large trees that were already read, so that a data set which many runs share is read only once.
    opened: HashSet<Digest>,
    total: WorkspaceStorage,
}

impl<'a> StorageMeter<'a> {
    pub fn new(history: &'a RunHistory, content_of_job: ContentOfJob) -> Self {
        StorageMeter {
            history,
            content_of_job,
            counted: HashSet::new(),
            opened: HashSet::new(),
            total: WorkspaceStorage::default(),
        }
    }

    /// Adds something that history does not know, such as an asset.
    ///
    /// # Errors
    /// When the blob store cannot be read.
    pub fn add(
        &mut self,
        kind: &'static str,
        name: &str,
        contents: Vec<HeldContent>,
    ) -> Result<(), HistoryError> {
        let entries = BlockReader::new(self.history, self.content_of_job).read_contents(contents)?;
        let bytes = self.count(&entries)?;
        if bytes > 0 {
            *self.total.kinds.entry(kind).or_default() += bytes;
            self.total.largest.push(MeasuredItem { bytes, kind, name: name.to_owned() });
        }
        Ok(())
    }

    /// Reads the blocks of `workspace` that have changed, so that its next measurement is quick.
    ///
    /// # Errors
    /// When the database or the blob store cannot be read.
    pub fn prepare(&self, workspace: &str) -> Result<(), HistoryError> {
        for block in block::list_blocks(self.history)? {
            self.history.inner.readers.read(|_| cancellation::check())?;
            BlockReader::new(self.history, self.content_of_job).load(workspace, block)?;
        }
        Ok(())
    }

    /// Adds the runs of a workspace and what they have tracked, and returns the result.
    ///
    /// # Errors
    /// When the database or the blob store cannot be read.
    pub fn measure_workspace(mut self, workspace: &str) -> Result<WorkspaceStorage, HistoryError> {
        let mut parts = [0; PARTS.len()];
        let mut largest: BinaryHeap<Reverse<(u64, usize, i64)>> = BinaryHeap::new();
        for block in block::list_blocks(self.history)? {
            self.history.inner.readers.read(|_| cancellation::check())?;
            let entries = BlockReader::new(self.history, self.content_of_job).load(workspace, block)?;
            for item in
                block::decode(&entries).chunk_by(|one, next| one.owner == next.owner && one.part == next.part)
            {
                let bytes = self.count(item)?;
                parts[item[0].part] += bytes;
                let smallest = match largest.peek() {
                    Some(Reverse((bytes, _, _))) if largest.len() == LARGEST => *bytes,
                    _ => 0,
                };
                if bytes > smallest {
                    largest.push(Reverse((bytes, item[0].part, item[0].owner)));
                }
                if largest.len() > LARGEST {
                    largest.pop();
                }
            }
        }

        self.total.kinds.extend(PARTS.into_iter().zip(parts).filter(|(_, bytes)| *bytes > 0));
        for Reverse((bytes, part, owner)) in largest {
            // The owner may have been deleted meanwhile.
            if let Some(name) = self.find_name(part, owner)? {
                self.total.largest.push(MeasuredItem { bytes, kind: PARTS[part], name });
            }
        }
        self.total.largest.sort_unstable_by(|one, other| other.cmp(one));
        self.total.largest.truncate(LARGEST);
        Ok(self.total)
    }

    /// Returns the size of those `entries` that were not counted before.
    fn count(&mut self, entries: &[MeasuredEntry]) -> Result<u64, HistoryError> {
        let mut sum = 0;
        for entry in entries {
            sum += match entry.amount {
                StoredAmount::Rows(bytes) => bytes,
                StoredAmount::Blob(digest, bytes) if self.mark_counted(&digest) => bytes,
                StoredAmount::FilesOf(tree) if self.opened.insert(tree) => self.count_files(tree)?,
                StoredAmount::Blob(..) | StoredAmount::FilesOf(_) => 0,
            };
        }
        Ok(sum)
    }

    fn count_files(&mut self, tree: Digest) -> Result<u64, HistoryError> {
        let mut found = ReferencedBlobs::new(self.history);
        found.add_tree(tree, true);
        found.add_tree_files()?;
        let mut sum = 0;
        for digest in found.digests {
            if self.mark_counted(&digest) {
                sum += self.history.inner.blobs.len(&digest)?.unwrap_or(0);
            }
        }
        Ok(sum)
    }

    /// Returns `true` the first time that it is called for `digest`.
    fn mark_counted(&mut self, digest: &Digest) -> bool {
        self.counted.insert(u128::from_le_bytes(digest.as_bytes().as_chunks().0[0]))
    }

    fn find_name(&self, part: usize, owner: i64) -> Result<Option<String>, HistoryError> {
        let query = if part < block::ARTIFACTS {
            "SELECT name FROM runs WHERE run = ?1"
        } else {
            "SELECT coalesce((SELECT name FROM runs WHERE run = tracked.job), key) FROM tracked WHERE id = ?1"
        };
        Ok(self
            .history
            .inner
            .readers
            .read(|db| db.prepare_cached(query)?.query_row([owner], |row| row.get(0)).optional())?)
    }
}
