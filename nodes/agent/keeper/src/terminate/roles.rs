//! Decides which processes of a run get SIGTERM at once, and which must live while a program saves its work.

use std::{collections::HashMap, fs, iter, time::Duration};

use libc::{SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGTERM};
use rustix::process::Pid;
use tidegate_os::procfs::{self, ProcfsProcess};

use super::image::ProcessImage;

/// The names of shells. Shells are a special case: their forks are commands of their own, and they handle SIGTERM for
/// any `trap`.
const SHELLS: [&str; 10] = ["sh", "ash", "bash", "dash", "ksh", "mksh", "zsh", "csh", "tcsh", "fish"];
/// Services that handle SIGTERM only to exit, although their program fails without them.
const SERVICES: [&str; 4] = ["wandb-core", "wandb-service", "wandb-xpu", "gpu_stats"];
/// The time that a launcher is given after its programs have ended to exit by itself, with their exit code.
const LAUNCHER_DELAY: Duration = Duration::from_secs(3);

/// How a process is treated when its run is stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StopRole {
    /// A process that handles SIGTERM, and so may save its work.
    Saver,
    /// A process that is part of its parent program, and would die of the signal.
    Worker,
    /// A worker of PyTorch's data loader. Its program raises an error if it dies, or anything that it reads from.
    Loader,
    /// Any other process that would only die of the signal, and one of the known services.
    Helper,
    /// A process that would forward the signal. `torchrun` sends it to whole process groups, and so to the workers of
    /// its ranks.
    Launcher,
    /// A process that ends by itself after its program. A `tee` must forward the last lines. A `timeout` would send a
    /// second signal, and shorten the grace period to its `--kill-after`. PyTorch's `torch_shm_manager` must remove the
    /// program's shared memory.
    Follower,
    /// The supervisor of an instance. It stops the model's server itself, once the open requests have completed.
    Supervisor,
    /// A shell with a `trap`, or a process of Tidegate. It waits for its children, so they must not be spared for it.
    Wrapper,
    /// A process that blocks the signal, perhaps to wait for it.
    Other,
}

impl StopRole {
    fn of(pid: i32) -> Self {
        let image = ProcessImage::of(pid);
        let reads_pipe = || {
            fs::read_link(format!("/proc/{pid}/fd/0"))
                .is_ok_and(|input| input.to_string_lossy().starts_with("pipe:"))
        };
        match image.name.as_str() {
            "timeout" => Self::Follower,
            "tee" if reads_pipe() => Self::Follower,
            _ if image.arg_basename(0) == "torch_shm_manager" => Self::Follower,
            _ if SHELLS.contains(&image.arg_basename(0)) && image.handles(SIGTERM) => Self::Wrapper,
            _ if SHELLS.contains(&image.arg_basename(0)) || is_service(&image) => Self::Helper,
            _ if image.arg_basename(1) == "inside" && image.arg_basename(2) == "serve" => Self::Supervisor,
            _ if is_loader(&image) => Self::Loader,
            _ if is_launcher(&image) => Self::Launcher,
            _ if image.handles(SIGTERM) && is_own_program(pid) => Self::Wrapper,
            _ if image.handles(SIGTERM) => Self::Saver,
            _ if is_worker(&image) => Self::Worker,
            _ if image.blocks(SIGTERM) => Self::Other,
            _ => Self::Helper,
        }
    }
}

/// Returns `true` if the process is one of the known services. An interpreter has its script as the second argument.
fn is_service(image: &ProcessImage) -> bool {
    let script = if image.arg_basename(0).starts_with("python") { image.arg_basename(1) } else { "" };
    SERVICES.contains(&image.arg_basename(0)) || SERVICES.contains(&script)
}

/// Returns `true` if the process executes Tidegate, as `srun` and the supervisor of a session do. Names are compared,
/// because an upgrade replaces the file while the keeper runs.
fn is_own_program(pid: i32) -> bool {
    let read_name = |process: &str| {
        let program = fs::read_link(format!("/proc/{process}/exe")).ok()?;
        Some(program.file_name()?.to_string_lossy().trim_end_matches(" (deleted)").to_owned())
    };
    read_name(&pid.to_string()).is_some_and(|name| name == "tidegate" || Some(name) == read_name("self"))
}

/// Returns `true` if the process is a worker of PyTorch's data loader.
///
/// A loader handles SIGTERM, but only to die of it. Older releases of PyTorch give it no name, so it is recognised by
/// its set of signal handlers. Programs that report their crashes handle SIGILL too.
fn is_loader(image: &ProcessImage) -> bool {
    let has_its_handlers = [SIGBUS, SIGFPE, SIGSEGV, SIGTERM].into_iter().all(|signal| image.handles(signal));
    image.name == "pt_data_worker" || is_worker(image) && has_its_handlers && !image.handles(SIGILL)
}

