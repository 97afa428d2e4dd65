//! What the processes of this controller and of the leader say about themselves, beside their cores.

pub(crate) mod blockages;

use crate::vitals::EventCounters;
use blockages::PendingWork;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::time::Instant;
use tidegate_api::BlockageView;
use tokio::sync::watch;

/// What a controller's process says about itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ProcessView {
    pub version: String,
    /// The data folder.
    pub data: String,
    pub uptime_seconds: f64,
    /// Names of the environments that nodes set up for runs.
    pub environments: Vec<String>,
    /// Why results of runs cannot be stored now, if disks are full.
    pub shortage: Option<String>,
    /// The commit that the program was built from, if it is known.
    #[serde(default)]
    pub commit: Option<String>,
    /// The oldest blockages of its reconcilers.
    #[serde(default)]
    pub blockages: Vec<BlockageView>,
}

/// A follower gets the leader's view before each read, in one frame.
const SHARED_BLOCKAGES: usize = 100;

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Tells the controllers of this process which commit the program was built from. Later calls have no effect.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

pub(crate) struct Process {
    started: Instant,
    data: PathBuf,
    pub(crate) events: EventCounters,
    pending: PendingWork,
    /// The server ends when the present drain is done, so no client may end the drain.
    pub(crate) is_ending: AtomicBool,
    /// What the leader's process has said last, while this controller follows.
    pub(crate) leader: watch::Sender<ProcessView>,
}

impl Process {
    pub(crate) fn new(data: &Path) -> Process {
        Process {
            started: Instant::now(),
            data: data.to_owned(),
            events: EventCounters::default(),
            pending: PendingWork::default(),
            is_ending: AtomicBool::new(false),
            leader: watch::Sender::new(ProcessView::default()),
        }
    }

    pub(crate) fn view(&self, shortage: Option<String>, environments: Vec<String>) -> ProcessView {
        ProcessView {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            data: self.data.display().to_string(),
            uptime_seconds: self.started.elapsed().as_secs_f64(),
            environments,
            shortage,
            commit: COMMIT.get().map(|commit| (*commit).to_owned()),
            blockages: self.pending.blockages().into_iter().take(SHARED_BLOCKAGES).collect(),
        }
    }
}
