//! The last checkpoint of an attempt that has ended, from which the next attempt continues.

use std::{fs, io, os::unix::fs::MetadataExt, path::Path};

use tidegate_store::{Digest, FileTimes};

use super::outputs::{add_blob, folder_tree};
use crate::{
    attempts::Finish,
    contract::{FileStamps, Snapshot},
    folder::AttemptFolder,
    link::UploadContents,
};

/// Files that a killed command wrote this shortly before its end may be incomplete, unless it keeps to the rule.
const DOUBTFUL_US: u64 = 1_000_000;

/// The last checkpoint, not stored yet.
#[derive(Debug)]
pub(crate) struct LastCheckpoint {
    pub(crate) tree: Digest,
    pub(crate) contents: UploadContents,
    /// Keeps the checkpoint's files until they are stored.
    _snapshot: Snapshot,
}

/// Whether there is a last checkpoint to collect.
pub(super) fn exists(finish: &Finish, folder: &AttemptFolder) -> bool {
    // The folder of a command that has not started may have a part of the checkpoint that was being restored.
    let has_started = finish.ending.started.0 > 0;
    has_started
        && finish.may_resume
        && FileStamps::of(&folder.checkpoint()).is_ok_and(|stamps| !stamps.is_empty())
}

/// Collects the last checkpoint, unless the one that was stored before is safer. Blocks.
pub(super) fn collect(
    finish: &Finish,
    folder: &AttemptFolder,
    notes: &mut Vec<String>,
) -> Option<LastCheckpoint> {
    if !exists(finish, folder) {
        return None;
    }
    let taken = Snapshot::take(&folder.checkpoint(), &folder.linked(true));
    let doubtful = finish.ending.ended.0.saturating_sub(DOUBTFUL_US);
    let collected = taken.and_then(|snapshot| {
        // A shell dies of SIGTERM at once, while its program goes on to save.
        let root = fs::metadata(folder.checkpoint())?;
        let late = snapshot.stamps().written_since(doubtful, (root.mtime(), root.mtime_nsec()));
        if let Some(file) = late.first().filter(|_| !finish.ending.returned) {
            notes.push(format!(
                "the checkpoint stored before its end is used: `{}` was still being written when the command was killed, \
                 and may be incomplete; write under a name that begins with a dot, and rename it",
                file.display()
            ));
            return Ok(None);
        }
        let mut contents = UploadContents::default();
        let tree = collect_checkpoint(snapshot.folder(), &mut contents, notes)?;
        Ok(Some(LastCheckpoint { tree, contents, _snapshot: snapshot }))
    });
    collected.unwrap_or_else(|error| {
        notes.push(format!("the last checkpoint was not stored: {error}"));
        None
    })
}

/// Adds the snapshot of a checkpoint as a tree, with the times of its files.
pub(crate) fn collect_checkpoint(
    folder: &Path,
    contents: &mut UploadContents,
    notes: &mut Vec<String>,
) -> io::Result<Digest> {
    let tree = folder_tree(folder, "checkpoint", contents, notes).map_err(io::Error::other)?;
    let times = FileTimes::read(&tree, folder)?.encode();
    let stored = FileTimes::join_checkpoint(&tree, &times).map_err(io::Error::other)?;
    add_blob(times, contents);
    Ok(add_blob(stored.encode(), contents))
}