/// Returns `true` if the process looks like a worker of another program. Python's `multiprocessing` starts workers by a
/// fork, by a new interpreter, or by a fork server.
fn is_worker(image: &ProcessImage) -> bool {
    let starts = ["from multiprocessing.spawn import", "from multiprocessing.forkserver import"];
    image.is_fork
        || image.arguments.iter().any(|argument| starts.iter().any(|start| argument.contains(start)))
}

/// Returns `true` if the process is a launcher such as `torchrun`, `accelerate launch` or `uv`. `pt_elastic` is the
/// name that `torchrun` gives itself, also within `accelerate launch`.
fn is_launcher(image: &ProcessImage) -> bool {
    ["pt_elastic", "torchrun", "uv"].contains(&image.name.as_str())
        || matches!(
            (image.arg_basename(1), image.arg_basename(2)),
            ("-m", "torch.distributed.run" | "torch.distributed.launch" | "accelerate.commands.launch")
                | ("accelerate", "launch")
                | ("accelerate-launch", _)
        )
}

/// A process that gets SIGTERM `delay` after some others have ended.
pub(super) struct DeferredStop {
    pub(super) process: ProcfsProcess,
    pub(super) after: Vec<ProcfsProcess>,
    pub(super) delay: Duration,
    /// Whether it gets the signal within the grace period in any case, because the others may be waiting for it.
    pub(super) has_deadline: bool,
}

/// The order in which the processes of a run get SIGTERM. Processes in neither list need no signal.
#[derive(Default)]
pub(super) struct StopOrder {
    pub(super) at_once: Vec<Pid>,
    pub(super) deferred: Vec<DeferredStop>,
}

type StopRoles = HashMap<i32, (ProcfsProcess, StopRole)>;

impl StopOrder {
    pub(super) fn of(pids: &[Pid]) -> Self {
        let found = pids.iter().filter_map(|pid| procfs::process(pid.as_raw_nonzero().get()));
        let roles: StopRoles =
            found.map(|process| (process.pid, (process, StopRole::of(process.pid)))).collect();
        let mut order = Self::default();
        for pid in pids {
            match roles.get(&pid.as_raw_nonzero().get()) {
                Some((_, StopRole::Follower)) => {}
                known => match known.and_then(|&(process, role)| plan_deferred_stop(process, role, &roles)) {
                    Some(stop) => order.deferred.push(stop),
                    None => order.at_once.push(*pid),
                },
            }
        }
        order
    }
}

fn plan_deferred_stop(process: ProcfsProcess, role: StopRole, roles: &StopRoles) -> Option<DeferredStop> {
    let upwards = iter::successors(roles.get(&process.pid), |(below, _)| roles.get(&below.parent));
    let ancestry: Vec<_> = upwards.take(roles.len()).copied().collect();
    if let Some(program) = find_served_program(&ancestry) {
        return Some(DeferredStop {
            process,
            after: vec![program],
            delay: Duration::ZERO,
            has_deadline: false,
        });
    }

    if role == StopRole::Launcher {
        let after: Vec<_> =
            roles.values().map(|(other, _)| *other).filter(|other| other.parent == process.pid).collect();
        if !after.is_empty() {
            return Some(DeferredStop { process, after, delay: LAUNCHER_DELAY, has_deadline: false });
        }
    }

    // Each program above the process may need it while it saves.
    let savers = ancestry.iter().skip(1).filter(|(_, role)| *role == StopRole::Saver);
    let after: Vec<_> = savers.map(|(program, _)| *program).collect();
    (!after.is_empty()).then_some(DeferredStop { process, after, delay: Duration::ZERO, has_deadline: true })
}

/// Returns the program that needs the first process of `ancestry` to stay alive: its ancestor that is a supervisor, or
/// else the program that may save its work, if the process is one of that program's workers or was started by one.
fn find_served_program(ancestry: &[(ProcfsProcess, StopRole)]) -> Option<ProcfsProcess> {
    if let Some((supervisor, _)) = ancestry.iter().skip(1).find(|(_, role)| *role == StopRole::Supervisor) {
        return Some(*supervisor);
    }
    // Ignore signal handlers below a data loader: they belong to decoders or downloads, which save nothing.
    let loader = ancestry.iter().position(|(_, role)| *role == StopRole::Loader).unwrap_or(0);
    let saver = loader + ancestry[loader..].iter().position(|(_, role)| *role == StopRole::Saver)?;
    let (_, child) = ancestry[saver.checked_sub(1)?];
    matches!(child, StopRole::Worker | StopRole::Loader).then_some(ancestry[saver].0)
}
