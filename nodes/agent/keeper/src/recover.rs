//! Cleans up after a dead keeper. The processes of its unfinished attempts are killed, and the attempts are reported as
//! lost: only their parent could have learnt their exit status.

use std::{
    io, thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};
use tidegate_os::env_vars;
use tidegate_os::procfs::{self, ProcfsProcess};

use super::{
    cgroup,
    journal::JournalRecord,
    ledger::{AttemptLedger, DeadKeeperState, OrphanedAttempt},
    protocol::{Cause, CommandOutcome, Exit},
    slot::unix_us,
};

/// The maximum time to wait for killed processes to die.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Kills the processes that a dead keeper's runs left behind, and removes its cgroups.
pub(super) fn clear(inheritance: &DeadKeeperState, folder_id: &str) -> io::Result<()> {
    for root in &inheritance.cgroup_roots {
        cgroup::remove_tree(root)?;
    }
    if inheritance.unfinished.is_empty() || inheritance.boot_id != Some(procfs::read_pid_scope()?) {
        return Ok(());
    }
    let deadline = Instant::now() + KILL_TIMEOUT;
    loop {
        let survivors = find_survivors(&inheritance.unfinished, folder_id)?;
        if survivors.is_empty() {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(io::Error::other(format!(
                "processes {survivors:?} of a dead keeper's runs are still alive after SIGKILL"
            )));
        }
        for pid in survivors.into_iter().filter_map(Pid::from_raw) {
            match kill_process(pid, Signal::KILL) {
                Ok(()) | Err(rustix::io::Errno::SRCH) => {}
                Err(error) => return Err(error.into()),
            }
        }
        thread::sleep(Duration::from_millis(1));
    }
}

/// Records the unfinished attempts as lost.
pub(super) fn report_lost(ledger: &mut AttemptLedger, inheritance: &DeadKeeperState) -> io::Result<()> {
    let reason = if inheritance.boot_id == Some(procfs::read_pid_scope()?) {
        "the node's keeper died while the attempt ran; its remaining processes have been killed"
    } else {
        "its machine lost power or was rebooted while the attempt ran"
    };
    for attempt in &inheritance.unfinished {
        let lost = Exit {
            fence: attempt.fence,
            outcome: CommandOutcome::Lost { reason: reason.to_owned() },
            cause: Cause::Natural,
            oom_killed: false,
            started_unix_us: attempt.spawned.map_or(0, |(_, _, started_unix_us)| started_unix_us),
            ended_unix_us: unix_us(),
            cpu_us: 0,
            max_rss_kib: 0,
            log_truncated: false,
            frozen: None,
        };
        ledger.write(&JournalRecord::Ended(lost))?;
    }
    Ok(())
}

/// Returns the ids of the live processes of the `unfinished` attempts: the members of the sessions that their commands
/// led, the processes whose `TIDEGATE_RUN_MARK` names `folder_id`, and all descendants of both.
fn find_survivors(unfinished: &[OrphanedAttempt], folder_id: &str) -> io::Result<Vec<i32>> {
    let own = std::process::id() as i32;
    let all: Vec<ProcfsProcess> = procfs::list_processes()?
        .into_iter()
        .filter(|process| !process.zombie && process.pid != own)
        .collect();
    let marked = |pid: i32| {
        let marker = procfs::environment_variable(pid, env_vars::TIDEGATE_RUN_MARK);
        marker.is_some_and(|marker| marker.split_once(':').is_some_and(|(id, _)| id == folder_id))
    };
    let in_session =
        |process: &ProcfsProcess| unfinished.iter().any(|attempt| is_in_session(attempt, process, &all));
    let first = all.iter().filter(|process| in_session(process) || marked(process.pid));
    let mut found: Vec<i32> = first.map(|process| process.pid).collect();
    procfs::add_descendants(&mut found, &all);
    Ok(found)
}

/// Returns `true` if `process` is in the session that the command of `attempt` led.
///
/// The session id alone proves nothing, since it may have been reused: the session's leader must have started while the
/// command was being spawned. If the leader is gone, the remaining members keep the id from being reused, so they
/// belong to the attempt if they started after it.
fn is_in_session(attempt: &OrphanedAttempt, process: &ProcfsProcess, all: &[ProcfsProcess]) -> bool {
    let Some((pid, (before, after), _)) = attempt.spawned else {
        return false;
    };
    if process.session != pid as i32 {
        return false;
    }
    let tick = procfs::tick_us();
    match all.iter().find(|process| process.pid == pid as i32) {
        Some(leader) => leader.started_boot_us + tick > before && leader.started_boot_us <= after,
        None => process.started_boot_us + tick > before,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{journal::Journal, protocol::KeeperPhase};

    #[test]
    fn a_reboot_is_not_blamed_on_the_keeper() {
        for (boot_id, expected) in
            [("another".to_owned(), "lost power"), (procfs::read_pid_scope().unwrap(), "keeper died")]
        {
            let folder = tempfile::tempdir().unwrap();
            let journal = Journal::open(&folder.path().join("j")).unwrap().journal;
            let opened = JournalRecord::Opened { boot_id, cgroup_roots: Vec::new() };
            let (mut ledger, left) =
                AttemptLedger::load(journal, vec![opened, JournalRecord::Intent { fence: 1 }]);
            report_lost(&mut ledger, &left).unwrap();
            let KeeperPhase::Exited(exit) = ledger.status(1).unwrap().phase else {
                panic!("it has not ended")
            };
            assert!(
                matches!(&exit.outcome, CommandOutcome::Lost { reason } if reason.contains(expected)),
                "{exit:?}"
            );
        }
    }
}
