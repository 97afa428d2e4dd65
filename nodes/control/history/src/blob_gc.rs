//! Finds the blobs that runs and other roots refer to, and removes all others.

mod deleted_runs;
pub(crate) mod measure;
pub(crate) mod users;

use std::collections::{HashMap, HashSet};
use std::sync::PoisonError;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use tidegate_types::ids::RunId;
use tidegate_types::job::{Ending, Submit};
use tidegate_types::message::Report;

use super::holdings::Holdings;
use super::{HistoryError, RunHistory, RunRow, rows};
use tidegate_store::{ContentAddress, Digest, FolderTree, MAX_TREE_BYTES, RemovedBlobs, StoreError};
use tidegate_wire::artifacts::Artifacts;

/// The number of runs per query, which is limited because a long read would keep the write-ahead log from being
/// truncated.
const PAGE: u32 = 1000;

/// A callback that selects, from the given runs, those whose outputs are no longer needed. It may block.
pub type SelectExpired = Box<dyn Fn(&[RunId]) -> HashSet<RunId> + Send + Sync>;

/// A reference to blobs from something other than a run, which keeps them from being removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlobRoot {
    File(Digest),
    /// A folder tree, with its files.
    Folder(Digest),
    /// A text that keeps all blobs that it names, as the specification of a run does.
    Text(Vec<u8>),
}

/// A callback that reads the roots of one source, and returns `None` if they cannot be read now. It may block.
pub type ReadRoots = Box<dyn Fn() -> Option<Vec<BlobRoot>> + Send + Sync>;

