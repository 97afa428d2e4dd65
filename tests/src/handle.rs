//! Identifies and signals processes safely, even if process ids are reused.

use std::{fs, path::Path};

use anyhow::{Context, Result};
use rustix::{
    io::Errno,
    process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal},
};

use crate::wait;

/// A process, identified by its id and start time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProcessHandle {
    pub(crate) pid: i32,
    pub(crate) started: u64,
}

/// The fields of `/proc/PID/stat` that the tests need.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProcStat {
    /// Start time in clock ticks since boot.
    pub(crate) started: u64,
    pub(crate) parent: i32,
    /// Whether the process has ended but was not reaped yet.
    pub(crate) ended: bool,
    /// Whether a signal has stopped the process.
    pub(crate) stopped: bool,
}

impl ProcessHandle {
    /// The running process with this id.
    pub(crate) fn of(pid: i32) -> Option<ProcessHandle> {
        let stat = stat(pid).filter(|stat| !stat.ended)?;
        Some(ProcessHandle { pid, started: stat.started })
    }

    pub(crate) fn is_alive(&self) -> bool {
        stat(self.pid).is_some_and(|stat| stat.started == self.started && !stat.ended)
    }

    /// Whether a signal has stopped all threads of the process. Also true if the process has ended.
    pub(crate) fn is_stopped(&self) -> bool {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid)).into_iter().flatten().flatten();
        let mut threads = threads.filter_map(|thread| read(&thread.path().join("stat")));
        !self.is_alive() || threads.all(|thread| thread.stopped || thread.ended)
    }

    /// Kills the process with SIGKILL and waits until it has ended.
    pub(crate) fn kill(&self) -> Result<()> {
        self.signal(Signal::KILL)?;
        wait::until(&format!("process {} to end", self.pid), || Ok((!self.is_alive()).then_some(())))
    }

    /// Sends a signal, unless the process has ended.
    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        let Some(pid) = Pid::from_raw(self.pid) else { return Ok(()) };
        let sent = match pidfd_open(pid, PidfdFlags::empty()) {
            // Checking after the pidfd is open guards against PID reuse: if the process is still alive, the pidfd
            // refers to it.
            Ok(process) if self.is_alive() => pidfd_send_signal(process, signal),
            Ok(_) => Ok(()),
            Err(error) => Err(error),
        };
        match sent {
            Ok(()) | Err(Errno::SRCH) => Ok(()),
            Err(error) => Err(error).with_context(|| format!("cannot signal process {}", self.pid)),
        }
    }
}

/// The ids of all processes.
pub(crate) fn all() -> Result<Vec<i32>> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let name = entry?.file_name();
        found.extend(name.to_str().and_then(|name| name.parse::<i32>().ok()));
    }
    Ok(found)
}

/// Reads `/proc/PID/stat`; `None` if there is no such process.
pub(crate) fn stat(pid: i32) -> Option<ProcStat> {
    read(Path::new(&format!("/proc/{pid}/stat")))
}

fn read(path: &Path) -> Option<ProcStat> {
    let stat = fs::read_to_string(path).ok()?;
    // The command's name in parentheses may itself contain parentheses and spaces.
    let (_, rest) = stat.rsplit_once(") ")?;
    let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
    let state = *fields.first()?;
    Some(ProcStat {
        started: fields.get(19)?.parse().ok()?,
        parent: fields.get(1)?.parse().ok()?,
        ended: matches!(state, "Z" | "X"),
        stopped: state == "T",
    })
}
