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
use crate::process::{Process, ProcessView};
use crate::replicate::blobs::ReplicatedBlobs;
use crate::replicate::forward::Forwarder;
use crate::stop_signals::{FatalSignal, RemovalSignal};
use crate::trust::ca::HeldAuthority;
use actix::Addr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidegate_scheduler::Input;
use tidegate_scheduler::controllers::Roster;
use tidegate_scheduler::event::Event;
use tidegate_scheduler::ids::ControllerId;
use tidegate_scheduler::state::authority::Authority;
use tidegate_scheduler::state::users::Users;
use tidegate_store::RunHistory;
use tokio::sync::{broadcast, watch};

/// All handles that more than one part of the controller uses. There is one value for each controller, behind an `Arc`.
pub(crate) struct Handles {
    pub(crate) authority: HeldAuthority,
    /// What the controllers have agreed on about their CA.
    pub(crate) agreed_authority: watch::Sender<Authority>,
    pub(crate) core: CoreHandle,
    pub(crate) history_writer: Addr<HistoryActor>,
    /// Run history, for reading. It can be behind the events that the writer has taken.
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
    pub(crate) forwarder: Forwarder,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) process: Process,
    pub(crate) settings: Arc<LiveSettings>,
    /// The members. A blob is stored once a majority of the voters has it.
    pub(crate) roster: watch::Sender<Roster>,
    /// The cluster's users, as of the last entry that this controller applied.
    pub(crate) users: watch::Sender<Users>,
    /// Events of the log, in order.
    pub(crate) events: broadcast::Sender<Arc<Event>>,
    /// Counts the progress messages of nodes.
    pub(crate) progress: watch::Sender<u64>,
    pub(crate) fatal: FatalSignal,
    pub(crate) removed: RemovalSignal,
}

impl Handles {
    /// What this controller's process says about itself.
    pub(crate) fn process_view(&self) -> ProcessView {
        let environments = self.settings.now().environments().into_iter().map(|(name, _)| name);
        self.process.view(self.blobs.shortage(), environments.collect())
    }

    /// Gives leadership to controller `to`, or to the one with the longest log. Returns `true` once this controller no longer
    /// leads, and `false` if it still leads after the time limit.
    pub(crate) async fn transfer(&self, to: Option<ControllerId>) -> bool {
        leadership::transfer(self.leadership.subscribe(), || self.core.input(Input::Transfer { to })).await
    }

    /// Ends a drain, unless the server is about to end.
    pub(crate) fn resume(&self) -> bool {
        if self.process.is_ending.load(Ordering::Relaxed) {
            return false;
        }
        self.core.input(Input::Resume);
        true
    }
}