/// A source of roots, with its name for messages.
pub(crate) type RootSource = (&'static str, ReadRoots);

impl RunHistory {
    /// Registers a source of roots. From now on the blobs that `read` returns are kept like those of runs, in addition
    /// to those of all other sources.
    pub fn add_blob_roots(&self, source: &'static str, read: ReadRoots) {
        self.inner.roots.write().unwrap_or_else(PoisonError::into_inner).push((source, read));
    }

    /// Sets the rule for expired outputs. From now on the outputs of the runs that `select` returns count as
    /// unreferenced, although the runs and their logs are kept.
    ///
    /// # Panics
    /// On a second call: one rule decides what expires.
    pub fn expire_outputs(&self, select: SelectExpired) {
        assert!(self.inner.expired.set(select).is_ok(), "history has a rule for expired outputs already");
    }

    /// Removes the blobs that no run of this history and no [root](Self::add_blob_roots) refers to. A run refers to its
    /// specification, the blobs named there, the logs and outputs of its attempts, its checkpoints, and the files of all
    /// folder trees among these. A JSON object that is named without `blob:` refers to the blobs that it names in turn.
    /// The artifacts of tracked runs and logged models are kept too.
    ///
    /// Blobs that were stored within `untouched_for` are kept, because a client may be about to submit a run that refers to
    /// them. Use an hour or more.
    ///
    /// # Errors
    /// [`HistoryError::Behind`], because the missing events may refer to any blob; or when the database or the blob store
    /// cannot be read or written. If anything that refers to blobs cannot be read, nothing is removed.
    pub fn sweep_blobs(&self, untouched_for: Duration) -> Result<RemovedBlobs, HistoryError> {
        self.writer().check_gap()?;
        // The holdings index only grows, so reset it to drop the runs that were deleted.
        *self.holdings() = Holdings::default();
        let found = self.find_referenced()?;
        match found.unreadable {
            Some(error) => Err(error),
            None => Ok(self.inner.blobs.sweep(untouched_for, |digest| found.digests.contains(digest))?),
        }
    }

    /// Returns the large files of `checkpoints` that are stored here.
    ///
    /// # Errors
    /// When the blob store cannot be read.
    pub fn find_large_files(&self, checkpoints: &[Digest]) -> Result<HashSet<Digest>, HistoryError> {
        let blobs = &self.inner.blobs;
        let mut files = HashSet::new();
        for digest in checkpoints {
            // A tree that is missing or unreadable on this controller is left to the sweep.
            let tree =
                blobs.get(digest)?.and_then(|bytes| FolderTree::decode(&bytes).ok()).unwrap_or_default();
            files.extend(
                tree.contents().into_iter().chain([*digest]).filter(|file| blobs.file_of(file).is_some()),
            );
        }
        Ok(files)
    }

    /// Removes those of the `candidates` that nothing refers to, without the delay of a sweep, and returns them. Those that a client
    /// may be about to refer to stay in `candidates`.
    ///
    /// # Errors
    /// As [`sweep_blobs`](Self::sweep_blobs).
    pub fn free_blobs(&self, candidates: &mut HashSet<Digest>) -> Result<Vec<Digest>, HistoryError> {
        let blobs = &self.inner.blobs;
        if candidates.iter().all(|digest| blobs.is_wanted(digest)) {
            return Ok(Vec::new());
        }
        self.writer().check_gap()?;
        let found = self.find_referenced()?;
        if let Some(error) = found.unreadable {
            return Err(error);
        }
        candidates.retain(|digest| !found.digests.contains(digest));
        let mut freed = Vec::new();
        for digest in candidates.clone() {
            if blobs.remove_unless_wanted(&digest)? {
                candidates.remove(&digest);
                freed.push(digest);
            }
        }
        Ok(freed)
    }

    /// Returns all blobs that runs of this history refer to and that are not stored here. After a copy they are fetched
    /// from other controllers.
    ///
    /// The list is not limited, because blobs that no controller has would hide the others. The files of a missing
    /// folder tree are listed only once the tree itself is stored, so repeat this until nothing is missing.
    ///
    /// # Errors
    /// When the database or the blob store cannot be read.
    pub fn find_missing_blobs(&self) -> Result<Vec<Digest>, HistoryError> {
        let mut referenced: Vec<Digest> = self.referenced_digests()?.into_iter().collect();
        referenced.sort_unstable();
        let mut missing = Vec::new();
        for digests in referenced.chunks(PAGE as usize) {
            missing.extend(self.inner.blobs.find_missing(digests)?);
        }
        Ok(missing)
    }

    /// Returns all blobs that runs of this history refer to, as far as these references can be read.
    ///
    /// # Errors
    /// When the database or the blob store cannot be read.
    pub fn referenced_digests(&self) -> Result<HashSet<Digest>, HistoryError> {
        Ok(self.find_referenced()?.digests)
    }

    /// Returns all blobs that runs of this history refer to, or `None` if some of the references cannot be read.
    pub(crate) fn find_all_referenced(&self) -> Result<Option<HashSet<Digest>>, HistoryError> {
        let found = self.find_referenced()?;
        Ok(found.unreadable.is_none().then_some(found.digests))
    }

    fn find_referenced(&self) -> Result<ReferencedBlobs<'_>, HistoryError> {
        let replacements = self.inner.replacements.load(SeqCst);
        let was_behind = self.is_behind();
        let mut found = ReferencedBlobs::new(self);
        found.add_roots();
        self.add_tracked_files(&mut found.digests)?;
        let mut after = 0;
        loop {
            let (runs, bodies): (Vec<RunId>, Vec<Digest>) = self.inner.readers.read(|db| {
                db.prepare_cached("SELECT run, submit FROM runs WHERE run > ?1 ORDER BY run LIMIT ?2")?
                    .query_map((after, PAGE), |row| {
                        Ok((RunId(row.get(0)?), Digest::from(rows::unpack::<Submit>(row, 1)?.digest)))
                    })?
                    .collect()
            })?;
            let Some(&RunId(last)) = runs.last() else { break };
            let expired = self.inner.expired.get().map(|select| select(&runs)).unwrap_or_default();
            found.add_bodies(bodies)?;
            found.add_results(after + 1, last, &expired)?;
            after = last;
        }
        found.add_tree_files()?;
        if was_behind || self.inner.replacements.load(SeqCst) != replacements {
            let (what, reason) = ("the runs".to_owned(), "history is being copied again".to_owned());
            found.unreadable.get_or_insert(HistoryError::Unreadable { what, reason });
        }
        Ok(found)
    }
}

/// The referenced blobs that a search has found so far.
struct ReferencedBlobs<'a> {
    history: &'a RunHistory,
    digests: HashSet<Digest>,
    /// Folder trees whose files are still to be added. `false` marks a digest that may also be another blob.
    trees: HashMap<Digest, bool>,
    /// Texts whose digests were added. A text may be in `digests` before that, because another one names it.
    scanned: HashSet<Digest>,
    /// The error that makes it unknown which blobs something refers to, if one has occurred.
    unreadable: Option<HistoryError>,
}

