//! Finds out from `/proc` what is left of a command. The agent calls this, so it works while the keeper is blocked.

use std::fs;

use rustix::{
    io::Errno,
    process::{Pid, test_kill_process},
};
use tidegate_os::procfs::{self, ProcfsProcess};

/// The kernel's flag for a thread that is exiting.
const PF_EXITING: u32 = 0x4;

/// What is left of a command and of the processes that it started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandRemains {
    /// Some process can still execute, or nothing is known.
    Active,
    /// A process has been killed, but the kernel has not released it.
    Dying {
        pid: i32,
        name: String,
        /// Whether this holds for all processes, so that the run can execute nothing more.
        is_fenced: bool,
    },
    Gone,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ThreadLife {
    Dead,
    Dying,
    Alive,
}

/// Finds what is left of `command`, a child of `keeper`. `commands` are all commands of that keeper. This call blocks.
pub fn find_remains(command: i32, keeper: i32, commands: &[i32]) -> CommandRemains {
    // The keeper reaps a command only after the other processes of its run.
    if is_reaped(command) {
        return CommandRemains::Gone;
    }
    if read_process_life(command) == ThreadLife::Alive {
        return CommandRemains::Active;
    }
    let Ok(all) = procfs::list_processes() else { return CommandRemains::Active };
    let read_cgroups = |pid: i32| procfs::read_text(pid, "cgroup");
    let shared = read_cgroups(keeper);
    let others = commands.iter().filter(|other| **other != command).map(|other| read_cgroups(*other));
    let foreign: Vec<_> = others.filter(|cgroups| *cgroups != shared).collect();
    // A daemon counts for this run unless it evidently belongs to another one.
    let is_daemon = |process: &ProcfsProcess| {
        process.parent == keeper
            && !commands.contains(&process.session)
            && !foreign.contains(&read_cgroups(process.pid))
    };
    let own = all.iter().filter(|process| process.session == command || is_daemon(process));
    let mut pids: Vec<i32> = own.map(|process| process.pid).collect();
    procfs::add_descendants(&mut pids, &all);
    let lives: Vec<_> = pids.into_iter().map(|pid| (pid, read_process_life(pid))).collect();
    let is_fenced = lives.iter().all(|(_, life)| *life != ThreadLife::Alive);
    match lives.into_iter().find(|(_, life)| *life == ThreadLife::Dying) {
        Some((pid, _)) => CommandRemains::Dying { pid, name: read_name(pid), is_fenced },
        None if is_fenced => CommandRemains::Gone,
        None => CommandRemains::Active,
    }
}

fn read_name(pid: i32) -> String {
    procfs::read_text(pid, "comm").unwrap_or_default().replace(char::is_control, "")
}

fn is_reaped(pid: i32) -> bool {
    Pid::from_raw(pid).is_some_and(|pid| test_kill_process(pid) == Err(Errno::SRCH))
}

/// Returns the state of the liveliest thread. A process shows as a zombie as soon as its first thread has ended.
fn read_process_life(pid: i32) -> ThreadLife {
    let Ok(threads) = fs::read_dir(format!("/proc/{pid}/task")) else {
        return if is_reaped(pid) { ThreadLife::Dead } else { ThreadLife::Alive };
    };
    let mut life = ThreadLife::Dead;
    for thread in threads {
        let stat = thread.and_then(|thread| fs::read(thread.path().join("stat"))).unwrap_or_default();
        life = life.max(parse_life(&stat).unwrap_or(ThreadLife::Alive));
        if life == ThreadLife::Alive {
            break;
        }
    }
    life
}

fn parse_life(content: &[u8]) -> Option<ThreadLife> {
    let stat = procfs::parse_stat(content)?;
    let is_killed = stat.flags & PF_EXITING != 0 || stat.signal & (1 << (libc::SIGKILL - 1)) != 0;
    Some(if procfs::has_ended(&stat) {
        ThreadLife::Dead
    } else if is_killed {
        ThreadLife::Dying
    } else {
        ThreadLife::Alive
    })
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use rustix::process::{WaitId, WaitIdOptions, waitid};

    use super::*;

    #[test]
    fn a_command_is_gone_once_it_has_exited_even_if_nobody_reaps_it() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let pid = child.id() as i32;
        let find = || find_remains(pid, -1, &[pid]);
        assert_eq!(find(), CommandRemains::Active);
        drop(child.stdin.take());
        waitid(WaitId::Pid(Pid::from_child(&child)), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT).unwrap();
        assert_eq!(find(), CommandRemains::Gone);
        child.wait().unwrap();
        assert_eq!(find(), CommandRemains::Gone);
    }

    #[test]
    fn a_blocked_thread_is_dying_only_if_it_has_been_killed() {
        let parse = |flags: u64, signals: u64| {
            let zeros = "0 ".repeat(21);
            parse_life(format!("5 (a) Z) D 1 5 5 0 -1 {flags} {zeros}{signals} {zeros}").as_bytes())
        };
        assert_eq!(parse(0x40_0000, 1 << 14), Some(ThreadLife::Alive));
        assert_eq!(parse(0x40_0000, 256), Some(ThreadLife::Dying));
        assert_eq!(parse(0x40_0004, 0), Some(ThreadLife::Dying));
    }
}
