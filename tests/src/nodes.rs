//! Removes all nodes of a data folder at the end of a test.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use anyhow::Result;
use rustix::process::Signal;

use crate::{cgroups, processes, wait};

/// Kills all processes of the nodes in `DATA/nodes` and removes their cgroups, so that the folders can be removed.
pub(crate) fn clear(data: &Path) -> Result<()> {
    for (_, folder) in end(data)? {
        make_accessible(&folder);
    }
    Ok(())
}

/// As [`clear`], but leaves the folders unchanged. Returns their ids and paths.
pub(crate) fn end(data: &Path) -> Result<Vec<(String, PathBuf)>> {
    let folders = processes::node_folders(data)?;
    wait::until("all processes of the nodes to end", || {
        let left = processes::find_for_nodes(&folders)?;
        // Agents and keepers come first in the list, because they would otherwise start new processes.
        left.iter().try_for_each(|process| process.signal(Signal::KILL))?;
        Ok(left.is_empty().then_some(()))
    })?;
    remove_groups(&folders)?;
    Ok(folders)
}

/// Removes the cgroups of nodes with these folders. Their processes must have ended.
pub(crate) fn remove_groups(folders: &[(String, PathBuf)]) -> Result<()> {
    let ids: Vec<&str> = folders.iter().map(|(id, _)| id.as_str()).collect();
    let groups = cgroups::find_for_nodes(&ids)?;
    wait::until("the nodes' cgroups to be removed", || {
        groups.iter().try_for_each(|group| cgroups::remove(group))?;
        Ok(Some(()))
    })
}

/// Makes folders writable again that a run has made read-only, so that they can be removed.
fn make_accessible(folder: &Path) {
    let Ok(entries) = fs::read_dir(folder) else { return };
    for entry in entries.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            // An error can be ignored here, because removing the whole directory will then fail and report it.
            drop(fs::set_permissions(entry.path(), fs::Permissions::from_mode(0o700)));
            make_accessible(&entry.path());
        }
    }
}
