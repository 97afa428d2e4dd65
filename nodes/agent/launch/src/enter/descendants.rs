//! Ends what a command has started, also processes that have left its session.

use std::{
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tidegate_os::procfs;

/// The maximum time to wait for killed processes to die.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(10);

/// Makes this process the parent of all descendants whose own parent dies.
pub(super) fn adopt() -> std::io::Result<()> {
    // SAFETY: this system call takes no pointers.
    match unsafe { libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) } {
        0 => Ok(()),
        _ => Err(std::io::Error::last_os_error()),
    }
}

/// Reaps all children that have ended. Returns the exit code of `command`, if it is among them.
pub(super) fn reap(command: Pid) -> Option<i32> {
    let mut code = None;
    // `wait` fails only if there are no children left.
    while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
        if pid == command {
            let signalled = status.terminating_signal().map(|signal| 128 + signal);
            code = status.exit_status().or(signalled);
        }
    }
    code
}

/// Ends all descendants of this process: with SIGHUP, as when a terminal closes, and after `grace` with SIGKILL.
pub(super) fn end_all(grace: Duration) {
    let own = std::process::id().cast_signed();
    let started = Instant::now();
    let mut signaled: Vec<i32> = Vec::new();
    while started.elapsed() < grace + KILL_TIMEOUT {
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        let all = procfs::list_processes().unwrap_or_default();
        let mut tree = vec![own];
        procfs::add_descendants(&mut tree, &all);
        tree.remove(0);
        tree.retain(|pid| all.iter().any(|process| process.pid == *pid && !process.zombie));
        if tree.is_empty() {
            return;
        }
        let in_grace_period = started.elapsed() < grace;
        for pid in tree {
            if !in_grace_period {
                signal(pid, Signal::KILL);
            } else if !signaled.contains(&pid) {
                signaled.push(pid);
                signal(pid, Signal::HUP);
                // A stopped process handles SIGHUP only after SIGCONT.
                signal(pid, Signal::CONT);
            }
        }
        thread::sleep(POLL);
    }
}

/// Sends `signal` to the process `pid`, which may have ended already. The id cannot have been reused: only a process's
/// parent reaps it, and a process whose parent is dead is reaped here.
fn signal(pid: i32, signal: Signal) {
    if let Some(pid) = Pid::from_raw(pid) {
        let _ended = kill_process(pid, signal);
    }
}
