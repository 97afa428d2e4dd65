//! Finds and removes cgroups that the nodes of a killed server left behind.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};

/// How many levels below a mount to search.
const DEPTH: usize = 8;

/// Whether a cgroup has a name that the node's keeper uses: `tidegate-NODE-FOLDERID`.
pub(crate) fn is_of(name: &str, folder_id: &str) -> bool {
    name.starts_with("tidegate-") && name.strip_suffix(folder_id).is_some_and(|name| name.ends_with('-'))
}

/// All cgroups of these nodes, in all mounted hierarchies.
pub(crate) fn find_for_nodes(folder_ids: &[&str]) -> Result<Vec<PathBuf>> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").context("cannot read the list of mounts")?;
    let mut found = Vec::new();
    for mount in mounts.lines().filter_map(mount_point) {
        collect(&mount, folder_ids, DEPTH, &mut found);
    }
    Ok(found)
}

/// The mount point if the line describes a cgroup hierarchy: `36 35 0:30 /root /mount/point options - type ...`.
fn mount_point(line: &str) -> Option<PathBuf> {
    let (mount, file_system) = line.split_once(" - ")?;
    let is_cgroup = file_system.starts_with("cgroup ") || file_system.starts_with("cgroup2 ");
    mount.split(' ').nth(4).filter(|_| is_cgroup).map(PathBuf::from)
}

fn collect(folder: &Path, folder_ids: &[&str], depth: usize, found: &mut Vec<PathBuf>) {
    for inner in folders(folder) {
        let name = inner.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if folder_ids.iter().any(|id| is_of(name, id)) {
            found.push(inner);
        } else if depth > 0 {
            collect(&inner, folder_ids, depth - 1, found);
        }
    }
}

/// Removes a cgroup and those below it. No process may be left in them.
pub(crate) fn remove(group: &Path) -> io::Result<()> {
    for inner in folders(group) {
        remove(&inner)?;
    }
    match fs::remove_dir(group) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// The subfolders of a folder; none if it was removed meanwhile.
fn folders(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    folders.map(|entry| entry.path()).collect()
}
