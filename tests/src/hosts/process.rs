//! The processes of a machine, as the host sees them.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use anyhow::{Context, Result};
use rustix::process::Signal;

use crate::handle::{self, ProcessHandle};

/// A process of a test's machine.
#[derive(Debug, Clone)]
pub struct MachineProcess {
    handle: ProcessHandle,
    /// The program and its arguments, with blanks in between.
    pub command: String,
}

impl MachineProcess {
    /// The process id on the host, which differs from the one inside the test's machine.
    pub fn pid(&self) -> i32 {
        self.handle.pid
    }

    pub fn is_alive(&self) -> bool {
        self.handle.is_alive()
    }

    /// Kills the process with SIGKILL and waits until it has ended.
    pub fn kill(&self) -> Result<()> {
        self.handle.kill()
    }

    /// Sends a signal, unless the process has ended.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        self.handle.signal(signal)
    }
}

/// All running processes that belong to the same machine as `first`, in the order of their ids.
pub(super) fn list_on_machine(first: ProcessHandle) -> Result<Vec<MachineProcess>> {
    let machine = namespace(first.pid).context("the machine is not running")?;
    let mut found = Vec::new();
    for pid in handle::all()?.into_iter().filter(|pid| namespace(*pid) == Some(machine)) {
        let Some(handle) = ProcessHandle::of(pid) else { continue };
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let args: Vec<_> =
            line.split(|byte| *byte == 0).map(|arg| String::from_utf8_lossy(arg).into_owned()).collect();
        found.push(MachineProcess { handle, command: args.join(" ").trim_end().to_owned() });
    }
    found.sort_by_key(MachineProcess::pid);
    Ok(found)
}

/// The inode of a process's namespace of process ids; `None` if the process has ended.
fn namespace(pid: i32) -> Option<u64> {
    Some(fs::metadata(Path::new("/proc").join(pid.to_string()).join("ns/pid")).ok()?.ino())
}
