//! Measures what a workspace stores.

use std::collections::HashSet;

use rusqlite::Connection;
use tidegate_types::ids::RunId;

use super::{PAGE, ReferencedBlobs, digests_in};
use crate::history::{ContentOfJob, HeldContent, HistoryError, RunHistory, rows};
use crate::tracking::StoredFile;
use crate::{Digest, cancellation};

/// The stored size of one part of a run, or of one version of an asset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeasuredItem {
    /// The part of a run (`inputs`, `logs`, `outputs`, `checkpoints`, `artifacts` or `metrics`), or the kind of an
    /// asset.
    pub kind: &'static str,
    pub name: String,
    pub bytes: u64,
}

/// Adds up the sizes of blobs. A blob that several items share counts only for the first item.
pub struct StorageMeter<'a> {
    /// The blobs of the item that is being measured.
    found: ReferencedBlobs<'a>,
    /// The function that finds the content of a job. Only content that admission has checked counts: a job can mention
    /// any digest, and must not reveal the size of another workspace's file that way.
    content_of_job: ContentOfJob,
    counted: HashSet<Digest>,
    /// The trees that were already read, so that code which many runs share is read only once.
    opened: HashSet<Digest>,
    items: Vec<MeasuredItem>,
}

impl<'a> StorageMeter<'a> {
    pub fn new(history: &'a RunHistory, content_of_job: ContentOfJob) -> Self {
        StorageMeter {
            found: ReferencedBlobs::new(history),
            content_of_job,
            counted: HashSet::new(),
            opened: HashSet::new(),
            items: Vec::new(),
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
        contents.into_iter().try_for_each(|content| self.find(content))?;
        self.count_found(kind, name)
    }

    /// Adds the runs of a workspace and what they have tracked, and returns all items that are not empty.
    ///
    /// # Errors
    /// When the database or the blob store cannot be read.
    pub fn measure_workspace(mut self, workspace: &str) -> Result<Vec<MeasuredItem>, HistoryError> {
        let history = self.found.history;
        let runs = self.read(|db| {
            db.prepare_cached("SELECT run FROM runs WHERE workspace = ?1 ORDER BY run")?
                .query_map([workspace], |row| row.get(0).map(RunId))?
                .collect::<rusqlite::Result<Vec<RunId>>>()
        })?;
        for page in runs.chunks(PAGE as usize) {
            self.read(|_| cancellation::check())?;
            let expired = history.inner.expired.get().map(|select| select(page)).unwrap_or_default();
            page.iter().try_for_each(|run| self.add_run(*run, !expired.contains(run)))?;
        }
        let tracked = self.read(|db| {
            db.prepare_cached(
                "SELECT id, coalesce((SELECT name FROM runs WHERE run = tracked.job), key) FROM tracked WHERE workspace = ?1",
            )?
            .query_map([workspace], |row| Ok((row.get(0)?, row.get(1)?)))?
            .collect::<rusqlite::Result<Vec<(i64, String)>>>()
        })?;
        tracked.iter().try_for_each(|(item, name)| self.add_tracked(*item, name))?;
        Ok(self.items)
    }

    fn add_run(&mut self, run: RunId, with_outputs: bool) -> Result<(), HistoryError> {
        let Some(row) = self.found.history.run(run)? else { return Ok(()) };
        let name = &row.submit.name;
        self.add("inputs", name, vec![HeldContent::Job(row.submit.digest.into())])?;
        let reports = self.found.load_reports(run)?;
        reports.iter().for_each(|report| self.found.report(report, false));
        self.count_found("logs", name)?;
        reports.iter().for_each(|report| self.found.report(report, with_outputs));
        self.count_found("outputs", name)?;
        self.found.add_checkpoints(run, &row, with_outputs)?;
        self.count_found("checkpoints", name)
    }

    fn add_tracked(&mut self, item: i64, name: &str) -> Result<(), HistoryError> {
        let files = self.read(|db| {
            cancellation::check()?;
            db.prepare_cached(
                "SELECT data FROM tracked_values WHERE item = ?1 AND kind = 3 AND data IS NOT NULL",
            )?
            .query_map([item], |row| Ok(HeldContent::File(rows::unpack::<StoredFile>(row, 0)?.digest)))?
            .collect::<rusqlite::Result<Vec<HeldContent>>>()
        })?;
        self.add("artifacts", name, files)?;
        let points = self.read(|db| {
            db.prepare_cached("SELECT coalesce(sum(length(data)), 0) FROM tracked_points WHERE item = ?1")?
                .query_row([item], |row| row.get(0))
        })?;
        self.push("metrics", name, points);
        Ok(())
    }

    fn find(&mut self, content: HeldContent) -> Result<(), HistoryError> {
        match content {
            HeldContent::File(digest) => self.found.digests.extend([digest]),
            HeldContent::Folder(digest) => self.found.add_tree(digest, true),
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

    /// Adds an item with the size of the blobs that were found since the last call.
    ///
    /// Sizes come from the blob store, because those in a tree are only a client's claim.
    fn count_found(&mut self, kind: &'static str, name: &str) -> Result<(), HistoryError> {
        self.found.trees.retain(|tree, _| self.opened.insert(*tree));
        self.found.add_tree_files()?;
        let mut bytes = 0;
        for digest in std::mem::take(&mut self.found.digests) {
            if self.counted.insert(digest) {
                bytes += self.found.history.inner.blobs.len(&digest)?.unwrap_or(0);
            }
        }
        self.push(kind, name, bytes);
        Ok(())
    }

    fn push(&mut self, kind: &'static str, name: &str, bytes: u64) {
        if bytes > 0 {
            self.items.push(MeasuredItem { kind, name: name.to_owned(), bytes });
        }
    }

    fn read<T>(&self, query: impl Fn(&Connection) -> rusqlite::Result<T>) -> Result<T, HistoryError> {
        Ok(self.found.history.inner.readers.read(query)?)
    }
}
