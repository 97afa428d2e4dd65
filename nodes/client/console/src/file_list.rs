//! Lists the entries of a run's directory in one form, whether they come from its node's disk or from a stored tree.

use crate::run_files::DEFAULT_CHECKPOINT_PATH;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use tidegate_os::env_vars::TIDEGATE_CHECKPOINT_DIR;
use tidegate_store::{FolderTree, TreeKind};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirectoryDepth {
    OneLevel,
    Recursive,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct DirectoryEntry {
    /// The path from the top of the run's directory.
    pub path: String,
    #[serde(flatten)]
    pub kind: DirectoryEntryKind,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum DirectoryEntryKind {
    File { bytes: u64 },
    Directory,
    Link { target: String },
}

fn join(directory: &str, name: &str) -> String {
    if directory.is_empty() { name.to_owned() } else { format!("{directory}/{name}") }
}

/// Lists the directory `path` of `tree`, or the one file that it names. Returns `None` if there is neither.
pub fn list_tree(tree: &FolderTree, path: &str, depth: DirectoryDepth) -> Option<Vec<DirectoryEntry>> {
    let convert = |kind: &TreeKind| match kind {
        TreeKind::File { size, .. } => DirectoryEntryKind::File { bytes: *size },
        TreeKind::Dir => DirectoryEntryKind::Directory,
        TreeKind::Symlink { target } => DirectoryEntryKind::Link { target: target.to_string() },
    };
    let real = tree.resolve(path)?;
    if let Some(file @ TreeKind::File { .. }) = tree.get(&real) {
        return Some(vec![DirectoryEntry { path: path.to_owned(), kind: convert(file) }]);
    }

    let prefix = join(&real, "");
    let mut files = Vec::new();
    for entry in tree.entries() {
        if let Some(below) = entry.path.strip_prefix(&prefix)
            && (depth == DirectoryDepth::Recursive || !below.contains('/'))
        {
            files.push(DirectoryEntry { path: join(path, below), kind: convert(&entry.kind) });
        }
    }
    Some(files)
}

/// Returns the place of `path` for a process inside a run. `checkpoint` stands for the checkpoint directory, unless the
/// working directory has an entry of that name.
pub fn locate_in_run(path: &Path) -> PathBuf {
    match (path.strip_prefix(DEFAULT_CHECKPOINT_PATH), std::env::var_os(TIDEGATE_CHECKPOINT_DIR)) {
        (Ok(rest), Some(directory)) if !Path::new(DEFAULT_CHECKPOINT_PATH).exists() => {
            Path::new(&directory).join(rest)
        }
        _ => Path::new(".").join(path),
    }
}

/// Lists `path` like [`list_tree`], for a process inside a run.
pub fn list_in_run(path: &str, depth: DirectoryDepth) -> io::Result<Vec<DirectoryEntry>> {
    let found = fs::metadata(locate_in_run(Path::new(path)))?;
    if !found.is_dir() {
        return Ok(vec![DirectoryEntry {
            path: path.to_owned(),
            kind: DirectoryEntryKind::File { bytes: found.len() },
        }]);
    }

    let mut files = list_directory(path)?;
    if path.is_empty() && has_separate_checkpoint()? {
        files.push(DirectoryEntry {
            path: DEFAULT_CHECKPOINT_PATH.to_owned(),
            kind: DirectoryEntryKind::Directory,
        });
    }
    let mut next = 0;
    while depth == DirectoryDepth::Recursive && next < files.len() {
        if files[next].kind == DirectoryEntryKind::Directory {
            let below = unless_deleted(list_directory(&files[next].path))?;
            files.extend(below.unwrap_or_default());
        }
        next += 1;
    }
    Ok(files)
}

/// Returns `true` if the run has files in a checkpoint directory that is no part of its working directory.
fn has_separate_checkpoint() -> io::Result<bool> {
    let place = locate_in_run(Path::new(DEFAULT_CHECKPOINT_PATH));
    let Some(real) = unless_deleted(place.canonicalize())? else { return Ok(false) };
    Ok(!real.starts_with(Path::new(".").canonicalize()?) && real.read_dir()?.next().is_some())
}

fn list_directory(path: &str) -> io::Result<Vec<DirectoryEntry>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(locate_in_run(Path::new(path)))? {
        let entry = entry?;
        let Some(found) = unless_deleted(entry.metadata())? else { continue };
        let kind = if found.is_symlink() {
            let Some(target) = unless_deleted(fs::read_link(entry.path()))? else { continue };
            DirectoryEntryKind::Link { target: target.to_string_lossy().into_owned() }
        } else if found.is_dir() {
            DirectoryEntryKind::Directory
        } else {
            DirectoryEntryKind::File { bytes: found.len() }
        };
        files.push(DirectoryEntry { path: join(path, &entry.file_name().to_string_lossy()), kind });
    }
    Ok(files)
}

/// The run may delete an entry between two looks at it.
fn unless_deleted<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
