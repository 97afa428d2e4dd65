//! Removes the cgroups of a keeper that was killed before it could remove them.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::process_table::is_group_of;

/// The number of levels below a mount point that are searched. Services and containers are not nested deeper.
const DEPTH: usize = 8;

/// Removes the node's cgroups from all mounted hierarchies. The node's processes must have ended.
pub(super) fn remove_for_node(folder_id: &str) -> io::Result<()> {
    for mount in tidegate_os::procfs::list_mounts()? {
        if matches!(mount.kind.as_str(), "cgroup" | "cgroup2") {
            remove_below(&mount.point, folder_id, DEPTH)?;
        }
    }
    Ok(())
}

fn remove_below(folder: &Path, folder_id: &str, depth: usize) -> io::Result<()> {
    for inner in list_subfolders(folder)? {
        let name = inner.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if is_group_of(name, folder_id) {
            remove_tree(&inner)?;
        } else if depth > 0 {
            remove_below(&inner, folder_id, depth - 1)?;
        }
    }
    Ok(())
}

/// Removes a cgroup. The kernel ignores the files in it, but requires that cgroups below it are removed first.
fn remove_tree(folder: &Path) -> io::Result<()> {
    for inner in list_subfolders(folder)? {
        remove_tree(&inner)?;
    }
    match fs::remove_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => {
            Err(io::Error::new(error.kind(), format!("cannot remove {}: {error}", folder.display())))
        }
        Ok(()) => Ok(()),
    }
}

/// Returns the subfolders of `folder`, or an empty list if it does not exist or may not be read.
fn list_subfolders(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
            return Ok(Vec::new());
        }
        entries => entries?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            found.push(entry.path());
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cgroups_of_the_node_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let ours = root.path().join("service/tidegate-n1-fe01-a2");
        let theirs = root.path().join("service/tidegate-n2-fe01-a3/slot1");
        fs::create_dir_all(ours.join("slot1")).unwrap();
        fs::create_dir_all(&theirs).unwrap();
        remove_below(root.path(), "fe01-a2", DEPTH).unwrap();
        assert!(!ours.exists() && theirs.exists());
    }
}
