//! Resolves paths without touching file servers that hold no results. Even a `stat` there blocks while the server hangs.

use std::{
    fs, io,
    path::{Component, Path, PathBuf},
};

use tidegate_os::procfs::list_mounts;

/// The types of file systems that depend on no server.
const LOCAL_TYPES: [&str; 14] = [
    "ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "overlay", "squashfs", "tmpfs", "ramfs",
    "devtmpfs", "proc", "sysfs",
];
/// The number of links that Linux follows in one path.
const MAX_LINKS: usize = 40;

/// The mount points that must not be entered.
#[derive(Debug)]
pub(crate) struct RemoteMounts(Vec<PathBuf>);

impl RemoteMounts {
    /// Lists the remote mounts that lie neither above nor below any of the canonical paths in `needed`.
    pub(crate) fn list_except(needed: &[PathBuf]) -> Self {
        let mounts = list_mounts().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot list the mounts, so storing results may wait for any of them");
            Vec::new()
        });
        Self::select(mounts.into_iter().map(|mount| (mount.point, mount.kind)).collect(), needed)
    }

    /// Lists the remote mounts that `outputs` and `logs` in the canonical working directory `work` do not need.
    pub(crate) fn list_beside_outputs(work: &Path) -> Self {
        Self::list_except(&super::KEPT_FOLDERS.map(|kept| work.join(kept)))
    }

    fn select(mounts: Vec<(PathBuf, String)>, needed: &[PathBuf]) -> Self {
        let is_needed =
            |point: &Path| needed.iter().any(|path| path.starts_with(point) || point.starts_with(path));
        let remote = mounts
            .into_iter()
            .filter(|(point, kind)| !LOCAL_TYPES.contains(&kind.as_str()) && !is_needed(point));
        Self(remote.map(|(point, _)| point).collect())
    }

    pub(crate) fn contains(&self, path: &Path) -> bool {
        self.0.iter().any(|point| point == path)
    }

    /// Resolves the absolute `path` like [`Path::canonicalize`], but fails instead of entering one of the mounts.
    pub(crate) fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        let mut real = PathBuf::new();
        self.follow(&mut real, path, &mut 0)?;
        Ok(real)
    }

    fn follow(&self, real: &mut PathBuf, path: &Path, links: &mut usize) -> io::Result<()> {
        for part in path.components().filter(|part| *part != Component::CurDir) {
            if part == Component::ParentDir {
                real.pop();
                continue;
            }
            real.push(part);
            if self.contains(real) {
                return Err(io::ErrorKind::CrossesDevices.into());
            }
            match fs::read_link(&*real) {
                Ok(_) if *links >= MAX_LINKS => return Err(io::Error::from_raw_os_error(libc::ELOOP)),
                Ok(target) => {
                    *links += 1;
                    real.pop();
                    self.follow(real, &target, links)?;
                }
                // The path exists, and is not a link.
                Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_resolve_as_in_the_kernel_except_through_an_unneeded_file_server() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path().canonicalize().unwrap();
        let mounts =
            [("shared", "nfs4"), ("input", "fuse.rclone"), ("scratch", "xfs")].map(|(name, kind)| {
                fs::create_dir_all(root.join(name).join("deep")).unwrap();
                (root.join(name), kind.to_owned())
            });
        let mounts = RemoteMounts::select(mounts.into(), &[root.join("input/deep")]);
        let links = [
            ("a", "input/deep"),
            ("b", "./a/../../scratch"),
            ("loop", "loop"),
            ("lost", "no"),
            ("far", "shared/deep"),
        ];
        for (name, target) in links {
            std::os::unix::fs::symlink(target, root.join(name)).unwrap();
        }
        std::os::unix::fs::symlink(root.join("b/deep"), root.join("absolute")).unwrap();
        for path in ["a", "a/..", "b", "absolute", "loop", "lost"].map(|name| root.join(name)) {
            assert_eq!(mounts.resolve(&path).ok(), path.canonicalize().ok(), "{path:?}");
        }
        assert_eq!(mounts.resolve(&root.join("far")).unwrap_err().kind(), io::ErrorKind::CrossesDevices);
    }
}