impl<'a> ReferencedBlobs<'a> {
    fn new(history: &'a RunHistory) -> Self {
        ReferencedBlobs {
            history,
            digests: HashSet::new(),
            trees: HashMap::new(),
            scanned: HashSet::new(),
            unreadable: None,
        }
    }

    fn add_tree(&mut self, digest: Digest, is_certain: bool) {
        self.digests.insert(digest);
        *self.trees.entry(digest).or_insert(false) |= is_certain;
    }

    /// Adds the checkpoints, logs and outputs of the runs from `first` to `last`.
    fn add_results(&mut self, first: u64, last: u64, expired: &HashSet<RunId>) -> Result<(), HistoryError> {
        let history = self.history;
        let with_checkpoints: Vec<RunId> = history.inner.readers.read(|db| {
            db.prepare_cached("SELECT DISTINCT run FROM checkpoints WHERE run BETWEEN ?1 AND ?2")?
                .query_map((first, last), |row| row.get(0).map(RunId))?
                .collect()
        })?;
        for run in with_checkpoints {
            if let Some(row) = history.run(run)? {
                self.add_checkpoints(run, &row, !expired.contains(&run))?;
            }
        }
        let query = format!("SELECT {} FROM attempts WHERE run BETWEEN ?1 AND ?2", rows::ATTEMPT_COLUMNS);
        Ok(history.inner.readers.read(|db| {
            let mut attempts = db.prepare_cached(&query)?;
            for attempt in attempts.query_map((first, last), rows::attempt)? {
                let attempt = attempt?;
                if let Some(report) = &attempt.report {
                    self.report(report, !expired.contains(&attempt.slot.run));
                }
            }
            Ok(())
        })?)
    }

    fn load_reports(&self, run: RunId) -> Result<Vec<Report>, HistoryError> {
        let query = format!("SELECT {} FROM attempts WHERE run = ?1", rows::ATTEMPT_COLUMNS);
        let attempts = self.history.inner.readers.read(|db| {
            db.prepare_cached(&query)?
                .query_map([run.0], rows::attempt)?
                .collect::<rusqlite::Result<Vec<_>>>()
        })?;
        Ok(attempts.into_iter().filter_map(|attempt| attempt.report).collect())
    }

    fn add_checkpoints(&mut self, run: RunId, row: &RunRow, with_outputs: bool) -> Result<(), HistoryError> {
        // The checkpoint of a completed element expires with its outputs. A retry needs the checkpoints of the other
        // elements, and of all members of a gang.
        let may_restart_gang = row.submit.scheduling.gang.is_some() && row.ending != Some(Ending::Completed);
        self.history
            .list_checkpoints(run, with_outputs || may_restart_gang)?
            .into_iter()
            .for_each(|tree| self.add_tree(tree, true));
        Ok(())
    }

    fn report(&mut self, report: &Report, with_outputs: bool) {
        match Artifacts::decode(&report.artifacts) {
            Ok(artifacts) => {
                self.digests.extend(artifacts.log_digests());
                if with_outputs {
                    self.digests.extend(artifacts.workdir.and_then(|workdir| workdir.times));
                    for tree in artifacts.trees() {
                        self.add_tree(tree, true);
                    }
                }
            }
            Err(error) => self.cannot_read(format!("the stored results of attempt {}", report.fence), &error),
        }
    }

    fn cannot_read(&mut self, what: String, error: &dyn std::error::Error) {
        tracing::warn!(%error, "cannot read {what}, so it is not known which blobs they refer to");
        self.unreadable.get_or_insert_with(|| HistoryError::Unreadable { what, reason: error.to_string() });
    }

    /// Reads a tree or specification, and returns `None` if it is missing or damaged. Damage is recorded so that it
    /// prevents a sweep, but not the search for missing blobs, which leads to the repair.
    fn read_intact(&mut self, digest: Digest) -> Result<Option<Vec<u8>>, StoreError> {
        match self.history.inner.blobs.get(&digest) {
            Err(error @ StoreError::Damaged { .. }) => {
                self.unreadable.get_or_insert(error.into());
                Ok(None)
            }
            read => read,
        }
    }

