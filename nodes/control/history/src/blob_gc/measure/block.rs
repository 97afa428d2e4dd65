//! Finds what one block of runs or of tracked items stores, and keeps the result in the index.

use std::collections::{BTreeSet, HashSet};

use rusqlite::{Connection, OptionalExtension};
use tidegate_types::ids::RunId;

use super::super::{ReferencedBlobs, digests_in};
use crate::index::ChangedRows;
use crate::query::integer;
use crate::tracking::StoredFile;
use crate::{ContentOfJob, HeldContent, HistoryError, RunHistory, rows};
use tidegate_store::Digest;

/// The parts of a run, then those of a tracked item.
pub(super) const PARTS: [&str; 6] = ["inputs", "logs", "outputs", "checkpoints", "artifacts", "metrics"];
const INPUTS: usize = 0;
const LOGS: usize = 1;
const OUTPUTS: usize = 2;
const CHECKPOINTS: usize = 3;
pub(super) const ARTIFACTS: usize = 4;
const METRICS: usize = 5;

/// The number of consecutive IDs in a block.
const BLOCK_IDS: i64 = 1024;
/// The number of the first block of tracked items, which come after all runs.
const FIRST_ITEM_BLOCK: i64 = 1 << 60;
/// The size of the largest tree whose files a block lists. A larger one would be repeated in every block that uses it.
const LISTED_TREE_BYTES: u64 = 8 << 10;
const ENTRY_BYTES: usize = 56;

#[derive(Clone, Copy)]
pub(super) enum StoredAmount {
    /// A blob with its size. Sizes come from the blob store, because those in a tree are only a client's claim.
    Blob(Digest, u64),
    /// The files of a large tree.
    FilesOf(Digest),
    /// Bytes in history itself.
    Rows(u64),
}

pub(super) struct MeasuredEntry {
    /// The run or the tracked item.
    pub(super) owner: i64,
    /// The position in `PARTS`.
    pub(super) part: usize,
    pub(super) amount: StoredAmount,
}

/// A block, with its version in the index. That is `None` if the index cannot be used.
#[derive(Clone, Copy)]
pub(super) struct StorageBlock {
    number: i64,
    version: Option<i64>,
}

/// Forgets what the blocks of the `changed` rows store.
pub(crate) fn invalidate_blocks(index: &Connection, changed: &ChangedRows) -> rusqlite::Result<()> {
    let of_jobs = changed.jobs.iter().map(|job| job / BLOCK_IDS);
    let mut blocks: Vec<i64> =
        of_jobs.chain(changed.items.iter().map(|item| FIRST_ITEM_BLOCK + item / BLOCK_IDS)).collect();
    blocks.dedup();
    for block in blocks {
        index.prepare_cached("INSERT OR REPLACE INTO blocks VALUES (?1, random())")?.execute([block])?;
        index.prepare_cached("DELETE FROM measured WHERE block = ?1")?.execute([block])?;
    }
    Ok(())
}

/// Lists the blocks in the order in which they count.
pub(super) fn list_blocks(history: &RunHistory) -> Result<Vec<StorageBlock>, HistoryError> {
    let read = |db: &Connection, query: &str| -> rusqlite::Result<Vec<StorageBlock>> {
        db.prepare_cached(query)?
            .query_map([], |row| Ok(StorageBlock { number: row.get(0)?, version: row.get(1)? }))?
            .collect()
    };
    if let Some(blocks) =
        history.use_index(|_, index| read(index, "SELECT block, version FROM blocks ORDER BY block"))
    {
        return Ok(blocks);
    }
    let query = format!(
        "SELECT run / {BLOCK_IDS}, NULL FROM runs UNION SELECT {FIRST_ITEM_BLOCK} + id / {BLOCK_IDS}, NULL FROM tracked ORDER BY 1"
    );
    Ok(history.inner.readers.read(|db| read(db, &query))?)
}

/// Reads the entries of one block. A blob has an entry only for the first item in the block that refers to it.
pub(super) struct BlockReader<'a> {
    /// The blobs of the item that is being read.
    found: ReferencedBlobs<'a>,
    content_of_job: ContentOfJob,
    listed: HashSet<Digest>,
    opened: HashSet<Digest>,
    entries: Vec<MeasuredEntry>,
    /// Whether a blob is not stored here. It may arrive without any change in history.
    lacks_blob: bool,
}

impl<'a> BlockReader<'a> {
    pub(super) fn new(history: &'a RunHistory, content_of_job: ContentOfJob) -> Self {
        BlockReader {
            found: ReferencedBlobs::new(history),
            content_of_job,
            listed: HashSet::new(),
            opened: HashSet::new(),
            entries: Vec::new(),
            lacks_blob: false,
        }
    }

