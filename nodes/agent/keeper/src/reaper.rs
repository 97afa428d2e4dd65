//! Reaps and kills processes that the keeper has adopted.

use std::{
    io,
    sync::{Mutex, MutexGuard, PoisonError},
};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tidegate_os::procfs;

/// A lock that is held from reading a process id until signalling it. Nothing is reaped in between, so the id cannot be
/// reused.
static REAPING: Mutex<()> = Mutex::new(());

pub(super) fn reaping() -> MutexGuard<'static, ()> {
    REAPING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Reaps all adopted processes that have ended.
pub(super) fn reap() -> io::Result<()> {
    let _held = reaping();
    for pid in procfs::list_adopted()?.into_iter().filter_map(Pid::from_raw) {
        reap_if_ended(pid)?;
    }
    Ok(())
}

/// Reaps one process if it has ended. A process that is gone, or not our child, is no error.
pub(super) fn reap_if_ended(pid: Pid) -> io::Result<()> {
    match waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOHANG) {
        Ok(_) | Err(rustix::io::Errno::CHILD) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Sends SIGKILL to the session of `leader` and to all its descendants. The caller must keep the leader from being reaped.
pub(super) fn kill_tree(leader: i32) -> io::Result<()> {
    let _held = reaping();
    super::terminate::find_process_family(leader, Vec::new())?.into_iter().try_for_each(send_sigkill)
}

pub(super) fn send_sigkill(pid: Pid) -> io::Result<()> {
    match kill_process(pid, Signal::KILL) {
        // Ignore `ESRCH`: the process may already have exited.
        Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
