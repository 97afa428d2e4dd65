//! One SIGTERM for each process of a run, also for those outside its process group: below `timeout` or `setsid`, and daemons.

use std::{fs, io};

use rustix::{
    io::Errno,
    process::{Pid, Signal, getpgid, getpid, kill_process, kill_process_group},
};
use tidegate_os::env_vars;

use super::{cgroup::Cgroup, procfs, strict_script::SCRIPT_NAME};

/// The processes of the run whose command is `command`, without those that the command itself will tell.
pub(super) fn processes_of(command: Pid, group: Option<&Cgroup>, mark: Option<&str>) -> io::Result<Vec<Pid>> {
    let leader = command.as_raw_nonzero().get();
    let mut all = match group.map(Cgroup::processes).transpose()?.flatten() {
        Some(members) => members.into_iter().filter(|pid| descends_from_keeper(*pid)).collect(),
        None => {
            let mut marked = procfs::adopted()?;
            marked.retain(|pid| {
                procfs::environment_variable(*pid, env_vars::TIDEGATE_RUN_MARK).as_deref() == mark
            });
            family(leader, marked)?
        }
    };
    // It must hear of the stop before its ranks end, or it would take that for a failure.
    if is_launcher_of_ranks(leader) {
        let told = family(leader, Vec::new())?;
        all.retain(|pid| !told.contains(pid));
    }
    Ok(all)
}

/// The cgroup also has the sessions of people who have entered the run. Those end by themselves when its command does.
fn descends_from_keeper(pid: Pid) -> bool {
    let parent = |pid: &i32| procfs::process(*pid).map(|process| process.parent);
    let keeper = getpid().as_raw_nonzero().get();
    std::iter::successors(Some(pid.as_raw_nonzero().get()), parent).any(|above| above == keeper)
}

fn is_launcher_of_ranks(pid: i32) -> bool {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let words: Vec<&[u8]> = line.split(|byte| *byte == 0).collect();
    // The shell of a preparation has the words of the command that follows it.
    matches!(words[..], [.., b"ranks", b"run", _, b""]) && !words.contains(&SCRIPT_NAME.as_bytes())
}

/// Whether a process is a `tee` that reads a pipe. It ends by itself after the writer, whose last lines it must pass on.
fn is_tee(pid: Pid) -> bool {
    let pid = pid.as_raw_nonzero();
    fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name == b"tee\n")
        && fs::read_link(format!("/proc/{pid}/fd/0"))
            .is_ok_and(|input| input.to_string_lossy().starts_with("pipe:"))
}

/// Whether a process is a `timeout`, which ends with its program. With SIGTERM it would send a second one to that program, end
/// a `tee` below it, and shorten the grace period to its `--kill-after`.
fn is_timeout(pid: Pid) -> bool {
    fs::read(format!("/proc/{}/comm", pid.as_raw_nonzero())).is_ok_and(|name| name == b"timeout\n")
}

/// A process, the session that it leads, the processes in `more`, and all their descendants.
pub fn family(leader: i32, mut more: Vec<i32>) -> io::Result<Vec<Pid>> {
    let all = procfs::processes()?;
    more.extend(all.iter().filter(|one| one.session == leader || one.pid == leader).map(|one| one.pid));
    more.sort_unstable();
    more.dedup();
    procfs::add_descendants(&mut more, &all);
    Ok(more.into_iter().filter_map(Pid::from_raw).collect())
}

/// Sends SIGTERM to the process groups of `leaders` and to all `listed` processes, but to no `tee` or `timeout`.
///
/// # Errors
///
/// That of the list, or a refusal of the system. All other processes have got the signal.
pub fn all(leaders: &[Pid], listed: io::Result<Vec<Pid>>) -> io::Result<()> {
    let (tees, mut rest): (Vec<Pid>, Vec<Pid>) = listed.iter().flatten().partition(|one| is_tee(**one));
    // A signal to a group would reach those that are spared.
    let spares = !tees.is_empty() || rest.iter().copied().any(is_timeout);
    let groups: Vec<Pid> =
        leaders.iter().copied().filter(|leader| !(spares && rest.contains(leader))).collect();
    let mut result = listed.map(drop);
    for group in &groups {
        result = result.and(group_signal(*group, Signal::TERM)).and(group_signal(*group, Signal::CONT));
    }
    // A shell comes first, or it would start its next command.
    rest.sort_by_key(|one| !leaders.contains(one));
    result.and(outside_groups(&rest, &groups))
}

fn group_signal(pid: Pid, signal: Signal) -> io::Result<()> {
    match kill_process_group(pid, signal) {
        Ok(()) | Err(Errno::SRCH) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Sends SIGTERM to these processes, except for this one, for those in process groups that have had it, and for each
/// `timeout`: a second signal can interrupt a program that saves its work.
fn outside_groups(processes: &[Pid], groups: &[Pid]) -> io::Result<()> {
    let is_missed = |pid: &&Pid| {
        **pid != getpid()
            && !is_timeout(**pid)
            && getpgid(Some(**pid)).is_ok_and(|group| !groups.contains(&group))
    };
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
