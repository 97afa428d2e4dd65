//! The processes that the launcher of an instance starts.

use std::{
    collections::HashMap,
    env, fmt, fs, io,
    os::fd::{AsFd, BorrowedFd},
    process::Stdio,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process_group};
use tidegate_keeper::terminate::{self, HelperDeadline};
use tidegate_os::env_vars;
use tidegate_os::procfs::{self, ProcfsProcess};
use tokio::{
    fs::File,
    process::{Child, Command},
    sync::{Mutex, oneshot},
    task::JoinSet,
};

use super::{
    cause::RankEnd,
    output::{RankOutput, SharedLog},
};

/// What a process is for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ProcessPurpose {
    Rank(u32),
    /// A program that serves the ranks or starts them, such as `mpirun`.
    Program(&'static str),
    /// The command that starts a daemon of `mpirun`.
    Daemon,
    /// The supervisor of a task. Its end is handled by `srun`.
    Task,
}

pub(super) const SCRIPT: ProcessPurpose = ProcessPurpose::Program("the script");

impl fmt::Display for ProcessPurpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProcessPurpose::Rank(rank) => write!(f, "rank {rank}"),
            ProcessPurpose::Program(name) => f.write_str(name),
            ProcessPurpose::Task => f.write_str("a task of srun"),
            ProcessPurpose::Daemon => f.write_str("a daemon of mpirun"),
        }
    }
}

/// The running processes of an instance. Each has a process group of its own.
pub(super) struct Processes {
    running: HashMap<Pid, ProcessPurpose>,
    ends: JoinSet<(Pid, RankEnd, Vec<RankOutput>)>,
    /// The outputs of ranks that have ended.
    rests: Vec<RankOutput>,
    /// The shared standard output and error, if lines are labelled with the rank that printed them.
    logs: Option<(SharedLog, SharedLog)>,
    is_terminated: bool,
    /// The processes that were signalled to end, and all that they had started by then.
    terminated: Vec<ProcfsProcess>,
    /// Tells the task that supervises a batch script of SIGTERM.
    on_terminate: Option<oneshot::Sender<()>>,
    /// Ends that task, which may be waiting for the output of a process that has left the script's group.
    on_kill: Option<oneshot::Sender<()>>,
}

