//! Finds the processes of a node in `/proc`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tidegate_os::{env_vars, procfs};

/// Identifies a process even if its pid is reused later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ProcessId {
    pub(super) pid: i32,
    /// Start time in clock ticks since boot.
    pub(super) started: u64,
}

/// The fields of `/proc/PID/stat` that are needed here.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProcessStat {
    pub(super) id: ProcessId,
    pub(super) parent: i32,
    session: i32,
    pub(super) ended: bool,
}

#[derive(Debug)]
struct ProcessInfo {
    stat: ProcessStat,
    /// For an agent or keeper, the id of its node's folder.
    node: Option<String>,
    /// For a marked process of a run, the id of its node's folder.
    run_of: Option<String>,
    /// The content of `/proc/PID/cgroup`.
    groups: String,
}

/// A snapshot of all processes of this machine.
#[derive(Debug)]
pub(super) struct ProcessTable(BTreeMap<i32, ProcessInfo>);

impl ProcessTable {
    /// Reads `/proc`. Skips ended processes, and those of other users, which cannot be read.
    pub(super) fn read() -> io::Result<ProcessTable> {
        let mut processes = BTreeMap::new();
        for pid in procfs::list_pids()? {
            if let Some(process) = read_process(pid).filter(|process| !process.stat.ended) {
                processes.insert(process.stat.id.pid, process);
            }
        }
        Ok(ProcessTable(processes))
    }

    /// Returns the agent and keeper of the node whose folder has the id `folder_id`.
    pub(super) fn agent_and_keeper(&self, folder_id: &str) -> Vec<ProcessId> {
        let agent_and_keeper = self.0.values().filter(|process| process.node.as_deref() == Some(folder_id));
        agent_and_keeper.map(|process| process.stat.id).filter(is_not_us).collect()
    }

    /// Returns all processes of a node: the agent and keeper, processes in the keeper's cgroups or with its marker, and
    /// all descendants and session members of these.
    pub(super) fn find_node_processes(&self, folder_id: &str) -> BTreeSet<ProcessId> {
        let is = |marker: &Option<String>| marker.as_deref() == Some(folder_id);
        let rooted = |process: &&ProcessInfo| {
            is(&process.node) || is(&process.run_of) || in_group_of(&process.groups, folder_id)
        };
        let mut found: BTreeSet<i32> =
            self.0.values().filter(rooted).map(|process| process.stat.id.pid).collect();
        loop {
            let belongs = |stat: &ProcessStat| found.contains(&stat.parent) || found.contains(&stat.session);
            let stats = self.0.values().map(|process| &process.stat);
            let more: Vec<i32> = stats
                .filter(|stat| !found.contains(&stat.id.pid) && belongs(stat))
                .map(|stat| stat.id.pid)
                .collect();
            if more.is_empty() {
                break;
            }
            found.extend(more);
        }
        let ids = found.iter().filter_map(|pid| self.0.get(pid)).map(|process| process.stat.id);
        ids.filter(is_not_us).collect()
    }

    /// Returns the processes in `of` that are still alive.
    pub(super) fn still_running(&self, of: &BTreeSet<ProcessId>) -> BTreeSet<ProcessId> {
        let lives = |id: &&ProcessId| self.0.get(&id.pid).is_some_and(|process| process.stat.id == **id);
        of.iter().filter(lives).copied().collect()
    }
}

