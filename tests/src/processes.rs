//! Finds the processes of a server's nodes by the same marks that the server uses.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use anyhow::Result;
use rustix::process::Signal;

use crate::handle::{self, ProcessHandle};

/// Environment variable of a node's agent and keeper; its value is the id of the node's folder.
const NODE_MARKER: &str = "TIDEGATE_NODE_MARK";
/// Environment variable of runs if there are no cgroups: the folder's id, `:`, and more.
const RUN_MARKER: &str = "TIDEGATE_RUN_MARK";

/// The role of a process on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeProcessRole {
    /// Communicates with the controllers.
    Agent,
    /// Starts and stops the processes of runs.
    Keeper,
    /// Moves or mounts the data of a run, and outlives the agent.
    Transfer,
    /// A process of a run.
    Run,
}

/// A process of a node, identified by its id and start time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeProcess {
    pub role: NodeProcessRole,
    pub pid: i32,
    /// The folder of its node.
    pub folder: PathBuf,
    started: u64,
}

impl NodeProcess {
    pub fn is_alive(&self) -> bool {
        self.handle().is_alive()
    }

    /// Kills the process with SIGKILL and waits until it has ended.
    pub fn kill(&self) -> Result<()> {
        self.handle().kill()
    }

    /// Sends a signal, unless the process has ended.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        self.handle().signal(signal)
    }

    fn handle(&self) -> ProcessHandle {
        ProcessHandle { pid: self.pid, started: self.started }
    }
}

/// The folders of a server's nodes, `nodes/POOL/NODE`, with the ids that mark the nodes' processes and cgroups.
pub(crate) fn node_folders(data: &Path) -> Result<Vec<(String, PathBuf)>> {
    let mut found = Vec::new();
    for pool in folders_in(&data.join("nodes"))? {
        for node in folders_in(&pool)? {
            // The node's directory may be removed concurrently.
            let Ok(metadata) = fs::metadata(&node) else { continue };
            found.push((format!("{:x}-{:x}", metadata.dev(), metadata.ino()), node));
        }
    }
    found.sort();
    Ok(found)
}

/// The subfolders of a folder; none if it does not exist.
fn folders_in(folder: &Path) -> Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    Ok(paths.into_iter().filter(|path| path.is_dir()).collect())
}

/// All running processes of the nodes with these folders, sorted by role and process id.
pub(crate) fn find_for_nodes(folders: &[(String, PathBuf)]) -> Result<Vec<NodeProcess>> {
    let mut found = BTreeSet::new();
    for pid in handle::all()? {
        found.extend(find_process(pid, folders));
    }
    Ok(found.into_iter().collect())
}

/// Returns the process if it is running and belongs to one of the nodes.
fn find_process(pid: i32, folders: &[(String, PathBuf)]) -> Option<NodeProcess> {
    let started = ProcessHandle::of(pid)?.started;
    if pid.cast_unsigned() == std::process::id() {
        return None;
    }
    // A process whose environment is unreadable belongs to another user, and therefore not to this test's nodes.
    let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
    let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    let variable = |name: &str| {
        let of = |variable: &[u8]| Some(variable.strip_prefix(name.as_bytes())?.strip_prefix(b"=")?.to_vec());
        String::from_utf8(environment.split(|byte| *byte == 0).find_map(of)?).ok()
    };
    let node = variable(NODE_MARKER);
    let run_of = variable(RUN_MARKER);
    let (id, folder) = folders.iter().find(|(id, _)| {
        node.as_deref() == Some(id)
            || run_of.as_deref().and_then(|marker| marker.split_once(':')).is_some_and(|(of, _)| of == id)
            || groups.split(['/', '\n']).any(|group| crate::cgroups::is_of(group, id))
    })?;
    let arguments = arguments(pid);
    let role = if node.as_deref() != Some(id) {
        NodeProcessRole::Run
    } else if arguments.iter().any(|argument| argument == "keeper") {
        NodeProcessRole::Keeper
    } else if is_transfer(&arguments) {
        NodeProcessRole::Transfer
    } else {
        NodeProcessRole::Agent
    };
    Some(NodeProcess { role, pid, folder: folder.clone(), started })
}

fn is_transfer(arguments: &[String]) -> bool {
    matches!(arguments, [program, first, ..] if first == "transfer" || program.ends_with("rclone"))
}

fn arguments(pid: i32) -> Vec<String> {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    line.split(|byte| *byte == 0).map(|argument| String::from_utf8_lossy(argument).into_owned()).collect()
}
