//! The handles that the controller's actors and links share.

use crate::actors::history::HistoryActor;
use crate::blobs::job_specs::JobSpecCache;
use crate::blobs::locked_copies::LockedCopies;
use crate::blobs::output_checks::OutputChecks;
use crate::configuration::LiveSettings;
use crate::core_handle::CoreHandle;
use crate::damage::DamageList;
use crate::disk::SnapshotStore;
use crate::disk_watch::DiskWatch;
use crate::leadership::{self, Leadership};
use crate::links::nodes::NodeLinks;
use crate::links::peers::Peers;
use crate::messages::SettleHistory;
use crate::process::{Process, ProcessView};
use crate::replicate::blobs::ReplicatedBlobs;
use crate::replicate::forward::Forwarder;
use crate::stop_signals::{FatalSignal, RemovalSignal};
use crate::transfer_error::BlobError;
use crate::trust::ca::HeldAuthority;
use actix::Addr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidegate_history::RunHistory;
use tidegate_scheduler::Input;
use tidegate_scheduler::controllers::Roster;
use tidegate_scheduler::event::Event;
use tidegate_scheduler::ids::{ContentId, ControllerId};
use tidegate_scheduler::state::authority::Authority;
use tidegate_scheduler::state::users::Users;
use tidegate_wire::Digest;
use tokio::sync::{Semaphore, broadcast, watch};

/// The most that a slow network adds to a timeout. Clients must still get a response before they try another controller.
const MAX_EXTRA_TIME: Duration = Duration::from_secs(3);

/// All handles that more than one part of the controller uses. Each controller has one instance, behind an `Arc`.
pub(crate) struct Handles {
    pub(crate) authority: HeldAuthority,
    /// The state of the cluster's CA that the controllers have agreed on.
    pub(crate) agreed_authority: watch::Sender<Authority>,
    pub(crate) core: CoreHandle,
    pub(crate) history_writer: Addr<HistoryActor>,
    /// The run history, for reading. It can lag behind the events that `history_writer` has received.
    pub(crate) history: RunHistory,
    pub(crate) blobs: ReplicatedBlobs,
    pub(crate) damage: Arc<DamageList>,
    pub(crate) disk: DiskWatch,
    pub(crate) log_copies: LockedCopies,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) job_specs: JobSpecCache,
    pub(crate) output_checks: OutputChecks,
    pub(crate) node_links: NodeLinks,
    pub(crate) peers: Peers,
    /// One permit for each further link of a node that this controller may pass on to the leader.
    pub(crate) tunnels: Semaphore,
    pub(crate) forwarder: Forwarder,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) process: Process,
    pub(crate) settings: Arc<LiveSettings>,
    /// The cluster's members. A blob counts as stored once a majority of the voters has it.
    pub(crate) roster: watch::Sender<Roster>,
    /// The cluster's users, as of the last entry that this controller applied.
    pub(crate) users: watch::Sender<Users>,
    /// Broadcasts the events of the log, in order.
    pub(crate) events: broadcast::Sender<Arc<Event>>,
    /// The number of progress messages received from nodes.
    pub(crate) progress: watch::Sender<u64>,
    pub(crate) fatal: FatalSignal,
    pub(crate) removed: RemovalSignal,
}

impl Handles {
    /// Returns the status of this controller's process.
    pub(crate) fn process_view(&self) -> ProcessView {
        let environments = self.settings.now().environments().into_iter().map(|(name, _)| name);
        self.process.view(self.blobs.shortage(), environments.collect())
    }

    /// Extends `timeout`, which suits a fast network, by the time that an exchange with the leader takes now. A query may
    /// wait for the one before it, and each takes two round trips.
    pub(crate) fn allow_for_delay(&self, timeout: Duration) -> Duration {
        let round_trip = Duration::from_millis(self.process.round_trip_ms.load(Ordering::Relaxed));
        timeout + (4 * round_trip).min(MAX_EXTRA_TIME)
    }

    /// Transfers leadership to controller `to` or, if `to` is `None`, to the controller with the longest log. Returns
    /// `true` once this controller is no longer the leader, and `false` if it still is after the timeout.
    pub(crate) async fn transfer(&self, to: Option<ControllerId>) -> bool {
        let interval = self.allow_for_delay(leadership::TRANSFER_INTERVAL);
        let start = || self.core.input(Input::Transfer { to });
        leadership::transfer(self.leadership.subscribe(), interval, start).await
    }

    /// Cancels a drain. Returns `false` and does nothing if the server is about to exit.
    pub(crate) fn resume(&self) -> bool {
        if self.process.is_ending.load(Ordering::Relaxed) {
            return false;
        }
        self.core.input(Input::Resume);
        true
    }
}

/// Why a job's specification cannot be read now.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SpecLoadError {
    #[error(transparent)]
    History(#[from] actix::MailboxError),
    #[error(transparent)]
    Blob(#[from] BlobError),
    #[error("the specification is not in the store")]
    Absent,
}

impl Handles {
    /// Reads the job specification `id` from the blob store, after history has stored it there. Returns `None` if no
    /// controller has it.
    pub(crate) async fn load_job_spec(&self, id: ContentId) -> Result<Option<Arc<[u8]>>, SpecLoadError> {
        self.history_writer.send(SettleHistory).await?;
        let reached_all = self.blobs.reaches_all();
        match self.blobs.get(Digest::from(id)).await? {
            Some(bytes) => Ok(Some(bytes.into())),
            None if reached_all && self.blobs.reaches_all() => Ok(None),
            None => Err(SpecLoadError::Absent),
        }
    }
}
