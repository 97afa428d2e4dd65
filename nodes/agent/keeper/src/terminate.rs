//! Sends one SIGTERM to each process of a run, including those outside its process group: children of `timeout` or
//! `setsid`, and daemons.

mod image;
mod roles;

use std::{
    io,
    ops::Range,
    sync::{Arc, Mutex},
    thread,
    time::{Duration, Instant},
};

use rustix::{
    io::Errno,
    process::{Pid, Signal, getpgid, getpid, kill_process, kill_process_group},
};
use tidegate_os::{env_vars, locked, procfs};

use self::roles::{DeferredStop, StopOrder};
use super::{cgroup::Cgroup, strict_script::SCRIPT_NAME};

/// The interval for checking whether the programs for which other processes were spared have ended.
const DEFERRED_POLL: Duration = Duration::from_millis(20);

/// The grace period that is under way, within which the processes that wait for a program get SIGTERM even if it has
/// not ended. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct HelperDeadline(Arc<Mutex<Option<Range<Instant>>>>);

impl HelperDeadline {
    /// Sets a grace period that begins now, unless the present one ends earlier.
    pub fn shorten(&self, grace: Duration) {
        let now = Instant::now();
        let Some(end) = now.checked_add(grace) else { return };
        let mut period = locked(&self.0);
        if period.as_ref().is_none_or(|period| end < period.end) {
            *period = Some(now..end);
        }
    }

    /// Returns whether a process below this many `programs` has waited long enough. Each of them may be a wrapper that
    /// never forwards the signal, and so gets only half of the time that those above it have left.
    fn has_passed(&self, programs: usize) -> bool {
        locked(&self.0).as_ref().is_some_and(|period| {
            let left = (0..programs).fold(period.end - period.start, |left, _| left / 2);
            Instant::now() + left >= period.end
        })
    }
}

/// Returns the processes of the run whose command is `command`, except those that the command will signal itself.
pub(super) fn find_run_processes(
    command: Pid,
    group: Option<&Cgroup>,
    marker: Option<&str>,
) -> io::Result<Vec<Pid>> {
    let leader = command.as_raw_nonzero().get();
    let mut all = match group.map(Cgroup::list_processes).transpose()?.flatten() {
        Some(members) => members.into_iter().filter(|pid| descends_from_keeper(*pid)).collect(),
        None => {
            let mut marked = procfs::list_adopted()?;
            marked.retain(|pid| {
                procfs::environment_variable(*pid, env_vars::TIDEGATE_RUN_MARK).as_deref() == marker
            });
            find_process_family(leader, marked)?
        }
    };
    // Skip the ranks, which their launcher signals itself. If they exited before the launcher knew of the stop, it
    // would report a failure.
    if is_launcher_of_ranks(leader) {
        let notified = find_process_family(leader, Vec::new())?;
        all.retain(|pid| !notified.contains(pid));
    }
    Ok(all)
}

/// Returns `true` if `pid` descends from the keeper. A run's cgroup also contains the sessions of people who have
/// entered the run. Those end by themselves when the run's command does.
fn descends_from_keeper(pid: Pid) -> bool {
    let parent = |pid: &i32| procfs::process(*pid).map(|process| process.parent);
    let keeper = getpid().as_raw_nonzero().get();
    std::iter::successors(Some(pid.as_raw_nonzero().get()), parent).any(|above| above == keeper)
}

fn is_launcher_of_ranks(pid: i32) -> bool {
    let args = procfs::read_arguments(pid);
    // Exclude the shell that runs a preparation script, because its arguments end with the command that follows it.
    matches!(&args[..], [.., ranks, run, _] if ranks == "ranks" && run == "run")
        && !args.iter().any(|arg| arg == SCRIPT_NAME)
}