    /// Records an error that prevents a sweep if the tree or specification `digest` is quarantined. It counts as
    /// missing, but the blobs that it names are intact and must be kept.
    fn note_if_quarantined(&mut self, digest: Digest) {
        if let Some(place) = self.history.inner.blobs.quarantined(&digest) {
            self.unreadable.get_or_insert(StoreError::Damaged { digest, place }.into());
        }
    }

    /// Adds many specifications. Most are small, and are read together.
    fn add_bodies(&mut self, mut digests: Vec<Digest>) -> Result<(), HistoryError> {
        digests.sort_unstable();
        digests.dedup();
        let history = self.history;
        history.inner.blobs.visit_small(&digests, &mut |digest, body| {
            if self.scanned.insert(digest) {
                self.scan_text(body);
            }
        })?;
        digests.into_iter().try_for_each(|digest| self.add_body(digest))
    }

    /// Adds a run's specification and every digest in its text, under any key.
    fn add_body(&mut self, digest: Digest) -> Result<(), HistoryError> {
        self.digests.insert(digest);
        if !self.scanned.insert(digest) {
            return Ok(());
        }
        match self.read_intact(digest)? {
            Some(body) => self.scan_text(&body),
            None => self.note_if_quarantined(digest),
        }
        Ok(())
    }

    fn scan_text(&mut self, text: &[u8]) {
        for (named, may_be_tree) in digests_in(text) {
            if may_be_tree {
                self.add_tree(named, false);
            } else {
                self.digests.insert(named);
            }
        }
    }

    fn add_roots(&mut self) {
        let history = self.history;
        for (source, read) in history.inner.roots.read().unwrap_or_else(PoisonError::into_inner).iter() {
            let Some(roots) = read() else {
                let what = (*source).to_owned();
                let reason = "the server is stopping".to_owned();
                self.unreadable.get_or_insert(HistoryError::Unreadable { what, reason });
                continue;
            };
            roots.into_iter().for_each(|root| self.add_root(root));
        }
    }

    fn add_root(&mut self, root: BlobRoot) {
        match root {
            BlobRoot::File(digest) => self.digests.extend([digest]),
            BlobRoot::Folder(digest) => self.add_tree(digest, true),
            BlobRoot::Text(text) => self.scan_text(&text),
        }
    }

    /// Adds the files of all folder trees that were found, and all that the JSON objects among them name.
    fn add_tree_files(&mut self) -> Result<(), HistoryError> {
        let blobs = &self.history.inner.blobs;
        while !self.trees.is_empty() {
            for (digest, is_certain) in std::mem::take(&mut self.trees) {
                // A blob larger than `MAX_TREE_BYTES` cannot be a folder tree.
                let may_be_tree = blobs.len(&digest)?.is_some_and(|length| length <= MAX_TREE_BYTES as u64);
                let bytes = if may_be_tree { self.read_intact(digest)? } else { None };
                let Some(bytes) = bytes else {
                    self.note_if_quarantined(digest);
                    continue;
                };
                match FolderTree::decode(&bytes) {
                    Ok(tree) => self.digests.extend(tree.contents()),
                    Err(error) if is_certain => {
                        self.cannot_read(format!("the files of directory {digest}"), &error)
                    }
                    Err(_) if bytes.starts_with(b"{") && self.scanned.insert(digest) => {
                        self.scan_text(&bytes)
                    }
                    Err(_) => {}
                }
            }
        }
        Ok(())
    }
}

/// Returns all digests in `text`, each with whether it may be a folder tree. A digest after `blob:` is a file.
fn digests_in(text: &[u8]) -> impl Iterator<Item = (Digest, bool)> + '_ {
    const LENGTH: usize = "sha256-".len() + 64;
    text.windows(LENGTH).enumerate().filter(|(_, part)| part.starts_with(b"sha256-")).filter_map(
        |(at, part)| {
            let digest = std::str::from_utf8(part).ok()?.parse().ok()?;
            Some((digest, !ContentAddress::precedes_blob(&text[..at])))
        },
    )
}
