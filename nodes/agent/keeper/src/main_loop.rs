//! The keeper's main thread. It sets up the process and takes over from a dead keeper. Then it serves connections,
//! trims logs and reaps adopted processes until the keeper is ordered to exit or is no longer needed.

use std::{
    io,
    mem::MaybeUninit,
    os::{
        fd::{AsFd, FromRawFd, OwnedFd},
        unix::net::UnixListener,
    },
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use tidegate_os::procfs;

use super::{
    KeeperConfig, KeeperError, KeeperState, accept, cgroup, deadlines, descriptors,
    folder::KeeperFolder,
    freezes::list::FrozenList,
    journal::{Journal, JournalRecord},
    lease::{self, LeaseWatch},
    ledger::AttemptLedger,
    link, orders,
    protocol::Cause,
    reaper, recover,
    run::RunProcess,
    slots,
};

/// How often logs are checked and adopted processes reaped while runs are live.
const TICK: Duration = Duration::from_millis(250);
/// The interval that replaces `TICK` while a log grows fast.
const FAST_TICK: Duration = Duration::from_millis(50);
/// The interval that replaces `TICK` while no run is live.
const IDLE_TICK: Duration = Duration::from_secs(10);

/// Runs the keeper of a folder, in a process of its own. It ends when its agent orders that, on SIGTERM or SIGINT (all three
/// stop all runs), or after `linger` without a live run and without an agent. Blocks; never call it inside an asynchronous
/// runtime, which it would hold up.
///
/// # Errors
///
/// Another keeper uses the folder, or the system refuses something that the keeper needs.
pub fn run(config: KeeperConfig) -> Result<(), KeeperError> {
    let folder = KeeperFolder::open(&config.folder)
        .map_err(KeeperError::cannot(format!("open the directory {}", config.folder.display())))?;
    let lock = folder.lock().map_err(KeeperError::cannot("lock its directory"))?;
    let Some(_lock) = lock else {
        return Err(KeeperError::AlreadyRunning(folder.path().to_owned()));
    };
    let signals = prepare_process().map_err(KeeperError::cannot("set up its process"))?;
    let keeper = take_over(&config, &folder)?;
    let socket = folder.socket();
    let listener = accept::listen(&socket)
        .map_err(KeeperError::cannot(format!("listen on {}", folder.path().join("keeper.sock").display())))?;
    let watcher = keeper.clone();
    thread::Builder::new()
        .name("deadlines".to_owned())
        .spawn(move || orders::watch_deadlines(&watcher))
        .map_err(KeeperError::cannot("start its thread for deadlines"))?;
    let watcher = keeper.clone();
    let writer = lease::LeaseWriter::start(FrozenList::new(folder.path()))
        .map_err(KeeperError::cannot("start its thread for the files of the lease"))?;
    thread::Builder::new()
        .name("lease".to_owned())
        .spawn(move || lease::watch(&watcher, &writer))
        .map_err(KeeperError::cannot("start its thread for the lease"))?;
    tracing::info!(folder = %folder.path().display(), confinement = ?keeper.confinement, "the keeper is running");
    let served = serve(&config, &keeper, &listener, &signals);
    // Remove the socket first, so that no agent connects to a keeper that no longer responds.
    std::fs::remove_file(&socket).map_err(KeeperError::cannot("remove its socket"))?;
    served.map_err(KeeperError::cannot("wait for connections"))?;
    keeper.slots.end_all().map_err(KeeperError::cannot("end its slots"))?;
    keeper.root.remove().map_err(KeeperError::cannot("remove its cgroups"))
}

/// Prepares this process for spawning runs. Returns a descriptor that receives SIGTERM and SIGINT.
fn prepare_process() -> io::Result<OwnedFd> {
    descriptors::raise();
    if let Err(error) = descriptors::keep_from_runs() {
        tracing::warn!(%error, "runs may inherit descriptors of the keeper's parent");
    }
    // SAFETY: this system call takes no pointers.
    if unsafe { libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) } < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: this only sets an allocator parameter, before any thread is spawned. Limit the malloc arenas, or each of
    // hundreds of mostly idle threads would take memory for its own.
    unsafe { libc::mallopt(libc::M_ARENA_MAX, 2) };
    let mut set = MaybeUninit::<libc::sigset_t>::uninit();
    // SAFETY: `sigemptyset` initialises `set` before it is used. The file descriptor is new and has no other owner.
    unsafe {
        // If SIGCHLD were ignored, the kernel would reap our children and drop their exit status.
        libc::signal(libc::SIGCHLD, libc::SIG_DFL);
        libc::signal(libc::SIGHUP, libc::SIG_IGN);
        libc::sigemptyset(set.as_mut_ptr());
        libc::sigaddset(set.as_mut_ptr(), libc::SIGTERM);
        libc::sigaddset(set.as_mut_ptr(), libc::SIGINT);
        if libc::sigprocmask(libc::SIG_BLOCK, set.as_ptr(), std::ptr::null_mut()) < 0 {
            return Err(io::Error::last_os_error());
        }
        match libc::signalfd(-1, set.as_ptr(), libc::SFD_CLOEXEC | libc::SFD_NONBLOCK) {
            -1 => Err(io::Error::last_os_error()),
            fd => Ok(OwnedFd::from_raw_fd(fd)),
        }
    }
}