/// Returns the process `leader`, the members of the session that it leads, the processes in `more`, and all their
/// descendants.
pub fn find_process_family(leader: i32, mut more: Vec<i32>) -> io::Result<Vec<Pid>> {
    let all = procfs::list_processes()?;
    more.extend(
        all.iter()
            .filter(|process| process.session == leader || process.pid == leader)
            .map(|process| process.pid),
    );
    more.sort_unstable();
    more.dedup();
    procfs::add_descendants(&mut more, &all);
    Ok(more.into_iter().filter_map(Pid::from_raw).collect())
}

/// Sends SIGTERM to the process groups of `leaders` and to all `listed` processes. Those that a program needs while it
/// saves its work get the signal when it has ended or at the `deadline`, or end by themselves.
///
/// # Errors
///
/// The error in `listed`, or a signal that the system refused. All other processes are signalled nevertheless.
pub fn all(leaders: &[Pid], listed: io::Result<Vec<Pid>>, deadline: HelperDeadline) -> io::Result<()> {
    let known: Vec<Pid> = listed.iter().flatten().copied().filter(|pid| *pid != getpid()).collect();
    let StopOrder { mut at_once, deferred } = StopOrder::of(&known);
    // If some processes must be spared, do not signal their process group, which would reach them too.
    let spares = at_once.len() < known.len();
    let groups: Vec<Pid> =
        leaders.iter().copied().filter(|leader| !(spares && known.contains(leader))).collect();
    let mut result = listed.map(drop);
    for group in &groups {
        result = result.and(group_signal(*group, Signal::TERM)).and(group_signal(*group, Signal::CONT));
    }
    // Signal the leaders first, or a shell would start its next command when its child exits.
    at_once.sort_by_key(|one| !leaders.contains(one));
    result = result.and(terminate_outside_groups(&at_once, &groups));
    if !deferred.is_empty() {
        let waiter = thread::Builder::new().name("deferred-stops".to_owned());
        result = result.and(waiter.spawn(move || send_deferred(deferred, &deadline)).map(drop));
    }
    result
}

/// Signals each spared process once the program that needed it has ended, so that it does not use up the grace period.
/// Returns at the latest when the run is killed.
fn send_deferred(deferred: Vec<DeferredStop>, deadline: &HelperDeadline) {
    let mut waiting: Vec<_> = deferred.into_iter().map(|stop| (stop, Instant::now())).collect();
    // Signal parents first, or a shell would start its next command when its child exits.
    waiting.sort_by_key(|(stop, _)| (stop.process.started_boot_us, stop.process.pid));
    while !waiting.is_empty() {
        thread::sleep(DEFERRED_POLL);
        waiting.retain_mut(|(stop, last_needed)| {
            let is_overdue = stop.has_deadline && deadline.has_passed(stop.after.len());
            if !is_overdue && stop.after.iter().any(procfs::ProcfsProcess::is_alive) {
                *last_needed = Instant::now();
                return true;
            }
            let Some(pid) = Pid::from_raw(stop.process.pid).filter(|_| stop.process.is_alive()) else {
                return false;
            };
            let is_due = last_needed.elapsed() >= stop.delay;
            if is_due && let Err(error) = terminate_outside_groups(&[pid], &[]) {
                tracing::warn!(%error, "cannot send SIGTERM to a process whose program has ended");
            }
            !is_due
        });
    }
}

fn group_signal(pid: Pid, signal: Signal) -> io::Result<()> {
    match kill_process_group(pid, signal) {
        Ok(()) | Err(Errno::SRCH) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Sends SIGTERM to `processes`, except those in `groups`, which have been signalled already. A second signal can
/// interrupt a program that is saving its work.
fn terminate_outside_groups(processes: &[Pid], groups: &[Pid]) -> io::Result<()> {
    let is_missed = |pid: &&Pid| getpgid(Some(**pid)).is_ok_and(|group| !groups.contains(&group));
    let mut result = Ok(());
    for pid in processes.iter().filter(is_missed) {
        // A stopped process handles SIGTERM only after SIGCONT.
        match kill_process(*pid, Signal::TERM).and_then(|()| kill_process(*pid, Signal::CONT)) {
            Ok(()) | Err(Errno::SRCH) => {}
            Err(error) => result = Err(error.into()),
        }
    }
    result
}
