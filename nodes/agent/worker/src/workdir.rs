//! Finds what a run has written and deleted in its working directory. Snapshots and results both store exactly that.

mod excess;

use std::{
    collections::BTreeSet,
    convert::Infallible,
    fs::File,
    io,
    os::fd::OwnedFd,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tidegate_spec::KEEP_FILES_BYTES;
use tidegate_store::{
    CodeFiles, EntryMetadata, FolderVisitor, UnreadableFolder, WalkOrder, WalkedEntry, has_vanished,
    is_cache_or_environment, walk_folder,
};

pub(crate) use excess::{Excess, size};

use crate::{
    attempts::AttemptRecord,
    folder::{KEPT_FOLDERS, LinkResolver},
};

/// The longest path and the deepest nesting that are listed. Both leave room below the limits of a stored directory.
const MAX_PATH_BYTES: usize = 3500;
const MAX_DEPTH: usize = 200;
/// How far the kernel's clock for file times may lag.
const MAX_TICK: Duration = Duration::from_millis(10);

/// The rules that select the stored part of a working directory.
#[derive(Debug, Clone)]
pub(crate) struct WorkdirRules {
    /// What was there before the command started, and is not stored unless it changes.
    pub(crate) code: CodeFiles,
    prepared_at: Option<SystemTime>,
    /// The job's `checkpoint_dir`, which is stored as the checkpoint.
    checkpoint_dir: Option<String>,
    /// The limit on what lies outside the checkpoint directory, `outputs` and `logs`.
    pub(crate) keep_bytes: u64,
    pub(crate) scratch: Vec<String>,
}

/// A file, link or directory that the run has added or changed.
#[derive(Debug)]
pub(crate) struct WrittenEntry {
    pub(crate) path: String,
    pub(crate) found: EntryMetadata,
}

/// The difference between a working directory and its code.
#[derive(Debug, Default)]
pub(crate) struct WorkdirScan {
    pub(crate) written: Vec<WrittenEntry>,
    /// The deleted files of the code. The paths of directories end with `/`.
    pub(crate) deleted: BTreeSet<String>,
    /// What `written` lacks because of the job's limit.
    pub(crate) excess: Option<Excess>,
    /// The paths whose content cannot be stored, each with the reason.
    pub(crate) lost: Vec<(String, String)>,
    /// The mounts of remote file systems, which are not entered because they may hang.
    pub(crate) mounts: Vec<String>,
}

impl WorkdirRules {
    pub(crate) fn new(record: &AttemptRecord, code: CodeFiles) -> Self {
        Self {
            code,
            prepared_at: record.prepared_at,
            checkpoint_dir: record.checkpoint_dir.clone(),
            keep_bytes: record.assignment.settings.keep_bytes.unwrap_or(KEEP_FILES_BYTES),
            scratch: record.scratch.clone(),
        }
    }

    pub(crate) fn is_scratch(&self, path: &str) -> bool {
        self.scratch.iter().any(|scratch| Path::new(path).starts_with(scratch))
    }

    /// Returns `true` if the command may have touched an entry. That proves no change, since a new link or owner counts too.
    fn may_be_touched(&self, found: EntryMetadata) -> bool {
        let start = self.prepared_at.and_then(|prepared| prepared.duration_since(UNIX_EPOCH + MAX_TICK).ok());
        start.is_some_and(|start| {
            found.changed >= (start.as_secs().cast_signed(), start.subsec_nanos().into())
        })
    }

    /// Compares the working directory `work` with the code. The command may be running. Blocks.
    pub(crate) fn scan(&self, work: &Path) -> io::Result<WorkdirScan> {
        let root = match File::open(work) {
            // A command that removes its whole working directory only tidies up its copy.
            Err(error) if has_vanished(&error) => return Ok(WorkdirScan::default()),
            root => OwnedFd::from(root?),
        };
        let resolver = LinkResolver::open(work);
        let mut walk =
            WorkdirWalk { rules: self, root: &root, resolver, code_found: 0, changes: Default::default() };
        let Ok(()) = walk_folder(&root, WalkOrder::DepthFirst, None, &mut walk);

        let WorkdirWalk { mut changes, code_found, .. } = walk;
        if code_found < self.code.count() {
            changes.deleted = self.code.find_deleted(work);
            changes.deleted.retain(|path| !self.is_scratch(path));
        }
        changes.excess = excess::take(&mut changes.written, self.keep_bytes);
        Ok(changes)
    }
}

/// Returns `true` if `path` is at or below `outputs` or `logs`.
pub(crate) fn is_output(path: &str) -> bool {
    KEPT_FOLDERS.iter().any(|kept| Path::new(path).starts_with(kept))
}

struct WorkdirWalk<'a> {
    rules: &'a WorkdirRules,
    root: &'a OwnedFd,
    resolver: Option<LinkResolver>,
    /// How many entries of the code are still there. Deletions are searched only if some are missing.
    code_found: usize,
    changes: WorkdirScan,
}

