//! The keeper: one small process per node that owns all runs of the node.
//!
//! The keeper spawns runs, waits for them, limits and stops them, and writes each exit to its journal before it reports
//! the exit. So neither a crash nor an upgrade of the agent affects a run. The agent talks to the keeper over a unix
//! socket ([`protocol`]), and decides what to start and when to stop. The keeper itself enforces only the timeout,
//! which comes with the start request, and the end of the machine's lease.
//!
//! The entry point is `run`, which takes a `KeeperConfig` and blocks until the keeper exits. The agent sends it
//! `ToKeeper` orders, and receives `FromKeeper` messages about the start and the exit of each attempt.
//!
//! - All processes of a run are in a session of their own and, where permitted, in a cgroup. **A run ends when its
//!   command ends**: processes that the command leaves behind are killed.
//! - One pooled thread per run spawns the command and waits for it. Nothing here is asynchronous.
//! - The journal survives the death of processes, but not of the machine. When a keeper dies, the next one kills the
//!   processes that still run, and reports their runs as lost.
//!
//! The worker's systemd unit needs `KillMode=process`, or an upgrade of the agent kills the keeper and all runs. It
//! needs `Delegate=yes` and a slice that its user may write to for limits under cgroup v2. The units in `packaging/`
//! have these.

use std::{
    io,
    os::fd::OwnedFd,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

mod accept;
mod cgroup;
mod child;
mod clone;
pub mod counters;
mod deadlines;
mod descriptors;
pub mod folder;
mod freezes;
mod journal;
mod lease;
mod ledger;
mod link;
mod log_limit;
mod main_loop;
pub mod masking;
mod orders;
mod orphans;
mod output;
mod program;
pub mod protocol;
mod reaper;
mod recover;
pub mod remains;
mod run;
mod slot;
mod slots;
mod spawn;
mod start_error;
mod stop_signals;
pub mod strict_script;
pub mod terminate;
#[cfg(test)]
mod tests;
pub mod variables;

pub use cgroup::{can_deny_devices, join_command};
pub use freezes::{checkpoint_request, list::read_frozen_runs};
pub use main_loop::run;
pub use output::order_file;
pub use protocol::Confinement;

/// Settings of a node's keeper.
#[derive(Debug, Clone)]
pub struct KeeperConfig {
    /// The node's folder, which holds the keeper's socket, journal, lock and log.
    pub folder: PathBuf,
    /// The node's name, used in the names of its cgroups.
    pub node: String,
    /// The time without a live run and without an agent after which the keeper exits.
    pub linger: Duration,
    /// How long a slot (a thread and its cgroup) is kept without a run.
    pub slot_idle: Duration,
    /// Whether to use cgroups where the machine has them.
    pub cgroups: bool,
}

impl KeeperConfig {
    /// Creates a configuration with the defaults: cgroups where available, 10 minutes of `linger`, and 5 minutes of
    /// `slot_idle`.
    pub fn new(folder: impl Into<PathBuf>, node: impl Into<String>) -> Self {
        Self {
            folder: folder.into(),
            node: node.into(),
            linger: Duration::from_secs(600),
            slot_idle: Duration::from_secs(300),
            cgroups: true,
        }
    }
}

/// The reason why the keeper could not start, or had to exit.
#[derive(Debug, thiserror::Error)]
pub enum KeeperError {
    /// Another keeper has locked the folder.
    #[error("a keeper already runs in {0}: connect to it instead of starting another")]
    AlreadyRunning(PathBuf),
    /// A system call failed at startup, while listening or at shutdown.
    #[error("the keeper cannot {what}: {error}")]
    Io {
        /// The action that failed, completing the sentence "the keeper cannot ...".
        what: String,
        #[source]
        error: io::Error,
    },
}

impl KeeperError {
    fn cannot(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let what = what.into();
        move |error| Self::Io { what, error }
    }
}

/// The state that all threads of the keeper share. Take locks in the order of the fields.
#[derive(Debug)]
struct KeeperState {
    ledger: Mutex<ledger::AttemptLedger>,
    lease: lease::LeaseWatch,
    live: Mutex<orphans::LiveRuns>,
    slots: slots::Slots,
    deadlines: deadlines::Deadlines,
    link: Arc<link::KeeperAgentLink>,
    /// The id of the node's folder, which is unique among all folders of this machine.
    id: String,
    root: cgroup::CgroupRoot,
    confinement: Confinement,
    /// An eventfd that wakes the main thread.
    event: OwnedFd,
    /// Whether the main thread is waking up only rarely, because no run is live. The thread that starts a run must then
    /// wake it.
    main_thread_idle: AtomicBool,
    shutting_down: AtomicBool,
}

impl KeeperState {
    fn ledger(&self) -> MutexGuard<'_, ledger::AttemptLedger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn live(&self) -> MutexGuard<'_, orphans::LiveRuns> {
        self.live.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes an ended run from the live runs, and cancels its deadlines.
    fn remove_live(&self, run: &run::RunProcess) {
        let fence = run.request.fence;
        self.live().remove(&fence);
        let control = run.control();
        if let Some(at) = control.timeout_at {
            self.deadlines.cancel(at, fence, deadlines::DeadlineKind::Timeout);
        }
        if let Some(stop) = control.stop {
            self.deadlines.cancel(stop.kill_at, fence, deadlines::DeadlineKind::Kill);
        }
    }

    fn wake_main_thread(&self) {
        if let Err(error) = rustix::io::write(&self.event, &1_u64.to_ne_bytes()) {
            tracing::error!(%error, "cannot wake the keeper's main thread");
        }
    }

    /// Begins the shutdown: all runs are stopped, and no new run starts.
    fn shut_down(&self) {
        self.shutting_down.store(true, Ordering::SeqCst);
        self.wake_main_thread();
    }

    fn is_shutting_down(&self) -> bool {
        self.shutting_down.load(Ordering::SeqCst)
    }
}
