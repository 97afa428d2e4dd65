//! Reads what a process executes, and how it treats signals.

use tidegate_os::procfs;

/// The kernel's flag for a process that has not called `exec` since its `fork`.
const PF_FORKNOEXEC: u32 = 0x40;

/// The program that a process executes, and the signals that it handles. All fields are empty for a process that has
/// ended.
#[derive(Default)]
pub(super) struct ProcessImage {
    /// The name of the process's main thread, which a program may set.
    pub(super) name: String,
    pub(super) arguments: Vec<String>,
    /// Whether the process is a fork of its parent that has not called `exec`.
    pub(super) is_fork: bool,
    handled_signals: u64,
    blocked_signals: u64,
}

impl ProcessImage {
    pub(super) fn of(pid: i32) -> Self {
        let Some(stat) = procfs::read_stat(pid) else { return Self::default() };
        Self {
            name: stat.comm,
            arguments: procfs::read_arguments(pid)
                .iter()
                .map(|arg| arg.to_string_lossy().into_owned())
                .collect(),
            is_fork: stat.flags & PF_FORKNOEXEC != 0,
            handled_signals: stat.sigcatch,
            blocked_signals: stat.blocked,
        }
    }

    pub(super) fn handles(&self, signal: i32) -> bool {
        self.handled_signals & (1 << (signal - 1)) != 0
    }

    pub(super) fn blocks(&self, signal: i32) -> bool {
        self.blocked_signals & (1 << (signal - 1)) != 0
    }

    /// Returns the argument at `position` without the directories of its path, or an empty string if there is none.
    pub(super) fn arg_basename(&self, position: usize) -> &str {
        self.arguments.get(position).and_then(|arg| arg.rsplit('/').next()).unwrap_or_default()
    }
}