/// A directory below the top, with the number of written entries that were found before it.
struct EnteredDirectory {
    found: EntryMetadata,
    written: usize,
}

impl FolderVisitor for WorkdirWalk<'_> {
    type Context = Option<EnteredDirectory>;
    type Error = Infallible;

    fn visit(
        &mut self,
        entry: &WalkedEntry<'_>,
        _above: &Self::Context,
    ) -> Result<Option<Self::Context>, Infallible> {
        let path = entry.path.clone();
        if self.is_skipped(&path) {
            return Ok(None);
        }
        if self.resolver.as_ref().is_some_and(|resolver| resolver.is_remote_mount(&path)) {
            self.changes.mounts.push(path);
            return Ok(None);
        }

        match entry.inspect() {
            Ok(found) => return Ok(self.add_entry(path, found).map(Some)),
            Err(error) => self.lose(path, &error),
        }
        Ok(None)
    }

    fn fail(&mut self, folder: UnreadableFolder<'_>, _context: &Self::Context) -> Result<(), Infallible> {
        let path = if folder.path.is_empty() { "./".to_owned() } else { format!("./{}/", folder.path) };
        self.lose(path, &folder.error);
        Ok(())
    }

    fn leave(&mut self, path: &str, entered: Self::Context) {
        let Some(EnteredDirectory { found, written }) = entered else { return };
        let is_given = KEPT_FOLDERS.contains(&path)
            || self.rules.code.has_directory(path)
            || self.rules.checkpoint_dir.as_ref().is_some_and(|saved| saved.starts_with(&format!("{path}/")));
        if !is_given || self.changes.written.len() > written {
            self.changes.written.push(WrittenEntry { path: path.to_owned(), found });
        }
    }
}

impl WorkdirWalk<'_> {
    fn is_skipped(&self, path: &str) -> bool {
        // The project's own history must never be replaced by that of a run.
        path == ".git"
            || self.rules.checkpoint_dir.as_deref() == Some(path)
            || self.rules.scratch.iter().any(|scratch| scratch == path)
    }

    /// Compares an entry with the code, and returns it if it is a directory to enter.
    fn add_entry(&mut self, path: String, found: EntryMetadata) -> Option<EnteredDirectory> {
        if let Some(obstacle) = find_obstacle(&path) {
            self.changes.lost.push((path, obstacle.to_owned()));
        } else if found.is_dir() && (is_output(&path) || !is_cache_or_environment(self.root, &path)) {
            self.code_found += usize::from(self.rules.code.contains(&format!("{path}/")));
            return Some(EnteredDirectory { found, written: self.changes.written.len() });
        } else if found.is_file() || found.is_symlink() {
            self.code_found += usize::from(self.rules.code.contains(&path));
            let code = &self.rules.code;
            if !code.has_unchanged(&path, found)
                || (self.rules.may_be_touched(found) && code.has_overwritten_twin(self.root, &path))
            {
                self.changes.written.push(WrittenEntry { path, found });
            }
        }
        None
    }

    fn lose(&mut self, path: String, error: &io::Error) {
        if !has_vanished(error) {
            self.changes.lost.push((path, format!("it cannot be read: {error}")));
        }
    }
}

fn find_obstacle(path: &str) -> Option<&'static str> {
    if path.contains(char::REPLACEMENT_CHARACTER) {
        Some("its name is not UTF-8")
    } else if path.len() > MAX_PATH_BYTES || path.matches('/').count() >= MAX_DEPTH {
        Some("it is nested too deeply")
    } else {
        None
    }
}

impl WrittenEntry {
    /// Returns `true` if a user with the id `user` can read the content without changing its mode.
    pub(crate) fn is_readable_by(&self, user: u32) -> bool {
        let bit = if self.found.owner == user { 0o400 } else { 0o004 };
        user == 0 || !self.found.is_file() || self.found.mode & bit != 0
    }
}

#[cfg(test)]
mod tests;
