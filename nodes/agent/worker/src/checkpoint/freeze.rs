//! Briefly stops the processes of a command, so that its files do not change.
//!
//! Signals work without cgroups and with a keeper of any release. A snapshot is verified whether or not the command is
//! frozen, so a process that is missed, or continued by someone else, cannot corrupt the snapshot.

use std::{
    io::{self, Write},
    os::unix::process::CommandExt,
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::Instant,
};

use rustix::{
    io::Errno,
    process::{Pid, Signal, kill_process},
};
use tidegate_keeper::terminate::find_process_family;
use tidegate_os::procfs;
use tidegate_os::search_path::shell_program;

/// A shell script that reads process ids from its standard input, and sends them SIGCONT once the input is closed,
/// which also happens if the agent dies. The processes are continued in reverse order, so that a shell with job control
/// never sees a stopped child.
const GUARD: &str =
    r#"while read -r pid; do all="$pid $all"; done; for pid in $all; do kill -CONT "$pid"; done"#;
/// The maximum number of scans for processes that were started while others were being stopped.
const MAX_ROUNDS: usize = 10;
const MPI_LAUNCHERS: [&str; 4] = ["mpirun", "mpiexec", "orterun", "prterun"];

/// Calls `work` while the processes of a command are stopped. They continue at the deadline, even if `work` hangs.
pub(super) fn run_frozen<T>(command: u32, deadline: Instant, work: impl FnOnce() -> T) -> io::Result<T> {
    // The guard process continues the others when `pipe` is closed.
    let (input, mut pipe) = io::pipe()?;
    let mut guard = Command::new(shell_program())
        .args(["-c", GUARD])
        .env_clear()
        .stdin(input)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()?;
    let stopped = stop_family(command, &mut pipe);

    // A thread closes the pipe when `work` has ended, which drops the channel's sender, or else at the deadline.
    let result = thread::scope(|scope| {
        let (_is_working, finished) = mpsc::channel::<()>();
        thread::Builder::new().spawn_scoped(scope, move || {
            let _has_timed_out = finished.recv_timeout(deadline.saturating_duration_since(Instant::now()));
            drop(pipe);
        })?;
        stopped.map(|()| work())
    });

    guard.wait()?;
    result
}

/// Stops the process `command` and its descendants, parents before children. Writes each process id to `guard` before
/// stopping that process.
fn stop_family(command: u32, guard: &mut impl Write) -> io::Result<()> {
    let mut seen: Vec<Pid> = Vec::new();
    for _ in 0..MAX_ROUNDS {
        let mut found = find_process_family(command.cast_signed(), Vec::new())?;
        found.retain(|pid| !seen.contains(pid));
        if found.is_empty() {
            break;
        }

        found.sort_by_cached_key(|pid| {
            procfs::process(pid.as_raw_nonzero().get()).map(|process| process.started_boot_us)
        });
        for pid in found.iter().filter(|pid| !is_spared(**pid)) {
            guard.write_all(format!("{}\n", pid.as_raw_nonzero()).as_bytes())?;
            match kill_process(*pid, Signal::STOP) {
                // Skip a process that has exited, or that runs under `sudo` and cannot be signalled.
                Ok(()) | Err(Errno::SRCH | Errno::PERM) => {}
                Err(error) => return Err(error.into()),
            }
        }
        seen.extend(found);
    }
    Ok(())
}

/// Returns `true` if the process must be left out of a freeze.
///
/// A process that a person or a debugger has stopped must stay stopped. MPI launchers are left out too, because Open
/// MPI's would print a line for each SIGCONT.
fn is_spared(pid: Pid) -> bool {
    procfs::read_stat(pid.as_raw_nonzero().get())
        .is_some_and(|stat| matches!(stat.state, 'T' | 't') || MPI_LAUNCHERS.contains(&stat.comm.as_str()))
}