    /// Returns the entries for `contents` that belong to no block.
    pub(super) fn read_contents(
        mut self,
        contents: Vec<HeldContent>,
    ) -> Result<Vec<MeasuredEntry>, HistoryError> {
        self.add(0, INPUTS, contents)?;
        Ok(self.entries)
    }

    /// Returns the encoded entries of `workspace` in `block`, from the index if it has them.
    pub(super) fn load(mut self, workspace: &str, block: StorageBlock) -> Result<Vec<u8>, HistoryError> {
        let history = self.found.history;
        let known = block
            .version
            .and_then(|_| history.use_index(|_, index| read_known(index, workspace, block.number))?);
        // Outputs expire with time alone.
        if let Some([runs, expired, entries]) = known
            && expired == encode_runs(select_expired(history, &decode_runs(&runs)))
        {
            return Ok(entries);
        }

        let mut runs = Vec::new();
        if block.number < FIRST_ITEM_BLOCK {
            let query = "SELECT run FROM runs WHERE run BETWEEN ?1 AND ?2 AND +workspace = ?3 ORDER BY run";
            runs.extend(
                self.list_ids(query, block.number, workspace)?
                    .into_iter()
                    .map(|run| RunId(run.unsigned_abs())),
            );
        } else {
            let query = "SELECT id FROM tracked WHERE id BETWEEN ?1 AND ?2 AND +workspace = ?3 ORDER BY id";
            for item in self.list_ids(query, block.number - FIRST_ITEM_BLOCK, workspace)? {
                self.add_tracked(item)?;
            }
        }
        let expired = select_expired(history, &runs);
        for run in &runs {
            self.add_run(*run, !expired.contains(run))?;
        }

        let entries = encode(&self.entries);
        if block.version.is_some() && !self.lacks_blob && self.found.unreadable.is_none() {
            // The version is another one if the block has changed while it was read.
            let insert = "INSERT OR REPLACE INTO measured SELECT block, ?3, ?4, ?5, ?6 FROM blocks WHERE block = ?1 AND version = ?2";
            let row =
                (block.number, block.version, workspace, encode_runs(runs), encode_runs(expired), &entries);
            history.use_index(|_, index| index.prepare_cached(insert)?.execute(row));
        }
        Ok(entries)
    }

    fn list_ids(&self, query: &str, block: i64, workspace: &str) -> Result<Vec<i64>, HistoryError> {
        let range = (block * BLOCK_IDS, (block + 1) * BLOCK_IDS - 1, workspace);
        Ok(self
            .found
            .history
            .inner
            .readers
            .read(|db| db.prepare_cached(query)?.query_map(range, |row| row.get(0))?.collect())?)
    }

    fn add_run(&mut self, run: RunId, with_outputs: bool) -> Result<(), HistoryError> {
        let Some(row) = self.found.history.run(run)? else { return Ok(()) };
        let owner = integer(run.0);
        self.add(owner, INPUTS, vec![HeldContent::Job(row.submit.digest.into())])?;
        let reports = self.found.load_reports(run)?;
        for (part, with_outputs) in [(LOGS, false), (OUTPUTS, with_outputs)] {
            for report in &reports {
                self.found.report(report, with_outputs);
            }
            self.list_found(owner, part)?;
        }
        self.found.add_checkpoints(run, &row, with_outputs)?;
        self.list_found(owner, CHECKPOINTS)
    }

    fn add_tracked(&mut self, item: i64) -> Result<(), HistoryError> {
        let (files, points) = self.found.history.inner.readers.read(|db| {
            let files: Vec<HeldContent> = db
                .prepare_cached(
                    "SELECT data FROM tracked_values INDEXED BY tracked_values_by_key WHERE item = ?1 AND kind = 3 AND data IS NOT NULL",
                )?
                .query_map([item], |row| Ok(HeldContent::File(rows::unpack::<StoredFile>(row, 0)?.digest)))?
                .collect::<Result<_, _>>()?;
            let mut query = db.prepare_cached("SELECT coalesce(sum(length(data)), 0) FROM tracked_points WHERE item = ?1")?;
            Ok((files, query.query_row([item], |row| row.get::<_, u64>(0))?))
        })?;
        self.add(item, ARTIFACTS, files)?;
        if points > 0 {
            self.entries.push(MeasuredEntry {
                owner: item,
                part: METRICS,
                amount: StoredAmount::Rows(points),
            });
        }
        Ok(())
    }

