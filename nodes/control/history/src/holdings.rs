//! An index of the content that the runs and environments of each workspace name or have produced.
//!
//! The index is in memory, and reads what has changed only when a query needs it. So runs cost nothing here.

use std::collections::{HashMap, HashSet};
use std::sync::{MutexGuard, PoisonError};

use tidegate_types::ids::RunId;
use tidegate_wire::artifacts::Artifacts;

use super::{HistoryError, RunHistory, rows};
use tidegate_store::checkpoint::RECORD_FILE;
use tidegate_store::{BlobStore, Digest, FolderTree, StoreError, SuspectFiles, TreeKind};

/// A blob that belongs to a workspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum HeldContent {
    File(Digest),
    /// A folder tree, with its files.
    Folder(Digest),
    /// A folder tree with files that a run may have written. The credentials among them are private to the run's owner,
    /// and so is a tree that lists any.
    Written(Digest),
    /// The content that a job names. The job itself is not included: it may have passwords.
    Job(Digest),
}

/// A function that finds the content that the text of a job names.
pub type ContentOfJob = fn(&[u8]) -> Vec<HeldContent>;

/// Tells the content of a workspace from the files of its sessions and the credentials of its runs, which are private.
#[derive(Clone, Copy)]
pub struct ContentRules<'a> {
    /// Finds all content that a job names.
    pub of_job: ContentOfJob,
    /// Finds the content that a job names, without the files that a session starts from.
    pub shared_of_job: ContentOfJob,
    /// Tells whether a job is that of a session.
    pub is_session: fn(&[u8]) -> bool,
    /// Tells whether the user who asks may read the private files of a run.
    pub may_read: &'a dyn Fn(RunId) -> bool,
}

#[derive(Default)]
pub(crate) struct Holdings {
    /// The log entry before which all changed rows are included in the index.
    read_to: u64,
    workspaces: HashMap<String, WorkspaceContent>,
    /// The files of each session, which are not those of its workspace.
    sessions: HashMap<RunId, WorkspaceContent>,
}

#[derive(Default)]
struct WorkspaceContent {
    digests: HashSet<Digest>,
    /// The folders and jobs that were added.
    seen: HashSet<HeldContent>,
    /// The folders and jobs in `seen` that are not read yet, because no query has needed them, or this controller does
    /// not have them so far. Each has the run that it came from, if any.
    unread: Vec<(HeldContent, Option<RunId>)>,
    /// The blobs that may be credentials, with the trees that list them. Most are never asked for, so the files of a tree
    /// are inspected only when one of them is.
    suspects: HashMap<Digest, Vec<Digest>>,
    /// The trees in `suspects` that are not inspected yet.
    uninspected: HashSet<Digest>,
    /// The runs that have written or started from each tree.
    writers: HashMap<Digest, Vec<RunId>>,
}

impl HeldContent {
    pub(crate) fn digest(self) -> Digest {
        let (Self::File(digest) | Self::Folder(digest) | Self::Written(digest) | Self::Job(digest)) = self;
        digest
    }
}

impl WorkspaceContent {
    fn add(&mut self, content: HeldContent, run: Option<RunId>) {
        if let HeldContent::File(digest) | HeldContent::Folder(digest) = content {
            self.digests.insert(digest);
        }
        if let (HeldContent::Written(digest), Some(run)) = (content, run) {
            let writers = self.writers.entry(digest).or_default();
            if writers.last() != Some(&run) {
                writers.push(run);
            }
        }
        if !matches!(content, HeldContent::File(_)) && self.seen.insert(content) {
            self.unread.push((content, run));
        }
    }

    /// Reads folders and jobs, the newest first, until all `wanted` digests are found. Only those that are not found
    /// remain in `wanted`.
    fn search(
        &mut self,
        wanted: &mut HashSet<Digest>,
        blobs: &BlobStore,
        of_job: ContentOfJob,
        rules: ContentRules<'_>,
    ) {
        wanted.retain(|digest| !self.grants(*digest, blobs, rules));
        let mut later = Vec::new();
        while !wanted.is_empty()
            && let Some((content, run)) = self.unread.pop()
        {
            let found = self.read(content, run, blobs, of_job).unwrap_or_else(|error| {
                // One damaged blob must not block a workspace's access to the rest of its content.
                tracing::warn!(%error, "a directory or job cannot be read, so its content is not known");
                None
            });
            let Some(found) = found else {
                later.push((content, run));
                continue;
            };
            for digest in found {
                if wanted.contains(&digest) && self.grants(digest, blobs, rules) {
                    wanted.remove(&digest);
                }
            }
        }
        self.unread.splice(0..0, later);
    }

