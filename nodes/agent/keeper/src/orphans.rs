//! Handles processes whose parent has died. The keeper is the subreaper of all processes that it starts, so it becomes
//! their new parent. It reaps them, and without cgroups it finds among them what a run leaves behind.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use rustix::process::Pid;
use tidegate_os::env_vars;
use tidegate_os::procfs::{self, ProcfsProcess};

use super::{
    reaper::{reap_if_ended, reaping, send_sigkill},
    run::RunProcess,
};

/// How long killed processes may take to die.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// The live runs, by fence.
pub(super) type LiveRuns = BTreeMap<u64, Arc<RunProcess>>;

/// Returns the value of `TIDEGATE_RUN_MARK` for the attempt `fence`.
pub(super) fn format_marker(folder_id: &str, fence: u64) -> String {
    format!("{folder_id}:{fence}")
}

/// Returns `true` if any process that the attempt `fence` left behind is alive. With `kill`, sends SIGKILL to each of
/// them.
pub(super) fn has_leftovers(
    fence: u64,
    folder_id: &str,
    live: &Mutex<LiveRuns>,
    kill: bool,
) -> io::Result<bool> {
    let _held = reaping();
    let adopted = procfs::list_adopted()?;
    if adopted.is_empty() {
        return Ok(false);
    }
    let live = live.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let mut left = false;
    for process in adopted.into_iter().filter_map(procfs::process) {
        let Some(pid) = Pid::from_raw(process.pid) else {
            continue;
        };
        if process.zombie {
            reap_if_ended(pid)?;
        } else if matches!(owner(&process, folder_id, &live), Some(owner) if owner != fence) {
            // The process belongs to another run, and is cleaned up when that run ends.
        } else {
            left = true;
            if kill {
                send_sigkill(pid)?;
            }
        }
    }
    Ok(left)
}

/// Kills the processes that the run `fence` left behind, until none is alive.
pub(super) fn kill_leftovers(fence: u64, folder_id: &str, live: &Mutex<LiveRuns>) -> io::Result<()> {
    let deadline = Instant::now() + KILL_TIMEOUT;
    while has_leftovers(fence, folder_id, live, true)? {
        if Instant::now() > deadline {
            return Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "processes of the run are still alive after SIGKILL",
            ));
        }
        thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

/// Returns the fence of the live run that an adopted `process` belongs to, by the marker in its environment or else by
/// its session. If the process has dropped both, returns the longest-running run that could have started it.
fn owner(process: &ProcfsProcess, folder_id: &str, live: &LiveRuns) -> Option<u64> {
    let marker = procfs::environment_variable(process.pid, env_vars::TIDEGATE_RUN_MARK);
    if let Some((id, fence)) = marker.as_deref().and_then(|marker| marker.split_once(':'))
        && id == folder_id
        && let Ok(fence) = fence.parse()
    {
        return live.contains_key(&fence).then_some(fence);
    }
    if let Some((fence, _)) = live.iter().find(|(_, run)| run.session() == Some(process.session)) {
        return Some(*fence);
    }
    let could = |run: &RunProcess| {
        run.started_boot_us().is_some_and(|at| at <= process.started_boot_us + procfs::tick_us())
    };
    let oldest = live.iter().filter(|(_, run)| could(run)).min_by_key(|(_, run)| run.started_boot_us());
    oldest.map(|(fence, _)| *fence)
}
