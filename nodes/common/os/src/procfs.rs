//! Reads processes and mounts from `/proc`.
//!
//! Its files are bytes. Paths, arguments and variables may have any, and the kernel truncates a process's name after 15
//! bytes, even within a character. So `fs::read_to_string` must not be used on them.

use std::{
    ffi::{OsStr, OsString},
    fs, io,
    os::unix::ffi::OsStrExt,
};

use procfs_core::FromRead;
pub use procfs_core::process::Stat;

mod mounts;

pub use mounts::{MountEntry, list_mounts, parse_mounts};

/// One process, from `/proc/PID/stat`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcfsProcess {
    pub pid: i32,
    pub parent: i32,
    pub session: i32,
    pub zombie: bool,
    /// The boot clock at the process's start, in microseconds, rounded down to the kernel's clock tick.
    pub started_boot_us: u64,
}

impl ProcfsProcess {
    /// Returns `true` if this process is still running. A later process with the same id does not count.
    pub fn is_alive(&self) -> bool {
        process(self.pid).is_some_and(|now| !now.zombie && now.started_boot_us == self.started_boot_us)
    }
}

/// Reads the process `pid`. Returns `None` if it does not exist.
pub fn process(pid: i32) -> Option<ProcfsProcess> {
    let stat = read_stat(pid)?;
    Some(ProcfsProcess {
        pid: stat.pid,
        parent: stat.ppid,
        session: stat.session,
        zombie: has_ended(&stat),
        started_boot_us: stat.starttime * tick_us(),
    })
}

/// Reads `/proc/PID/stat`. Returns `None` if the process does not exist.
pub fn read_stat(pid: i32) -> Option<Stat> {
    parse_stat(&fs::read(format!("/proc/{pid}/stat")).ok()?)
}

/// Parses the `stat` file of a process or a thread.
pub fn parse_stat(content: &[u8]) -> Option<Stat> {
    Stat::from_read(content).ok()
}

pub fn has_ended(stat: &Stat) -> bool {
    matches!(stat.state, 'Z' | 'X')
}

/// Returns the CPU time of the process `pid` and of the children that it has waited for, in microseconds.
pub fn read_cpu_us(pid: i32) -> Option<u64> {
    let stat = read_stat(pid)?;
    Some((stat.utime + stat.stime).saturating_add_signed(stat.cutime + stat.cstime) * tick_us())
}

/// Reads `/proc/PID/FILE` for display or for its numbers, replacing invalid UTF-8.
pub fn read_text(pid: i32, file: &str) -> Option<String> {
    let bytes = fs::read(format!("/proc/{pid}/{file}")).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// Lists the ids of all visible processes.
pub fn list_pids() -> io::Result<Vec<i32>> {
    let mut pids = Vec::new();
    for entry in fs::read_dir("/proc")? {
        pids.extend(entry?.file_name().to_str().and_then(|name| name.parse::<i32>().ok()));
    }
    Ok(pids)
}

/// Lists all visible processes, except those that exit meanwhile.
pub fn list_processes() -> io::Result<Vec<ProcfsProcess>> {
    Ok(list_pids()?.into_iter().filter_map(process).collect())
}

/// Adds all descendants of the processes in `tree` to it. `all` are the processes of the machine.
pub fn add_descendants(tree: &mut Vec<i32>, all: &[ProcfsProcess]) {
    let mut next = 0;
    while let Some(&parent) = tree.get(next) {
        let children = all.iter().filter(|process| process.parent == parent && !tree.contains(&process.pid));
        let children: Vec<i32> = children.map(|process| process.pid).collect();
        tree.extend(children);
        next += 1;
    }
}

/// Lists the processes whose parent died and that the kernel reparented to this process, their nearest subreaper. They
/// are the children of the main thread, which starts none itself.
pub fn list_adopted() -> io::Result<Vec<i32>> {
    let own_pid = std::process::id();
    match fs::read_to_string(format!("/proc/self/task/{own_pid}/children")) {
        Ok(list) => Ok(list.split_ascii_whitespace().filter_map(|pid| pid.parse().ok()).collect()),
        // The kernel lacks CONFIG_PROC_CHILDREN, so scan for all children except the session leaders of runs.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let ours =
                |process: &ProcfsProcess| process.parent == own_pid as i32 && process.session != process.pid;
            Ok(list_processes()?.into_iter().filter(ours).map(|process| process.pid).collect())
        }
        Err(error) => Err(error),
    }
}