    /// Adds what a folder or job refers to, and returns those digests. Returns `None` if this controller lacks it.
    fn read(
        &mut self,
        content: HeldContent,
        run: Option<RunId>,
        blobs: &BlobStore,
        of_job: ContentOfJob,
    ) -> Result<Option<Vec<Digest>>, StoreError> {
        let digest = content.digest();
        let Some(bytes) = blobs.get(&digest)? else { return Ok(None) };
        if matches!(content, HeldContent::Job(_)) {
            let named = of_job(&bytes);
            for content in &named {
                self.add(*content, run);
            }
            return Ok(Some(named.into_iter().map(HeldContent::digest).collect()));
        }

        // A blob that is not a tree references no files.
        let tree = FolderTree::decode(&bytes).unwrap_or_default();
        let mut suspects = HashSet::new();
        if matches!(content, HeldContent::Written(_)) {
            let Some(files) = SuspectFiles::of_stored(blobs, &tree)? else { return Ok(None) };
            if !files.0.is_empty() {
                suspects.extend(files.0.iter().map(|(_, file)| *file).chain(find_lists(digest, &tree)));
                self.uninspected.insert(digest);
            }
        }

        let mut all = tree.contents();
        all.push(digest);
        for file in &all {
            if !suspects.contains(file) {
                self.digests.insert(*file);
            } else if !self.digests.contains(file) {
                self.suspects.entry(*file).or_default().push(digest);
            }
        }
        Ok(Some(all))
    }

    /// Returns `true` if the blob `digest` is known, and the user who asks may read it.
    fn grants(&mut self, digest: Digest, blobs: &BlobStore, rules: ContentRules<'_>) -> bool {
        if self.digests.contains(&digest) {
            return true;
        }
        for tree in self.suspects.get(&digest).cloned().unwrap_or_default() {
            if self.uninspected.contains(&tree)
                && let Err(error) = self.inspect(tree, blobs)
            {
                tracing::warn!(%error, "the files of a run cannot be read, so some count as credentials");
            }
            let mut writers = self.writers.get(&tree).into_iter().flatten();
            if self.digests.contains(&digest) || writers.any(|run| (rules.may_read)(*run)) {
                return true;
            }
        }
        false
    }

    /// Shares those suspects in the tree `digest` that turn out to be no credentials.
    fn inspect(&mut self, digest: Digest, blobs: &BlobStore) -> Result<(), StoreError> {
        let Some(bytes) = blobs.get(&digest)? else { return Ok(()) };
        let tree = FolderTree::decode(&bytes).unwrap_or_default();
        let Some(suspects) = SuspectFiles::of_stored(blobs, &tree)? else { return Ok(()) };
        let mut found = suspects.inspect(blobs)?;
        if found.unread.0.is_empty() {
            self.uninspected.remove(&digest);
            if found.credentials.is_empty() {
                found.harmless.extend(find_lists(digest, &tree));
            }
        }

        for file in found.harmless {
            self.suspects.remove(&file);
            self.digests.insert(file);
        }
        Ok(())
    }
}

/// Returns the blobs that list the files of `tree`: the tree's own `digest`, and the record of a checkpoint.
fn find_lists(digest: Digest, tree: &FolderTree) -> Vec<Digest> {
    match tree.get(RECORD_FILE) {
        Some(TreeKind::File { digest: record, .. }) => vec![digest, *record],
        _ => vec![digest],
    }
}

impl RunHistory {
    /// Removes the digests from `wanted` that are already known to belong to one of `workspaces`. Reads nothing from
    /// the disk.
    pub fn take_known_content(&self, workspaces: &[String], wanted: &mut HashSet<Digest>) {
        let holdings = self.holdings();
        for held in workspaces.iter().filter_map(|name| holdings.workspaces.get(name)) {
            wanted.retain(|digest| !held.digests.contains(digest));
        }
    }