impl Processes {
    /// Creates an empty set of processes. With `labels`, each line that a rank prints begins with the rank's number.
    ///
    /// # Errors
    ///
    /// Too few descriptors are left.
    pub(super) fn new(labels: bool) -> io::Result<Self> {
        let shared = |log: BorrowedFd<'_>| {
            let log = File::from_std(log.try_clone_to_owned()?.into());
            Ok::<_, io::Error>(SharedLog::new(Mutex::new(Box::new(log))))
        };
        let logs =
            if labels { Some((shared(io::stdout().as_fd())?, shared(io::stderr().as_fd())?)) } else { None };
        Ok(Self {
            running: HashMap::new(),
            ends: JoinSet::new(),
            rests: Vec::new(),
            logs,
            is_terminated: false,
            terminated: Vec::new(),
            on_terminate: None,
            on_kill: None,
        })
    }

    /// Starts a process.
    ///
    /// # Errors
    ///
    /// The system's error, for example because there is no such program.
    pub(super) fn start(&mut self, role: ProcessPurpose, mut command: Command) -> io::Result<Pid> {
        command.stdin(Stdio::null()).process_group(0);
        let labeled = match (&role, &self.logs) {
            (ProcessPurpose::Rank(rank), Some((stdout, stderr))) => {
                Some((*rank, stdout.clone(), stderr.clone()))
            }
            _ => None,
        };
        if labeled.is_some() {
            command.stdout(Stdio::piped()).stderr(Stdio::piped());
        }
        let mut child = command.spawn()?;
        let pid = convert_pid(child.id())?;
        let outputs = labeled.map(|(rank, stdout, stderr)| capture_outputs(&mut child, rank, stdout, stderr));
        self.running.insert(pid, role);
        self.ends.spawn(async move {
            let end = match child.wait().await {
                Ok(status) => status.into(),
                Err(error) => {
                    tracing::error!(%error, "the exit code of a rank is lost");
                    RankEnd::Code(1)
                }
            };
            (pid, end, outputs.unwrap_or_default())
        });
        Ok(pid)
    }

    /// Adds a batch script that leads its own process group. It has ended when the future of `supervise` completes, whose
    /// receiver announces SIGTERM.
    pub(super) fn add_script<F: Future<Output = RankEnd> + Send + 'static>(
        &mut self,
        id: Option<u32>,
        supervise: impl FnOnce(oneshot::Receiver<()>) -> F,
    ) -> io::Result<()> {
        let pid = convert_pid(id)?;
        let ((on_terminate, terminated), (on_kill, killed)) = (oneshot::channel(), oneshot::channel());
        (self.on_terminate, self.on_kill) = (Some(on_terminate), Some(on_kill));
        self.running.insert(pid, SCRIPT);
        let supervision = supervise(terminated);
        self.ends.spawn(async move {
            let end = tokio::select! {
                biased;
                end = supervision => end,
                _ = killed => RankEnd::Signal(libc::SIGKILL),
            };
            (pid, end, Vec::new())
        });
        Ok(())
    }

    /// Waits for the next process to end. Safe to cancel. Never completes if there are no processes.
    pub(super) async fn wait_next(&mut self) -> (Pid, ProcessPurpose, RankEnd) {
        loop {
            match self.ends.join_next().await {
                None => return std::future::pending().await,
                Some(Ok((pid, end, outputs))) => {
                    self.rests.extend(outputs);
                    if let Some(role) = self.running.remove(&pid) {
                        return (pid, role, end);
                    }
                }
                Some(Err(error)) => tracing::error!(%error, "a process is no longer watched"),
            }
        }
    }

    /// Waits until the output of ranks that have ended is in the log.
    pub(super) async fn finish_output(&mut self) {
        for output in self.rests.drain(..) {
            output.finish().await;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// Returns `true` if a process that was signalled to end is still running, and has not been given up by
    /// [`Self::kill`].
    pub(super) fn is_any_ending(&self) -> bool {
        self.terminated.iter().any(ProcfsProcess::is_alive)
    }

    /// Sends SIGTERM to all processes, including those that are stopped or have left their group. Later calls do
    /// nothing, because a second signal could interrupt a process that is saving its work.
    pub(super) fn terminate(&mut self, grace: Duration) {
        if std::mem::replace(&mut self.is_terminated, true) {
            return;
        }
        notify(self.on_terminate.take());
        let own = std::process::id().cast_signed();
        if self.running.is_empty() && is_alone_in_session(own) {
            return;
        }
        let others = terminate::find_process_family(own, Vec::new());
        let pids = others.iter().flatten().map(|pid| pid.as_raw_nonzero().get());
        self.terminated = pids.filter(|pid| *pid != own).filter_map(procfs::process).collect();
        let groups: Vec<Pid> = self.running.keys().copied().collect();
        let deadline = HelperDeadline::default();
        deadline.shorten(read_notice_time().unwrap_or(grace));
        if let Err(error) = terminate::all(&groups, others, deadline) {
            tracing::warn!(%error, "cannot signal all processes that the ranks have started");
        }
    }

    /// Sends SIGTERM to the process group of `pid`, unless the process has ended or all processes were already
    /// signalled.
    pub(super) fn terminate_one(&self, pid: Pid) {
        if self.running.contains_key(&pid) && !self.is_terminated {
            signal_group(pid, Signal::TERM);
        }
    }

    /// Kills the running processes with their groups. The keeper kills the rest when the launcher has ended.
    pub(super) fn kill(&mut self) {
        self.terminated.clear();
        notify(self.on_kill.take());
        self.running.keys().for_each(|pid| signal_group(*pid, Signal::KILL));
    }
}

/// Returns the time that the run's notice allows, if it has one. An eviction may leave more or less than the
/// grace period.
fn read_notice_time() -> Option<Duration> {
    let notice = fs::read(env::var_os(env_vars::TIDEGATE_NOTICE_FILE)?).ok()?;
    let notice: serde_json::Value = serde_json::from_slice(&notice).ok()?;
    notice["seconds"].as_u64().map(Duration::from_secs)
}

/// Returns the longest time that the run's processes may take to stop. If it is less, the keeper enforces that.
pub(super) fn find_longest_stop(grace: Duration) -> Duration {
    read_notice_time().map_or(grace, |left| left.max(grace))
}

fn convert_pid(id: Option<u32>) -> io::Result<Pid> {
    let pid = id.and_then(|id| Pid::from_raw(id.cast_signed()));
    pid.ok_or_else(|| io::Error::other("the system gave no process id"))
}

fn notify(supervisor: Option<oneshot::Sender<()>>) {
    let _has_ended = supervisor.map(|supervisor| supervisor.send(()));
}

/// Returns `true` if no other process is in the session that the process `own` leads. This costs a fraction of reading the
/// files of all processes.
fn is_alone_in_session(own_pid: i32) -> bool {
    let is_member = |entry: fs::DirEntry| {
        let pid = entry.file_name().to_str().and_then(|name| name.parse::<i32>().ok());
        // SAFETY: `getsid` has no preconditions. Unlike rustix's wrapper, libc's accepts session 0, which kernel
        // threads have.
        pid.is_some_and(|pid| pid != own_pid && unsafe { libc::getsid(pid) } == own_pid)
    };
    fs::read_dir("/proc")
        .is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(|entry| !is_member(entry))))
}

/// Sends `signal` to the process group of `pid`. A group that no longer exists is ignored.
fn signal_group(pid: Pid, signal: Signal) {
    match kill_process_group(pid, signal) {
        Ok(()) | Err(rustix::io::Errno::SRCH) => {}
        Err(error) => tracing::warn!(%error, "cannot signal a rank"),
    }
}

fn capture_outputs(child: &mut Child, rank: u32, stdout: SharedLog, stderr: SharedLog) -> Vec<RankOutput> {
    let out = child.stdout.take().map(|from| RankOutput::copy(from, rank, stdout));
    let err = child.stderr.take().map(|from| RankOutput::copy(from, rank, stderr));
    out.into_iter().chain(err).collect()
}
