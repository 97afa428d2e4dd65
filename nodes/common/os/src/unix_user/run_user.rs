//! The Unix user and the resource limits with which a command executes.

use std::{io, ptr};

use serde::{Deserialize, Serialize};

/// The column at which the values start in a line of `/proc/PID/limits`.
const LIMITS_COLUMN: usize = 26;

/// The user under which a command executes, as numeric ids, with the user's resource limits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunUser {
    pub user: u32,
    pub group: u32,
    /// All groups of the user.
    pub groups: Vec<u32>,
    /// The soft and hard limits that `ulimit` shows after a login, indexed by the number of the resource.
    pub limits: Vec<(u64, u64)>,
}

impl RunUser {
    /// Returns the user of the running process with the id `process`, with the limits of that process.
    pub fn from_process(process: i32) -> io::Result<Self> {
        let read = |file: &str| crate::procfs::read_text(process, file).ok_or(io::ErrorKind::NotFound);
        let status = read("status")?;
        let limits = read("limits")?;
        let numbers = |key: &str| -> Vec<u32> {
            let line = status.lines().find_map(|line| line.strip_prefix(key)).unwrap_or_default();
            line.split_ascii_whitespace().filter_map(|number| number.parse().ok()).collect()
        };
        // Each line lists the real, effective, saved and file system ids. Use the effective one.
        match (numbers("Uid:").get(1), numbers("Gid:").get(1), parse_limits(&limits)) {
            (Some(&user), Some(&group), Some(limits)) => {
                Ok(Self { user, group, groups: numbers("Groups:"), limits })
            }
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, "its status names no user or no limits")),
        }
    }

    /// Gives the calling process the user's limits, and the user's rights as [`RunUser::take_rights`] does.
    pub fn become_it(&self) -> io::Result<()> {
        self.take_limits();
        self.take_rights()
    }

    /// Gives the calling process the user's limits. A limit that the process may not raise stays unchanged.
    pub fn take_limits(&self) {
        for (resource, (soft, hard)) in self.limits.iter().enumerate() {
            let limit = libc::rlimit { rlim_cur: *soft, rlim_max: *hard };
            // SAFETY: each pointer is null, or refers to a value that outlives the call.
            unsafe { libc::syscall(libc::SYS_prlimit64, 0, resource, &raw const limit, ptr::null::<u8>()) };
        }
    }

    /// Permanently replaces the root rights of the calling process with the user's rights. The process must have only
    /// one thread, as new processes do.
    ///
    /// Makes only system calls, so it can be called between `fork` and `exec`.
    pub fn take_rights(&self) -> io::Result<()> {
        self.take_groups()?;
        let Self { user, group, .. } = self;
        // SAFETY: these calls take no pointers. Use raw system calls, because the libc wrappers would wait for threads
        // that do not exist in a forked child.
        let done = unsafe {
            libc::syscall(libc::SYS_setresgid, *group, *group, *group) == 0
                && libc::syscall(libc::SYS_setresuid, *user, *user, *user) == 0
        };
        if done { Ok(()) } else { Err(io::Error::last_os_error()) }
    }

    /// Gives the calling process, which has one thread, the user's supplementary groups. Makes only a system call.
    pub fn take_groups(&self) -> io::Result<()> {
        // SAFETY: the only pointer is to `groups`, which outlives the call.
        let done =
            unsafe { libc::syscall(libc::SYS_setgroups, self.groups.len(), self.groups.as_ptr()) == 0 };
        if done { Ok(()) } else { Err(io::Error::last_os_error()) }
    }
}

/// Parses the text of `/proc/PID/limits` into soft and hard limits. The file has a line for each resource, in the order
/// of their numbers. Returns `None` if the text is malformed.
pub(super) fn parse_limits(text: &str) -> Option<Vec<(u64, u64)>> {
    let value = |text: &str| if text == "unlimited" { Some(libc::RLIM_INFINITY) } else { text.parse().ok() };
    let limits = text.lines().skip(1).map(|line| {
        let mut values = line.get(LIMITS_COLUMN..)?.split_ascii_whitespace();
        Some((value(values.next()?)?, value(values.next()?)?))
    });
    limits.collect::<Option<Vec<_>>>().filter(|limits| !limits.is_empty())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rustix::process::{Resource, getrlimit};

    use super::*;

    #[test]
    fn resource_limits_are_parsed_from_procfs() {
        let limits = parse_limits(&fs::read_to_string("/proc/self/limits").unwrap()).unwrap();
        assert_eq!(limits.len(), 16);
        for (number, resource) in
            [(libc::RLIMIT_NOFILE, Resource::Nofile), (libc::RLIMIT_MEMLOCK, Resource::Memlock)]
        {
            let found = getrlimit(resource);
            let expected = [found.current, found.maximum].map(|limit| limit.unwrap_or(libc::RLIM_INFINITY));
            assert_eq!(<[u64; 2]>::from(limits[number as usize]), expected);
        }
        assert_eq!(parse_limits(""), None);
        assert_eq!(parse_limits("Limit\nMax cpu time              many                 few"), None);
    }

    #[test]
    fn the_user_of_a_process_is_found_although_its_name_is_not_utf8() {
        let found = std::thread::spawn(|| {
            fs::write("/proc/thread-self/comm", b"train\xc3").unwrap();
            RunUser::from_process(rustix::thread::gettid().as_raw_nonzero().get())
        });
        assert_eq!(found.join().unwrap().unwrap().user, rustix::process::geteuid().as_raw());
    }
}