    fn add(&mut self, owner: i64, part: usize, contents: Vec<HeldContent>) -> Result<(), HistoryError> {
        contents.into_iter().try_for_each(|content| self.find(content))?;
        self.list_found(owner, part)
    }

    fn find(&mut self, content: HeldContent) -> Result<(), HistoryError> {
        match content {
            HeldContent::File(digest) => self.found.digests.extend([digest]),
            HeldContent::Folder(digest) | HeldContent::Written(digest) => self.found.add_tree(digest, true),
            HeldContent::Job(digest) => {
                self.found.digests.insert(digest);
                // Skip parsing a job that contains no digest.
                if self.found.scanned.insert(digest)
                    && let Some(job) = self.found.read_intact(digest)?
                    && digests_in(&job).next().is_some()
                {
                    (self.content_of_job)(&job).into_iter().try_for_each(|named| self.find(named))?;
                }
            }
        }
        Ok(())
    }

    /// Adds entries for the blobs that were found since the last call.
    fn list_found(&mut self, owner: i64, part: usize) -> Result<(), HistoryError> {
        let blobs = &self.found.history.inner.blobs;
        for (tree, is_certain) in std::mem::take(&mut self.found.trees) {
            if !self.opened.insert(tree) {
                continue;
            }
            if blobs.len(&tree)? > Some(LISTED_TREE_BYTES) {
                self.entries.push(MeasuredEntry { owner, part, amount: StoredAmount::FilesOf(tree) });
            } else {
                self.found.add_tree(tree, is_certain);
            }
        }
        self.found.add_tree_files()?;
        for digest in std::mem::take(&mut self.found.digests) {
            if !self.listed.insert(digest) {
                continue;
            }
            match blobs.len(&digest)? {
                Some(bytes) => self.entries.push(MeasuredEntry {
                    owner,
                    part,
                    amount: StoredAmount::Blob(digest, bytes),
                }),
                None => self.lacks_blob = true,
            }
        }
        Ok(())
    }
}

fn read_known(index: &Connection, workspace: &str, block: i64) -> rusqlite::Result<Option<[Vec<u8>; 3]>> {
    index
        .prepare_cached("SELECT runs, expired, entries FROM measured WHERE block = ?1 AND workspace = ?2")?
        .query_row((block, workspace), |row| Ok([row.get(0)?, row.get(1)?, row.get(2)?]))
        .optional()
}

fn select_expired(history: &RunHistory, runs: &[RunId]) -> BTreeSet<RunId> {
    match history.inner.expired.get() {
        Some(select) if !runs.is_empty() => select(runs).into_iter().collect(),
        _ => BTreeSet::new(),
    }
}

fn encode_runs(runs: impl IntoIterator<Item = RunId>) -> Vec<u8> {
    runs.into_iter().flat_map(|run| run.0.to_le_bytes()).collect()
}

fn decode_runs(bytes: &[u8]) -> Vec<RunId> {
    bytes.as_chunks().0.iter().map(|run| RunId(u64::from_le_bytes(*run))).collect()
}

/// Encodes each entry as its digest, its owner, its size, and eight bytes of which two give its part and its variant.
fn encode(entries: &[MeasuredEntry]) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(entries.len() * ENTRY_BYTES);
    for entry in entries {
        let (variant, digest, bytes) = match entry.amount {
            StoredAmount::Blob(digest, bytes) => (0, digest, bytes),
            StoredAmount::FilesOf(tree) => (1, tree, 0),
            StoredAmount::Rows(bytes) => (2, Digest::from_bytes([0; 32]), bytes),
        };
        encoded.extend_from_slice(digest.as_bytes());
        encoded.extend_from_slice(&entry.owner.to_le_bytes());
        encoded.extend_from_slice(&bytes.to_le_bytes());
        encoded.extend_from_slice(&[entry.part as u8, variant, 0, 0, 0, 0, 0, 0]);
    }
    encoded
}

pub(super) fn decode(encoded: &[u8]) -> Vec<MeasuredEntry> {
    let decode_entry = |entry: &[u8; ENTRY_BYTES]| {
        let digest = Digest::from_bytes(entry.as_chunks().0[0]);
        let words: &[[u8; 8]] = entry.as_chunks().0;
        let bytes = u64::from_le_bytes(words[5]);
        let amount = match words[6][1] {
            0 => StoredAmount::Blob(digest, bytes),
            1 => StoredAmount::FilesOf(digest),
            _ => StoredAmount::Rows(bytes),
        };
        MeasuredEntry {
            owner: i64::from_le_bytes(words[4]),
            part: usize::from(words[6][0]).min(METRICS),
            amount,
        }
    };
    encoded.as_chunks().0.iter().map(decode_entry).collect()
}
