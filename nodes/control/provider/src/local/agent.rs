//! The agent process of a local node, started by this provider or found running.

use std::{
    ffi::{OsStr, OsString},
    io,
    os::{fd::OwnedFd, unix::process::CommandExt},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, PidfdFlags, Signal, WaitId, WaitIdOptions, pidfd_open, waitid},
};
use tidegate_os::env_vars;
use tidegate_os::procfs;

use super::{
    folder::{LocalNodeFolder, PidRecord},
    process_table::{self, ProcessId, ProcessTable},
};

/// Placeholder for the node's number in the program's name and its arguments.
const NODE: &str = "{node}";

/// The command that starts an agent.
#[derive(Clone, Debug)]
pub(super) struct AgentCommand {
    pub(super) program: PathBuf,
    /// Arguments between the program and the path of the configuration.
    pub(super) arguments: Vec<OsString>,
    /// File name of the configuration in the node's folder.
    pub(super) config: OsString,
    /// Names of the environment variables that the agent inherits; it gets no others.
    pub(super) environment: Vec<String>,
}

#[derive(Debug)]
pub(super) struct AgentProcess {
    id: ProcessId,
    reference: ProcessReference,
}

#[derive(Debug)]
enum ProcessReference {
    /// A child that this process has spawned.
    Child(Child),
    /// The pidfd of an agent that an earlier controller process has started.
    Found(OwnedFd),
}

impl AgentCommand {
    fn all_arguments(&self, folder: &LocalNodeFolder) -> Vec<OsString> {
        let config = folder.path().join(&self.config).into_os_string();
        self.arguments.iter().map(|argument| for_node(argument, folder)).chain([config]).collect()
    }

    /// Starts the node's agent and records its process id in the folder.
    pub(super) fn start(&self, folder: &LocalNodeFolder) -> io::Result<AgentProcess> {
        let log = folder.open_log()?;
        let mut command = Command::new(for_node(self.program.as_os_str(), folder));
        command
            .args(self.all_arguments(folder))
            .current_dir(folder.path())
            .env_clear()
            .envs(self.environment.iter().filter_map(|name| Some((name, std::env::var_os(name)?))))
            .env(env_vars::TIDEGATE_NODE_MARK, folder.id()?)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            // Use a separate process group, so that signals from our terminal do not reach the agents.
            .process_group(0);
        let mut child = command.spawn()?;
        match record(&child, folder) {
            Ok(id) => Ok(AgentProcess { id, reference: ProcessReference::Child(child) }),
            Err(error) => {
                child.kill()?;
                child.wait()?;
                Err(error)
            }
        }
    }

    /// Finds the running agent of a node: the recorded process or, if an earlier controller died before recording it,
    /// the process with the node's marker variable and an agent's arguments.
    pub(super) fn find(&self, folder: &LocalNodeFolder) -> io::Result<Option<AgentProcess>> {
        if let Some(record) = folder.pid_record()
            && record.boot == procfs::read_boot_id()?
        {
            let pid = record.pid;
            let started = record.started;
            if let Some(agent) = AgentProcess::open(ProcessId { pid, started })? {
                return Ok(Some(agent));
            }
        }
        let wanted = self.all_arguments(folder);
        let is_agent = |id: &ProcessId| arguments_match(&procfs::read_arguments(id.pid), &wanted);
        let Some(id) = ProcessTable::read()?.agent_and_keeper(&folder.id()?).into_iter().find(is_agent)
        else {
            return Ok(None);
        };
        let agent = AgentProcess::open(id)?;
        if agent.is_some() {
            folder.set_pid_record(&make_record(id)?)?;
        }
        Ok(agent)
    }
}

/// Replaces the placeholder `{node}` in `argument` with the number of the folder's node.
fn for_node(argument: &OsStr, folder: &LocalNodeFolder) -> OsString {
    let number = folder.path().file_name().and_then(OsStr::to_str);
    match (argument.to_str(), number) {
        (Some(text), Some(number)) if text.contains(NODE) => text.replace(NODE, number).into(),
        _ => argument.to_owned(),
    }
}

/// Returns `true` if a process with `arguments` was started with the `wanted` ones.
///
/// Compares from the end, up to the length of the shorter list: an interpreter adds arguments in front, and a launcher
/// such as `ip netns exec` drops its own. The last argument identifies the node.
fn arguments_match(arguments: &[OsString], wanted: &[OsString]) -> bool {
    let mut pairs = arguments.iter().rev().zip(wanted.iter().rev()).peekable();
    pairs.peek().is_some() && pairs.all(|(has, given)| has == given)
}

fn make_record(id: ProcessId) -> io::Result<PidRecord> {
    Ok(PidRecord { pid: id.pid, started: id.started, boot: procfs::read_boot_id()? })
}

fn record(child: &Child, folder: &LocalNodeFolder) -> io::Result<ProcessId> {
    // The child was not reaped yet, so its id cannot belong to another process, and `/proc` has an entry even if it has
    // ended.
    let stat = i32::try_from(child.id()).ok().and_then(process_table::stat);
    let id = stat
        .map(|stat| stat.id)
        .ok_or_else(|| io::Error::other("/proc has no entry for the agent that was just started"))?;
    folder.set_pid_record(&make_record(id)?)?;
    Ok(id)
}

impl AgentProcess {
    /// Opens a process that is not a child of this one. Returns `None` if the process has ended.
    fn open(id: ProcessId) -> io::Result<Option<AgentProcess>> {
        let Some(pid) = Pid::from_raw(id.pid) else {
            return Ok(None);
        };
        let process = match pidfd_open(pid, PidfdFlags::empty()) {
            Ok(process) => process,
            Err(rustix::io::Errno::SRCH) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        // Check after opening the pidfd: if the pid still belongs to the same process, the pidfd refers to that process
        // too.
        let same = process_table::stat(id.pid).is_some_and(|stat| stat.id == id && !stat.ended);
        Ok(same.then_some(AgentProcess { id, reference: ProcessReference::Found(process) }))
    }

    pub(super) fn id(&self) -> ProcessId {
        self.id
    }

    /// Reaps the agent if it has ended, and returns its exit status as text for messages. Returns `None` if it is still
    /// running.
    pub(super) fn try_reap(&mut self) -> io::Result<Option<String>> {
        match &mut self.reference {
            ProcessReference::Child(child) => Ok(child.try_wait()?.map(|status| status.to_string())),
            ProcessReference::Found(process) => {
                let mut fds = [PollFd::new(process, PollFlags::IN)];
                let at_once = Timespec { tv_sec: 0, tv_nsec: 0 };
                if rustix::io::retry_on_intr(|| poll(&mut fds, Some(&at_once)))? == 0 {
                    return Ok(None);
                }
                reap(self.id)?;
                Ok(Some("exit status unknown: an earlier controller process started it".to_owned()))
            }
        }
    }

    /// Kills the agent with SIGKILL.
    pub(super) fn kill(&self) -> io::Result<()> {
        self.id.signal(Signal::KILL)
    }
}

/// Reaps an ended process if it is our child; a process whose parent died may have become one. Does nothing
/// for other processes.
pub(super) fn reap(id: ProcessId) -> io::Result<()> {
    let ours = |stat: process_table::ProcessStat| {
        stat.id == id && stat.ended && stat.parent.cast_unsigned() == std::process::id()
    };
    let Some(pid) = Pid::from_raw(id.pid).filter(|_| process_table::stat(id.pid).is_some_and(ours)) else {
        return Ok(());
    };
    match waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOHANG) {
        Ok(_) | Err(rustix::io::Errno::CHILD) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
