//! An index of the content that the runs and environments of each workspace name or have produced.
//!
//! The index is in memory, and reads what has changed only when a query needs it. So runs cost nothing here.

use std::collections::{HashMap, HashSet};
use std::sync::{MutexGuard, PoisonError};

use tidegate_types::ids::RunId;
use tidegate_wire::artifacts::Artifacts;

use super::{HistoryError, RunHistory, rows};
use crate::{BlobStore, Digest, FolderTree};

/// A blob that belongs to a workspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum HeldContent {
    File(Digest),
    /// A folder tree, with its files.
    Folder(Digest),
    /// The content that a job names. The job itself is not included: it may have passwords.
    Job(Digest),
}

/// A function that finds the content that the text of a job names.
pub type ContentOfJob = fn(&[u8]) -> Vec<HeldContent>;

#[derive(Default)]
pub(super) struct Holdings {
    /// The log entry before which all changed rows are included in the index.
    read_to: u64,
    workspaces: HashMap<String, WorkspaceContent>,
}

#[derive(Default)]
struct WorkspaceContent {
    digests: HashSet<Digest>,
    /// The folders and jobs that were added.
    seen: HashSet<HeldContent>,
    /// The folders and jobs in `seen` that are not read yet, because no query has needed them, or this controller does
    /// not have them so far.
    unread: Vec<HeldContent>,
}

impl WorkspaceContent {
    fn add(&mut self, content: HeldContent) {
        if let HeldContent::File(digest) | HeldContent::Folder(digest) = content {
            self.digests.insert(digest);
        }
        if !matches!(content, HeldContent::File(_)) && self.seen.insert(content) {
            self.unread.push(content);
        }
    }

    /// Reads folders and jobs, the newest first, until all `wanted` digests are found. Only those that are not found
    /// remain in `wanted`.
    fn search(&mut self, wanted: &mut HashSet<Digest>, blobs: &BlobStore, of_job: ContentOfJob) {
        wanted.retain(|digest| !self.digests.contains(digest));
        let mut later = Vec::new();
        while !wanted.is_empty()
            && let Some(content) = self.unread.pop()
        {
            let (HeldContent::File(digest) | HeldContent::Folder(digest) | HeldContent::Job(digest)) =
                content;
            let found = match (blobs.get(&digest), content) {
                (Ok(Some(job)), HeldContent::Job(_)) => of_job(&job),
                // A blob that is not a tree references no files.
                (Ok(Some(tree)), _) => FolderTree::decode(&tree)
                    .map(|tree| tree.contents().into_iter().map(HeldContent::File).collect())
                    .unwrap_or_default(),
                (unread, _) => {
                    later.push(content);
                    // One damaged blob must not block a workspace's access to the rest of its content.
                    if let Err(error) = unread {
                        tracing::warn!(%error, "a directory or job cannot be read, so its content is not known");
                    }
                    continue;
                }
            };
            for content in found {
                if let HeldContent::File(digest) | HeldContent::Folder(digest) = content {
                    wanted.remove(&digest);
                }
                self.add(content);
            }
        }
        self.unread.splice(0..0, later);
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

    /// Removes the digests from `wanted` that belong to one of `workspaces`. `others` is the content of workspaces
    /// other than that of runs.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn take_held_content(
        &self,
        workspaces: &[String],
        others: Vec<(String, HeldContent)>,
        of_job: ContentOfJob,
        wanted: &mut HashSet<Digest>,
    ) -> Result<(), HistoryError> {
        let mut holdings = self.holdings();
        self.read_changes(&mut holdings)?;
        for (workspace, content) in others {
            holdings.workspaces.entry(workspace).or_default().add(content);
        }
        for name in workspaces {
            if let Some(held) = holdings.workspaces.get_mut(name) {
                held.search(wanted, &self.inner.blobs, of_job);
            }
        }
        Ok(())
    }

    pub(super) fn holdings(&self) -> MutexGuard<'_, Holdings> {
        self.inner.holdings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read_changes(&self, holdings: &mut Holdings) -> Result<(), HistoryError> {
        let since = holdings.read_to;
        let readers = &self.inner.readers;
        let applied =
            readers.read(|db| db.query_row("SELECT log_index FROM applied", [], |row| row.get(0)))?;
        let mut add = |workspace: &str, content| {
            holdings.workspaces.entry(workspace.to_owned()).or_default().add(content);
        };
        let runs = readers.read(|db| {
            db.prepare_cached("SELECT run FROM runs WHERE changed >= ?1 AND log_index >= ?1")?
                .query_map([since], |row| row.get(0).map(RunId))?
                .collect::<rusqlite::Result<Vec<_>>>()
        })?;
        for run in runs {
            if let Some(row) = self.run(run)? {
                add(&row.submit.workspace, HeldContent::Job(row.submit.digest.into()));
            }
        }
        let attempts = format!(
            "SELECT {}, (SELECT workspace FROM runs WHERE runs.run = attempts.run) AS workspace FROM attempts
             WHERE changed >= ?1 AND report IS NOT NULL",
            rows::ATTEMPT_COLUMNS
        );
        let checkpoints = "SELECT workspace, content FROM checkpoints JOIN runs USING (run)
                           WHERE checkpoints.log_index >= ?1";
        readers.read(|db| {
            let mut query = db.prepare_cached(&attempts)?;
            let mut found = query.query([since])?;
            while let Some(row) = found.next()? {
                let Some(workspace) = row.get::<_, Option<String>>("workspace")? else { continue };
                let artifacts = rows::attempt(row)?.report.map(|report| report.artifacts).unwrap_or_default();
                results(&artifacts).into_iter().for_each(|content| add(&workspace, content));
            }
            let mut query = db.prepare_cached(checkpoints)?;
            let mut found = query.query([since])?;
            while let Some(row) = found.next()? {
                add(&row.get::<_, String>(0)?, HeldContent::Folder(Digest::from_bytes(row.get(1)?)));
            }
            Ok(())
        })?;
        // Do not advance while history is being copied from another controller, because the copy adds rows out of
        // order.
        if !self.is_behind() {
            holdings.read_to = applied;
        }
        Ok(())
    }
}

/// Returns the logs and outputs in the encoded `artifacts` of an attempt. Artifacts that cannot be decoded have none;
/// the sweep reports them.
fn results(artifacts: &[u8]) -> Vec<HeldContent> {
    let Ok(artifacts) = Artifacts::decode(artifacts) else { return Vec::new() };
    let logs = [&artifacts.stdout, &artifacts.stderr].into_iter().flatten();
    let trees = artifacts.default.into_iter().chain(artifacts.named.iter().map(|(_, tree)| *tree));
    logs.map(|log| HeldContent::File(log.digest)).chain(trees.map(HeldContent::Folder)).collect()
}