/// Loads the journal, cleans up after a dead keeper, and detects which limits can be enforced.
fn take_over(config: &KeeperConfig, folder: &KeeperFolder) -> Result<Arc<KeeperState>, KeeperError> {
    let id = folder.id().map_err(KeeperError::cannot("identify its directory"))?;
    let loaded = Journal::open(&folder.journal())
        .map_err(KeeperError::cannot(format!("open {}", folder.journal().display())))?;
    if loaded.torn_bytes > 0 {
        tracing::warn!(
            bytes = loaded.torn_bytes,
            "the end of the keeper's journal was incomplete and has been cut off"
        );
    }
    let (mut ledger, inheritance) = AttemptLedger::load(loaded.journal, loaded.records);
    recover::clear(&inheritance, &id).map_err(KeeperError::cannot("end the runs of a dead keeper"))?;
    let name = format!("tidegate-{}-{id}", file_name(&config.node));
    let (root, confinement) = cgroup::detect(&name, config.cgroups);
    let mut opened = || {
        recover::report_lost(&mut ledger, &inheritance)?;
        ledger
            .begin(JournalRecord::Opened { boot_id: procfs::read_pid_scope()?, cgroup_roots: root.folders() })
    };
    opened().map_err(KeeperError::cannot("write its journal"))?;
    let lease = LeaseWatch::new().map_err(KeeperError::cannot("make a timer"))?;
    let event = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK);
    let event = event.map_err(|error| KeeperError::cannot("make an eventfd")(error.into()))?;
    Ok(Arc::new(KeeperState {
        ledger: Mutex::new(ledger),
        lease,
        live: Mutex::default(),
        slots: slots::Slots::new(config.slot_idle),
        deadlines: deadlines::Deadlines::default(),
        link: Arc::new(link::KeeperAgentLink::default()),
        id,
        root,
        confinement,
        event,
        main_thread_idle: AtomicBool::new(false),
        shutting_down: AtomicBool::new(false),
    }))
}

/// Returns the name `node`, truncated to 64 characters, with `_` for every character that is unsafe in a folder name.
fn file_name(node: &str) -> String {
    let keep = |c: char| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '_' };
    node.chars().take(64).map(keep).collect()
}

fn serve(
    config: &KeeperConfig,
    keeper: &Arc<KeeperState>,
    listener: &UnixListener,
    signals: &OwnedFd,
) -> io::Result<()> {
    let mut last_needed = Instant::now();
    let mut stopping = false;
    let mut wait = Duration::ZERO;
    let mut round = 0;
    loop {
        round += 1;
        wait_for_event(keeper, listener, signals, wait)?;
        keeper.main_thread_idle.store(false, Ordering::SeqCst);
        if let Err(error) = accept::accept(keeper, listener, round) {
            tracing::error!(%error, "cannot accept a connection");
        }
        let mut live: Vec<Arc<RunProcess>> = keeper.live().values().cloned().collect();
        if live.is_empty() {
            // A run that starts after the flag is set wakes this thread. Check again to catch a run that started just
            // before.
            keeper.main_thread_idle.store(true, Ordering::SeqCst);
            live.extend(keeper.live().values().cloned());
        }
        wait = do_chores(keeper, &live);
        if keeper.is_shutting_down() {
            if !std::mem::replace(&mut stopping, true) {
                for run in &live {
                    // A frozen run must not execute, so it cannot use a grace period.
                    let grace_ms = if run.is_frozen() { 0 } else { run.request.grace_ms };
                    orders::stop(keeper, run, grace_ms, Cause::Stopped);
                }
            }
            if live.is_empty() {
                return Ok(());
            }
            continue;
        }
        // Exits that no agent has fetched do not keep the keeper alive: they are in the journal, and the next keeper
        // reports them.
        if keeper.link.has_agent() || !live.is_empty() || keeper.ledger().has_unwritten() {
            last_needed = Instant::now();
        }
        let unneeded = last_needed.elapsed();
        if unneeded >= config.linger {
            tracing::info!("no live run and no agent: the keeper exits");
            return Ok(());
        }
        wait = wait.min(config.linger - unneeded);
    }
}

/// Waits for a connection, a signal, or a wake-up by another thread.
fn wait_for_event(
    keeper: &KeeperState,
    listener: &UnixListener,
    signals: &OwnedFd,
    wait: Duration,
) -> io::Result<()> {
    let timeout = Timespec {
        tv_sec: i64::try_from(wait.as_secs()).unwrap_or(i64::MAX),
        tv_nsec: i64::from(wait.subsec_nanos()),
    };
    let mut fds = [listener.as_fd(), signals.as_fd(), keeper.event.as_fd()]
        .map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN));
    rustix::io::retry_on_intr(|| poll(&mut fds, Some(&timeout)))?;
    let [_, signal, event] = fds.map(|fd| !fd.revents().is_empty());
    let mut taken = [0; 128];
    if event {
        rustix::io::read(&keeper.event, &mut taken)?;
    }
    if signal {
        // Set the shutdown flag before consuming the signal, so that a command that exits meanwhile sees the pending
        // signal or the flag.
        keeper.shut_down();
        rustix::io::read(signals, &mut taken)?;
        tracing::info!("received a signal to end: stopping all runs");
    }
    Ok(())
}

/// Reaps processes, trims logs and removes ended slots. Returns how long to wait before the next time.
fn do_chores(keeper: &Arc<KeeperState>, live: &[Arc<RunProcess>]) -> Duration {
    if let Err(error) = reaper::reap() {
        tracing::error!(%error, "cannot reap adopted processes");
    }
    if let Err(error) = keeper.slots.clear_ended() {
        tracing::error!(%error, "cannot remove the cgroup of a slot");
    }
    if let Err(error) = keeper.ledger().retry_refused() {
        tracing::warn!(%error, "still cannot write the keeper's journal; is the disk full?");
    }
    let mut fast = false;
    for run in live {
        fast |= run.logs.enforce();
    }
    if fast {
        FAST_TICK
    } else if live.is_empty() {
        IDLE_TICK
    } else {
        TICK
    }
}
