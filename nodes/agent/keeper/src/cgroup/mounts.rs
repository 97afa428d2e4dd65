//! Finds where the cgroup hierarchies are mounted, and a process's cgroup in each.

use std::{
    ffi::OsStr,
    fs, io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use tidegate_os::procfs::{MountEntry, list_mounts};

/// The visible cgroup hierarchies.
#[derive(Debug, Default)]
pub(super) struct Mounts {
    hierarchies: Vec<Hierarchy>,
}

#[derive(Debug, PartialEq, Eq)]
struct Hierarchy {
    /// Controllers of a v1 hierarchy; `None` for the unified one.
    controllers: Option<Vec<String>>,
    /// The folder of the cgroup that the process is in.
    current: PathBuf,
}

impl Mounts {
    pub(super) fn read() -> io::Result<Self> {
        Self::of("self")
    }

    /// Reads the hierarchies, with the cgroups of `process`, which is a directory name in `/proc`.
    pub(super) fn of(process: &str) -> io::Result<Self> {
        Ok(Self::parse(&list_mounts()?, &fs::read(format!("/proc/{process}/cgroup"))?))
    }

    /// Returns the folder of the process's cgroup in each hierarchy.
    pub(super) fn folders(&self) -> impl Iterator<Item = &Path> {
        self.hierarchies.iter().map(|one| one.current.as_path())
    }

    /// Returns the process's cgroup in the v1 hierarchy of `controller`, if that is mounted.
    pub(super) fn v1(&self, controller: &str) -> Option<&Path> {
        let has = |hierarchy: &&Hierarchy| {
            let controllers = hierarchy.controllers.as_ref();
            controllers.is_some_and(|all| all.iter().any(|one| one == controller))
        };
        Some(&self.hierarchies.iter().find(has)?.current)
    }

    /// Returns the process's cgroup in the unified hierarchy, if that is mounted.
    pub(super) fn unified(&self) -> Option<&Path> {
        Some(&self.hierarchies.iter().find(|one| one.controllers.is_none())?.current)
    }

    fn parse(mounts: &[MountEntry], groups: &[u8]) -> Self {
        Self { hierarchies: mounts.iter().filter_map(|mount| hierarchy(mount, groups)).collect() }
    }
}

/// Returns the hierarchy that `mount` shows, if it is one. `groups` is the content of `/proc/PID/cgroup`.
fn hierarchy(mount: &MountEntry, groups: &[u8]) -> Option<Hierarchy> {
    // Each line looks like `4:memory:/path`, or `0::/path` for the unified hierarchy.
    let mut groups = groups.split(|byte| *byte == b'\n').filter_map(|line| {
        let mut fields = line.splitn(3, |byte| *byte == b':').skip(1);
        Some((str::from_utf8(fields.next()?).ok()?, OsStr::from_bytes(fields.next()?)))
    });
    let (controllers, path) = match mount.kind.as_str() {
        "cgroup2" => (None, groups.find(|(names, _)| names.is_empty())?.1),
        "cgroup" => {
            let of_mount = |names: &str| {
                !names.is_empty()
                    && names.split(',').all(|name| mount.options.split(',').any(|option| option == name))
            };
            let (names, path) = groups.find(|(names, _)| of_mount(names))?;
            (Some(names.split(',').map(str::to_owned).collect()), path)
        }
        _ => return None,
    };
    // In a container the mount may show only a part of the hierarchy.
    let below = Path::new(path).strip_prefix(&mount.root).ok()?;
    Some(Hierarchy { controllers, current: mount.point.join(below) })
}

#[cfg(test)]
mod tests {
    use tidegate_os::procfs::parse_mounts;

    use super::*;

    const HYBRID: &[u8] = b"\
30 23 8:17 / /media/caf\xe9 rw - vfat /dev/sdb1 rw
31 23 0:28 / /sys/fs/cgroup rw,relatime - tmpfs tmpfs rw,mode=755
32 31 0:29 / /sys/fs/cgroup/cpu,cpuacct rw,relatime - cgroup cgroup rw,cpu,cpuacct
33 31 0:30 /docker/x /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory
34 31 0:31 / /sys/fs/cgroup/uni\\040fied rw - cgroup2 cgroup2 rw,nsdelegate
";

    #[test]
    fn our_cgroup_is_found_in_each_hierarchy() {
        let groups = b"4:memory:/docker/x/y\n1:cpu,cpuacct:/\n9:name=systemd:/caf\xe9\n0::/u\n";
        let mounts = Mounts::parse(&parse_mounts(HYBRID), groups);
        assert_eq!(mounts.v1("cpu"), Some(Path::new("/sys/fs/cgroup/cpu,cpuacct/")));
        assert_eq!(mounts.v1("memory"), Some(Path::new("/sys/fs/cgroup/memory/y")));
        assert_eq!(mounts.v1("pids"), None);
        assert_eq!(mounts.unified(), Some(Path::new("/sys/fs/cgroup/uni fied/u")));
    }

    #[test]
    fn a_cgroup_outside_the_mount_is_not_used() {
        let mounts = Mounts::parse(&parse_mounts(HYBRID), b"4:memory:/elsewhere\n");
        assert_eq!(mounts.v1("memory"), None);
    }
}