    /// Removes the digests from `wanted` that belong to one of `workspaces`, or to a session that `rules` lets the user
    /// read. `others` is the content of workspaces other than that of runs.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn take_held_content(
        &self,
        workspaces: &[String],
        others: Vec<(String, HeldContent)>,
        rules: ContentRules<'_>,
        wanted: &mut HashSet<Digest>,
    ) -> Result<(), HistoryError> {
        let mut holdings = self.holdings();
        self.read_changes(&mut holdings, rules.is_session)?;
        for (workspace, content) in others {
            holdings.workspaces.entry(workspace).or_default().add(content, None);
        }
        for name in workspaces {
            if let Some(held) = holdings.workspaces.get_mut(name) {
                held.search(wanted, &self.inner.blobs, rules.shared_of_job, rules);
            }
        }
        for (run, held) in &mut holdings.sessions {
            if !wanted.is_empty() && (rules.may_read)(*run) {
                held.search(wanted, &self.inner.blobs, rules.of_job, rules);
            }
        }
        Ok(())
    }

    pub(crate) fn holdings(&self) -> MutexGuard<'_, Holdings> {
        self.inner.holdings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read_changes(
        &self,
        holdings: &mut Holdings,
        is_session: fn(&[u8]) -> bool,
    ) -> Result<(), HistoryError> {
        let since = holdings.read_to;
        let readers = &self.inner.readers;
        let applied =
            readers.read(|db| db.query_row("SELECT log_index FROM applied", [], |row| row.get(0)))?;
        let mut add = |workspace: &str, content, run| {
            holdings.workspaces.entry(workspace.to_owned()).or_default().add(content, Some(run));
        };
        let runs = readers.read(|db| {
            db.prepare_cached("SELECT run FROM runs WHERE changed >= ?1 AND log_index >= ?1")?
                .query_map([since], |row| row.get(0).map(RunId))?
                .collect::<rusqlite::Result<Vec<_>>>()
        })?;
        for run in runs {
            if let Some(row) = self.run(run)? {
                add(&row.submit.workspace, HeldContent::Job(row.submit.digest.into()), run);
            }
        }
        let attempts = format!(
            "SELECT {}, (SELECT workspace FROM runs WHERE runs.run = attempts.run) AS workspace FROM attempts
             WHERE changed >= ?1 AND report IS NOT NULL",
            rows::ATTEMPT_COLUMNS
        );
        readers.read(|db| {
            let mut query = db.prepare_cached(&attempts)?;
            let mut found = query.query([since])?;
            while let Some(row) = found.next()? {
                let Some(workspace) = row.get::<_, Option<String>>("workspace")? else { continue };
                let attempt = rows::attempt(row)?;
                for content in results(&attempt.report.map(|report| report.artifacts).unwrap_or_default()) {
                    add(&workspace, content, attempt.slot.run);
                }
            }
            Ok(())
        })?;
        self.read_checkpoints(holdings, is_session)?;
        // Do not advance while history is being copied from another controller, because the copy adds rows out of
        // order.
        if !self.is_behind() {
            holdings.read_to = applied;
        }
        Ok(())
    }

    fn read_checkpoints(
        &self,
        holdings: &mut Holdings,
        is_session: fn(&[u8]) -> bool,
    ) -> Result<(), HistoryError> {
        let changed: Vec<(RunId, Digest)> = self.inner.readers.read(|db| {
            db.prepare_cached("SELECT run, content FROM checkpoints WHERE log_index >= ?1 ORDER BY run")?
                .query_map([holdings.read_to], |row| {
                    Ok((RunId(row.get(0)?), Digest::from_bytes(row.get(1)?)))
                })?
                .collect()
        })?;
        for of_run in changed.chunk_by(|one, next| one.0 == next.0) {
            let run = of_run[0].0;
            let Some(row) = self.run(run)? else { continue };
            // A job that cannot be read may be that of a session. The routes of its files still grant access to them.
            let job = self.inner.blobs.get(&row.submit.digest.into()).ok().flatten();
            let held = if job.is_none_or(|job| is_session(&job)) {
                let held = holdings.sessions.entry(run).or_default();
                held.add(HeldContent::Job(row.submit.digest.into()), Some(run));
                held
            } else {
                holdings.workspaces.entry(row.submit.workspace.clone()).or_default()
            };
            for (_, tree) in of_run {
                held.add(HeldContent::Written(*tree), Some(run));
            }
        }
        Ok(())
    }
}

/// Returns the logs and outputs in the encoded `artifacts` of an attempt. Artifacts that cannot be decoded have none;
/// the sweep reports them.
fn results(artifacts: &[u8]) -> Vec<HeldContent> {
    let Ok(artifacts) = Artifacts::decode(artifacts) else { return Vec::new() };
    let logs = [&artifacts.stdout, &artifacts.stderr].into_iter().flatten();
    let named = artifacts.named.iter().map(|(_, tree)| HeldContent::Folder(*tree));
    let written = artifacts.default.into_iter().chain(artifacts.earlier).map(HeldContent::Written);
    logs.map(|log| HeldContent::File(log.digest)).chain(named).chain(written).collect()
}