impl ProcessId {
    /// Sends a signal, unless the process has ended.
    pub(super) fn signal(self, signal: Signal) -> io::Result<()> {
        let Some(pid) = Pid::from_raw(self.pid) else { return Ok(()) };
        let done = match pidfd_open(pid, PidfdFlags::empty()) {
            // Check after opening the pidfd: if the pid still belongs to the same process, the pidfd refers to that
            // process too.
            Ok(process) if stat(self.pid).is_some_and(|stat| stat.id == self) => {
                pidfd_send_signal(process, signal)
            }
            Ok(_) => Ok(()),
            Err(error) => Err(error),
        };
        match done {
            Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

fn is_not_us(id: &ProcessId) -> bool {
    id.pid.cast_unsigned() != std::process::id()
}

/// Reads `/proc/PID/stat`. Returns `None` if there is no such process.
pub(super) fn stat(pid: i32) -> Option<ProcessStat> {
    let stat = procfs::read_stat(pid)?;
    Some(ProcessStat {
        id: ProcessId { pid, started: stat.starttime },
        parent: stat.ppid,
        session: stat.session,
        ended: procfs::has_ended(&stat),
    })
}

/// Returns the id of the node's folder if the process `pid` is an agent or keeper.
pub(super) fn node_of(pid: i32) -> Option<String> {
    procfs::environment_variable(pid, env_vars::TIDEGATE_NODE_MARK)
}

fn read_process(pid: i32) -> Option<ProcessInfo> {
    let stat = stat(pid)?;
    // The environment of another user's process cannot be read, but such a process is none of this provider's.
    let environment = procfs::read_environment(pid).unwrap_or_default();
    let variable = |name: &str| procfs::find_variable(&environment, name);
    Some(ProcessInfo {
        stat,
        node: variable(env_vars::TIDEGATE_NODE_MARK).map(str::to_owned),
        run_of: variable(env_vars::TIDEGATE_RUN_MARK)
            .and_then(|marker| Some(marker.split_once(':')?.0.to_owned())),
        groups: procfs::read_text(pid, "cgroup").unwrap_or_default(),
    })
}

/// Returns `true` if `groups`, the cgroups of a process, include one that the node's keeper created.
fn in_group_of(groups: &str, folder_id: &str) -> bool {
    groups.split(['/', '\n']).any(|name| is_group_of(name, folder_id))
}

/// Returns `true` if `name` is a cgroup name that the node's keeper uses: `tidegate-NODE-FOLDERID`.
pub(super) fn is_group_of(name: &str, folder_id: &str) -> bool {
    name.starts_with("tidegate-") && name.strip_suffix(folder_id).is_some_and(|name| name.ends_with('-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_whose_name_is_not_utf_8_is_listed() {
        use std::io::Read;
        use std::process::{Command, Stdio};

        let mut command = Command::new("/bin/sh");
        command.args(["-c", "printf обучение_модели > /proc/$$/comm; echo; read -r line"]);
        command.env(env_vars::TIDEGATE_RUN_MARK, "cut-name:1").stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();

        let found = ProcessTable::read().unwrap().find_node_processes("cut-name");
        assert!(found.iter().any(|id| id.pid == child.id().cast_signed()), "{found:?}");
        child.wait().unwrap();
    }

    #[test]
    fn cgroups_of_a_node_are_recognised_by_its_folder_id() {
        let groups = "4:memory:/x/tidegate-n7-fe01-a2/slot3\n0::/\n";
        assert!(in_group_of(groups, "fe01-a2"));
        assert!(!in_group_of(groups, "e01-a2") && !in_group_of(groups, "fe01-a"));
    }

    #[test]
    fn node_processes_are_those_with_its_marker_and_their_descendants() {
        let process = |pid, parent, session, node: Option<&str>, run_of: Option<&str>, groups: &str| {
            let id = ProcessId { pid, started: 1 };
            let stat = ProcessStat { id, parent, session, ended: false };
            let node = node.map(str::to_owned);
            let run_of = run_of.map(str::to_owned);
            let groups = groups.to_owned();
            (pid, ProcessInfo { stat, node, run_of, groups })
        };
        let agent_in_a_foreign_session = process(10, 1, 1, Some("a"), None, "");
        let keeper = process(11, 10, 11, Some("a"), None, "");
        let run_of_the_keeper = process(12, 11, 12, None, None, "");
        let orphan_in_the_runs_session = process(13, 1, 12, None, None, "");
        let marked_run_of_a_dead_keeper = process(14, 1, 14, None, Some("a"), "");
        let in_a_cgroup = process(15, 1, 15, None, None, "4:m:/tidegate-n1-a/s\n");
        let of_another_node = process(16, 1, 1, Some("b"), None, "");
        let processes = [
            agent_in_a_foreign_session,
            keeper,
            run_of_the_keeper,
            orphan_in_the_runs_session,
            marked_run_of_a_dead_keeper,
            in_a_cgroup,
            of_another_node,
        ];
        let process_table = ProcessTable(processes.into());
        let pids = |ids: Vec<ProcessId>| ids.into_iter().map(|id| id.pid).collect::<Vec<_>>();
        assert_eq!(pids(process_table.agent_and_keeper("a")), [10, 11]);
        assert_eq!(
            pids(process_table.find_node_processes("a").into_iter().collect()),
            [10, 11, 12, 13, 14, 15]
        );
        let later = ProcessId { pid: 10, started: 2 };
        assert!(process_table.still_running(&[later].into()).is_empty());
    }
}
