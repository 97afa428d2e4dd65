//! Reads the Python stacks of an attempt's processes with py-spy.
//!
//! py-spy has the agent's rights, so it is the machine's program and never one of the run's environment.

use std::{
    io::{self, Read},
    path::{Path, PathBuf},
    process::Command,
    sync::Mutex,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use tidegate_keeper::counters::{MachineProcesses, RunCounters};
use tidegate_os::procfs::{self, ProcfsProcess};
use tidegate_os::{
    atomic_file::{self, Durability, PRIVATE},
    command::exchange,
    env_vars, locked,
    search_path::{find_py_spy, is_installer},
};
use tidegate_transport::{bulk::BulkStream, error::BulkError};
use tidegate_types::sorting::CompactSort;
use tidegate_types::stored;
use tidegate_wire::{
    bulk::{BlobData, BulkRefusal, BulkReply, MAX_DATA},
    stacks::{DumpedProcess, DumpedThread, MAX_DUMP_BYTES, StackDump},
};
use tokio::sync::Semaphore;

use super::py_spy::{parse_threads, shortened};
use crate::{
    clock::AgentClock,
    enter::{EnterRefusal, RunningCommand},
    link::open_log,
    threads::run_detached,
};

const AT_ONCE: usize = 8;
/// The semaphore that limits the concurrent calls of py-spy on the node, however many users request stacks.
static CALLS: Semaphore = Semaphore::const_new(AT_ONCE);
const CALL_LIMIT: Duration = Duration::from_secs(8);
/// The timeout for a whole dump. A controller waits for 30 seconds, so it still gets the stacks that were read within
/// this time.
const DUMP_LIMIT: Duration = Duration::from_secs(25);
const DOWNLOAD_LIMIT: Duration = Duration::from_secs(300);
/// The maximum number of tries to read a process's stacks. The process is not paused, so a stack can change while it is
/// read.
const TRIES: usize = 4;
const MAX_PROCESSES: usize = 128;
/// The bytes of a dump that are reserved for error messages.
const PROBLEM_BYTES: usize = MAX_PROCESSES << 10;

#[derive(Debug, thiserror::Error)]
enum DumpError {
    #[error(
        "py-spy is not in the PATH of the node's agent; install it there, such as by `pip install py-spy`"
    )]
    NotInstalled,
    #[error("the run has no Python process")]
    NoPython,
    #[error("reading the stacks took more than {0} s, so the remaining processes are left out")]
    TimedOut(u64),
    #[error(
        "the agent may not read it; run the agent as root, or set the sysctl `kernel.yama.ptrace_scope` to 0"
    )]
    Forbidden,
    #[error(
        "the agent may not read it; in the Pod template, run the container as root with the capability SYS_PTRACE, which \
         needs the Pod security level `privileged`"
    )]
    ForbiddenInPod,
    #[error("py-spy cannot be downloaded from the node's Python index: {0}")]
    NotDownloaded(String),
    #[error("py-spy failed: {0}")]
    Failed(String),
    #[error("py-spy's answer cannot be read; it must be release 0.4.2 or later")]
    Unreadable(#[from] serde_json::Error),
    #[error(transparent)]
    NotRunning(#[from] EnterRefusal),
    #[error("py-spy failed: {0}")]
    Io(#[from] io::Error),
}

/// Reads the stacks of a running command, and returns them as an encoded [`StackDump`], which also lists any errors.
pub(crate) async fn take(command: Result<RunningCommand, EnterRefusal>) -> Vec<u8> {
    let mut dump = StackDump { taken: AgentClock.now().wall, ..StackDump::default() };
    if let Err(error) = run_with_timeout(DUMP_LIMIT, fill(&mut dump, command)).await {
        dump.problems.push(error.to_string());
    }
    stored::write(&dump)
}

async fn run_with_timeout(
    limit: Duration,
    filling: impl Future<Output = Result<(), DumpError>>,
) -> Result<(), DumpError> {
    tokio::time::timeout(limit, filling).await.unwrap_or(Err(DumpError::TimedOut(limit.as_secs())))
}

/// Takes the stacks of a stall, and writes them to the file that is stored with the attempt's logs.
pub(crate) async fn keep(command: RunningCommand, file: PathBuf) {
    let bytes = take(Ok(command)).await;
    let written = run_detached(move || atomic_file::write(&file, bytes, PRIVATE, Durability::Unsynced)).await;
    if let Err(error) = written.flatten() {
        tracing::warn!(%error, "cannot keep the stacks of a stalled attempt");
    }
}

/// Reads what [`keep`] has written.
pub(crate) async fn read_kept(file: PathBuf) -> io::Result<Vec<u8>> {
    let read = move || {
        let mut bytes = Vec::new();
        open_log(&file)?.take(MAX_DUMP_BYTES as u64).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    run_detached(read).await?
}

/// Sends `dump`, or its error, on `stream` in response to a controller's request.
pub(crate) async fn send(dump: io::Result<Vec<u8>>, mut stream: BulkStream) -> Result<(), BulkError> {
    for chunk in dump.as_deref().unwrap_or_default().chunks(MAX_DATA) {
        stream.send.send_message(&BulkReply::Data(BlobData(chunk.to_vec()))).await?;
    }
    let end = match dump {
        Ok(bytes) => BulkReply::LogEnd { len: bytes.len() as u64, complete: true },
        Err(error) if error.kind() == io::ErrorKind::NotFound => BulkReply::Missing,
        Err(error) => BulkReply::Refused { reason: BulkRefusal::Other(error.to_string()) },
    };
    stream.send.send_message(&end).await?;
    stream.send.wait_delivered().await
}

async fn fill(dump: &mut StackDump, command: Result<RunningCommand, EnterRefusal>) -> Result<(), DumpError> {
    let command = command?;
    let processes = run_detached(move || python_processes(&command)).await?;
    if processes.is_empty() {
        return Err(DumpError::NoPython);
    }
    let program = &find_py_spy().ok_or(DumpError::NotInstalled)?;
    if is_installer(program) {
        let installer = program.clone();
        run_detached(move || download_py_spy(&installer)).await??;
    }
    let calls = processes.iter().copied().take(MAX_PROCESSES).map(|process| async move {
        // The semaphore is never closed, so acquiring cannot fail.
        let permit = CALLS.acquire().await;
        let program = program.clone();
        let call = move || {
            // The thread holds the permit, because py-spy keeps running when the dump times out.
            let _permit = permit;
            dump_process(&program, process)
        };
        (process, run_detached(call).await)
    });
    let mut results = stream::iter(calls).buffered(AT_ONCE);
    let mut left_out = processes.len().saturating_sub(MAX_PROCESSES);
    let mut bytes = PROBLEM_BYTES;
    while let Some((process, result)) = results.next().await {
        match result? {
            // The pid may have been reused, so these could be the stacks of another user's process.
            _ if !process.is_alive() => {}
            Ok(dumped) => {
                bytes += stored::write(&dumped).len();
                if bytes <= MAX_DUMP_BYTES { dump.processes.push(dumped) } else { left_out += 1 }
            }
            Err(error) => dump.problems.push(format!("process {}: {error}", process.pid)),
        }
    }
    if left_out > 0 {
        dump.problems.push(format!(
            "the {left_out} youngest of its {} Python processes are left out",
            processes.len()
        ));
    }
    Ok(())
}

/// Runs `installer`, which downloads py-spy on a rented VM. The download continues if the dump times out, so that the
/// next dump finds the program.
fn download_py_spy(installer: &Path) -> Result<(), DumpError> {
    static DOWNLOADING: Mutex<()> = Mutex::new(());
    let _downloading = locked(&DOWNLOADING);
    let output = exchange(Command::new(installer).arg("--version"), Vec::new(), DOWNLOAD_LIMIT)?;
    if output.status.success() {
        return Ok(());
    }
    let log = String::from_utf8_lossy(&output.stderr);
    Err(DumpError::NotDownloaded(shortened(log.trim().lines().last().unwrap_or("it gave no reason"))))
}

/// Returns the Python processes of a running command, oldest first, so that ranks come before their data loaders.
fn python_processes(command: &RunningCommand) -> Vec<ProcfsProcess> {
    let mut counters =
        RunCounters::new(command.fence.0, command.pid.cast_signed(), command.keeper.cast_signed());
    let pids = counters.read(&MachineProcesses::default()).into_iter().flat_map(|reading| reading.pids);
    let mut processes: Vec<_> =
        pids.filter(|pid| has_interpreter(*pid)).filter_map(procfs::process).collect();
    processes.compact_sort_by_key(|process| (process.started_boot_us, process.pid));
    processes
}

/// Returns `true` if the process `pid` has Python among its mapped files. The process's name is not used, because a
/// process may be named after its script or set its own title.
fn has_interpreter(pid: i32) -> bool {
    let maps = procfs::read_text(pid, "maps").unwrap_or_default();
    let mut files = maps.lines().filter_map(|line| Some(line.rsplit_once('/')?.1));
    files.any(|file| file.starts_with("python") || file.starts_with("libpython"))
}

fn dump_process(
    program: &Path,
    ProcfsProcess { pid, parent, .. }: ProcfsProcess,
) -> Result<DumpedProcess, DumpError> {
    let threads = run_py_spy(program, pid)?;
    let number = |name: &str| procfs::environment_variable(pid, name)?.parse::<u32>().ok();
    Ok(DumpedProcess {
        pid,
        parent,
        rank: [env_vars::RANK, env_vars::OMPI_COMM_WORLD_RANK, env_vars::SLURM_PROCID]
            .into_iter()
            .find_map(number),
        local_rank: number(env_vars::LOCAL_RANK),
        threads,
    })
}

fn run_py_spy(program: &Path, pid: i32) -> Result<Vec<DumpedThread>, DumpError> {
    let mut complaint = String::new();
    for _ in 0..TRIES {
        let mut command = Command::new(program);
        // Use `--nonblocking`, because pausing the target would hang if it is frozen or blocked in a driver.
        command.args(["dump", "--json", "--nonblocking", "--pid", &pid.to_string()]);
        let output = exchange(&mut command, Vec::new(), CALL_LIMIT)?;
        if output.status.success() {
            return Ok(parse_threads(&output.stdout, pid)?);
        }
        complaint = shortened(
            String::from_utf8_lossy(&output.stderr).trim().lines().next().unwrap_or("it gave no reason"),
        );
    }
    // Opening this file requires the same permission as py-spy, so it shows whether permissions caused the failure.
    match std::fs::File::open(format!("/proc/{pid}/mem")) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            let is_pod = std::env::var_os(env_vars::KUBERNETES_SERVICE_HOST).is_some();
            Err(if is_pod { DumpError::ForbiddenInPod } else { DumpError::Forbidden })
        }
        _ => Err(DumpError::Failed(complaint)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[actix_rt::test]
    async fn a_hanging_dump_ends_at_its_deadline() {
        let error = run_with_timeout(Duration::ZERO, std::future::pending()).await.unwrap_err();
        assert!(error.to_string().contains("the remaining processes are left out"), "{error}");
    }
}