/// Returns the command line of the process `pid`. It is empty if the process has ended.
pub fn read_arguments(pid: i32) -> Vec<OsString> {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let arguments = line.split_inclusive(|byte| *byte == 0);
    arguments.map(|one| OsStr::from_bytes(one.strip_suffix(b"\0").unwrap_or(one)).to_owned()).collect()
}

/// Returns the variables that the process `pid` was started with.
pub fn read_environment(pid: i32) -> io::Result<Vec<(OsString, OsString)>> {
    let content = fs::read(format!("/proc/{pid}/environ"))?;
    let split = |pair: &[u8]| {
        let at = pair.iter().position(|byte| *byte == b'=')?;
        Some((OsStr::from_bytes(&pair[..at]).to_owned(), OsStr::from_bytes(&pair[at + 1..]).to_owned()))
    };
    Ok(content.split(|byte| *byte == 0).filter_map(split).collect())
}

/// Returns the value of the variable `name` in the environment that the process `pid` was started with.
pub fn environment_variable(pid: i32, name: &str) -> Option<String> {
    find_variable(&read_environment(pid).ok()?, name).map(str::to_owned)
}

/// Returns the value of the variable `name` in `environment`, unless it is not UTF-8.
pub fn find_variable<'a>(environment: &'a [(OsString, OsString)], name: &str) -> Option<&'a str> {
    environment.iter().find(|(other, _)| other == name)?.1.to_str()
}

/// Returns the kernel's random id of this boot.
pub fn read_boot_id() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// Returns an id of the boot and the process namespace, outside which process ids are meaningless.
pub fn read_pid_scope() -> io::Result<String> {
    Ok(format!("{} {}", read_boot_id()?, fs::read_link("/proc/self/ns/pid")?.display()))
}

/// Returns the length of one clock tick of `/proc/PID/stat`, in microseconds.
pub fn tick_us() -> u64 {
    1_000_000 / rustix::param::clock_ticks_per_second().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn current_process_is_read_from_procfs() {
        let own = process(std::process::id() as i32).unwrap();
        assert_eq!(own.parent, rustix::process::getppid().unwrap().as_raw_nonzero().get());
        assert!(!own.zombie);
        assert!(own.started_boot_us <= crate::clock::boot_us());
        assert!(list_processes().unwrap().contains(&own));
    }

    #[test]
    fn a_process_of_any_name_is_read() {
        // Rename a thread instead of the whole process: `/proc` has the same files for both.
        let read_renamed = || {
            fs::write("/proc/thread-self/comm", b"a) Z 1 (\xd0").unwrap();
            let own = rustix::thread::gettid().as_raw_nonzero().get();
            assert!(read_cpu_us(own).is_some());
            process(own).unwrap()
        };
        let found = std::thread::spawn(read_renamed).join().unwrap();
        assert_eq!(found.parent, rustix::process::getppid().unwrap().as_raw_nonzero().get());
        assert!(!found.zombie);
    }

    #[test]
    fn arguments_and_variables_keep_their_bytes() {
        use std::io::Read;
        use std::process::{Command, Stdio};

        let latin = OsStr::from_bytes(b"a=caf\xe9");
        let arguments = [OsStr::new("-c"), OsStr::new("echo; read line"), OsStr::new(""), latin];
        let mut command = Command::new("/bin/sh");
        command.args(arguments).env_clear().env("NAME", latin).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();

        let pid = child.id().cast_signed();
        assert_eq!(read_arguments(pid)[1..], arguments);
        assert_eq!(read_environment(pid).unwrap(), [(OsString::from("NAME"), latin.to_owned())]);
        child.wait().unwrap();
        assert!(read_arguments(pid).is_empty());
    }
}
