//! Finds the runs and assets that need certain blobs.
//!
//! The search for referenced blobs keeps every digest that a job mentions, even one that never was a blob. Here only content that
//! admission has checked counts, so that such a digest is not reported as a loss.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use tidegate_types::ids::RunId;

use super::{PAGE, ReferencedBlobs, digests_in};
use crate::tracking::StoredFile;
use crate::{ContentOfJob, HeldContent, HistoryError, RunHistory, rows};
use tidegate_store::{Digest, FolderTree};

/// The maximum number of users that are named for one blob. Every run may share one file of code.
const MAX_USERS: usize = 20;

/// A run or a version of an asset that needs a blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobUser {
    pub workspace: String,
    /// `run`, or the kind of an asset.
    pub kind: &'static str,
    pub name: String,
}

/// What is known about the use of some blobs.
pub struct BlobUses {
    /// The first users of each blob.
    pub users: HashMap<Digest, Vec<Arc<BlobUser>>>,
    /// One path of each blob that is a file of a folder.
    pub paths: HashMap<Digest, String>,
}

struct UserSearch<'a> {
    found: ReferencedBlobs<'a>,
    content_of_job: ContentOfJob,
    /// The blobs that are sought, with their users so far.
    users: HashMap<Digest, Vec<Arc<BlobUser>>>,
    paths: HashMap<Digest, String>,
    /// The sought blobs below each folder and job that was read.
    below: HashMap<HeldContent, Vec<Digest>>,
}

impl RunHistory {
    /// Returns the first users of each of the blobs `digests`. `assets` has the users that history does not know, with
    /// their content.
    ///
    /// # Errors
    /// When the database or the blob store cannot be read.
    pub fn find_blob_users(
        &self,
        digests: &[Digest],
        assets: Vec<(BlobUser, Vec<HeldContent>)>,
        content_of_job: ContentOfJob,
    ) -> Result<BlobUses, HistoryError> {
        let users = digests.iter().map(|digest| (*digest, Vec::new())).collect();
        let mut search = UserSearch {
            found: ReferencedBlobs::new(self),
            content_of_job,
            users,
            paths: HashMap::new(),
            below: HashMap::new(),
        };
        if !digests.is_empty() {
            assets.into_iter().try_for_each(|(user, contents)| search.add(user, contents))?;
            search.add_runs()?;
            search.add_tracked_files()?;
        }
        Ok(BlobUses { users: search.users, paths: search.paths })
    }
}

impl UserSearch<'_> {
    /// Adds all runs as possible users. The newest runs come first, because their owners care most.
    fn add_runs(&mut self) -> Result<(), HistoryError> {
        let history = self.found.history;
        let mut before = i64::MAX.cast_unsigned();
        loop {
            let runs: Vec<RunId> = history.inner.readers.read(|db| {
                db.prepare_cached("SELECT run FROM runs WHERE run < ?1 ORDER BY run DESC LIMIT ?2")?
                    .query_map((before, PAGE), |row| row.get(0).map(RunId))?
                    .collect()
            })?;
            let Some(last) = runs.last() else { return Ok(()) };
            before = last.0;
            let expired = history.inner.expired.get().map(|select| select(&runs)).unwrap_or_default();
            runs.iter().try_for_each(|run| self.add_run(*run, !expired.contains(run)))?;
        }
    }

    fn add_run(&mut self, run: RunId, with_outputs: bool) -> Result<(), HistoryError> {
        let Some(row) = self.found.history.run(run)? else { return Ok(()) };
        for report in self.found.load_reports(run)? {
            self.found.report(&report, with_outputs);
        }
        self.found.add_checkpoints(run, &row, with_outputs)?;
        let mut contents = vec![HeldContent::Job(row.submit.digest.into())];
        contents.extend(self.found.digests.drain().map(HeldContent::File));
        contents.extend(self.found.trees.drain().map(|(tree, _)| HeldContent::Folder(tree)));
        let (workspace, name) = (row.submit.workspace.clone(), row.submit.name.clone());
        self.add(BlobUser { workspace, kind: "run", name }, contents)
    }

    fn add_tracked_files(&mut self) -> Result<(), HistoryError> {
        let needed = self.found.history.inner.readers.read(|db| {
            let mut query = db.prepare_cached(
                "SELECT v.data, t.workspace, coalesce((SELECT name FROM runs WHERE run = t.job), t.key)
                 FROM tracked_values v JOIN tracked t ON t.id = v.item WHERE v.kind = 3 AND v.data IS NOT NULL",
            )?;
            let mut files = query.query([])?;
            let mut needed = Vec::new();
            while let Some(file) = files.next()? {
                let digest = rows::unpack::<StoredFile>(file, 0)?.digest;
                if self.users.contains_key(&digest) {
                    needed.push((BlobUser { workspace: file.get(1)?, kind: "run", name: file.get(2)? }, digest));
                }
            }
            Ok(needed)
        })?;
        needed.into_iter().try_for_each(|(user, digest)| self.add(user, vec![HeldContent::File(digest)]))
    }

    fn add(&mut self, user: BlobUser, contents: Vec<HeldContent>) -> Result<(), HistoryError> {
        let user = Arc::new(user);
        for digest in self.find_sought(contents)? {
            if let Some(users) = self.users.get_mut(&digest).filter(|users| !users.contains(&user)) {
                users.push(user.clone());
            }
        }
        Ok(())
    }

    /// Returns the blobs in `contents` that are sought, and that have not reached the limit of users.
    fn find_sought(&mut self, contents: Vec<HeldContent>) -> Result<HashSet<Digest>, HistoryError> {
        let mut sought = HashSet::new();
        for content in contents {
            let digest = content.digest();
            sought.extend(Some(digest).filter(|digest| self.is_sought(digest)));
            if matches!(content, HeldContent::File(_)) {
                continue;
            }
            let mut below = match self.below.remove(&content) {
                Some(known) => known,
                None => {
                    let named = self.read_named(content, digest)?;
                    self.find_sought(named)?.into_iter().collect()
                }
            };
            below.retain(|digest| self.is_sought(digest));
            sought.extend(&below);
            self.below.insert(content, below);
        }
        Ok(sought)
    }

    fn is_sought(&self, digest: &Digest) -> bool {
        self.users.get(digest).is_some_and(|users| users.len() < MAX_USERS)
    }

    /// Returns the content that a folder or a job names. One that is missing or damaged names nothing, and is sought
    /// itself.
    fn read_named(&mut self, content: HeldContent, digest: Digest) -> Result<Vec<HeldContent>, HistoryError> {
        let bytes = self.found.read_intact(digest)?.unwrap_or_default();
        Ok(match content {
            HeldContent::Job(_) if digests_in(&bytes).next().is_some() => (self.content_of_job)(&bytes),
            HeldContent::Job(_) | HeldContent::File(_) => Vec::new(),
            HeldContent::Folder(_) | HeldContent::Written(_) => {
                let tree = FolderTree::decode(&bytes).unwrap_or_default();
                for (path, digest, _) in tree.files().filter(|(_, digest, _)| self.users.contains_key(digest))
                {
                    self.paths.entry(digest).or_insert_with(|| path.to_owned());
                }
                tree.contents().into_iter().map(HeldContent::File).collect()
            }
        })
    }
}
