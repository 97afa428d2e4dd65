//! The public handle of a running controller.

use crate::config::{CloudConfig, ControllerConfig};
use crate::core_handle::Stopping;
use crate::disk::DataFolder;
use crate::handles::Handles;
use crate::leadership::Leadership;
use crate::links::live_log::{LiveLog, LogUnavailable};
use crate::membership::Membership;
use crate::messages::{CoreMessage, FlushHistory, SettleHistory};
use crate::replicate::blobs::ReplicatedBlobs;
use crate::replicate::forward::{ForwardError, ForwardHandler, OutgoingRequest};
use crate::replicate::leader_questions::LeaderQuestions;
use crate::trust::bundle::{BundleError, JoinBundle};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use thiserror::Error;
use tidegate_history::RunHistory;
use tidegate_os::sandbox::PrivatePaths;
use tidegate_provider::{InvalidSettings, LocalSettings};
use tidegate_scheduler::access::Requester;
use tidegate_scheduler::command::{ClientCommand, PoolSettings};
use tidegate_scheduler::event::Event;
use tidegate_scheduler::ids::{ContentId, ControllerId, Fence, NodeId, RequestKey};
use tidegate_scheduler::state::pools::SERVERLESS;
use tidegate_scheduler::state::users::Users;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Core, Outcome, Refusal};
use tidegate_transport::endpoint::Endpoint;
use tidegate_transport::link::Link;
use tidegate_transport::tls::ClusterCa;
use tidegate_wire::bulk::LogStream;
use tidegate_wire::peer::HttpRequest;
use tokio::sync::{broadcast, watch};

/// The timeout for links to close when the controller stops. Peers are notified immediately, but QUIC then keeps a
/// connection for up to nine round trips, and a round trip to a paused peer can take seconds.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle to a running controller. Clones refer to the same controller.
#[derive(Clone)]
pub struct Controller(pub(crate) Arc<ControllerInner>);

pub(crate) struct ControllerInner {
    pub(crate) handles: Arc<Handles>,
    pub(crate) clouds: CloudConfig,
    pub(crate) folder: PathBuf,
    private_paths: PrivatePaths,
    pub(crate) member: Membership,
    pub(crate) endpoint: Endpoint,
    /// Keeps other processes out of the data folder while this controller may write to it.
    pub(crate) lock: DataFolder,
    pub(crate) questions: LeaderQuestions,
    pub(crate) tracking: std::sync::Mutex<crate::tracking::TrackingQueue>,
}

/// The reason why this controller cannot currently answer from its run history. Another controller may be able to.
#[derive(Debug, Error)]
pub enum IncompleteHistory {
    #[error("this controller is still copying earlier run history; try again in a moment")]
    Copying,
    #[error("this controller cannot write its run history now; see its server log")]
    Unwritable,
    #[error(transparent)]
    Stopping(#[from] Stopping),
}

/// The reason why a controller could not be invited.
#[derive(Debug, Error)]
pub enum InviteError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    Bundle(#[from] BundleError),
    #[error(transparent)]
    Stopping(Stopping),
}

impl Controller {
    pub(crate) fn new(
        handles: Arc<Handles>,
        endpoint: Endpoint,
        config: ControllerConfig,
        member: Membership,
        lock: DataFolder,
    ) -> Controller {
        let private_paths = PrivatePaths::within(config.nodes.as_ref().unwrap_or(&config.data));
        let ControllerConfig { clouds, data: folder, .. } = config;
        let inner = ControllerInner {
            handles,
            clouds,
            folder,
            private_paths,
            member,
            endpoint,
            lock,
            questions: LeaderQuestions::default(),
            tracking: Default::default(),
        };
        Controller(Arc::new(inner))
    }

    /// Waits until this controller knows a leader. If this controller is the leader, waits until it can serve requests.
    pub(crate) async fn wait_until_settled(&self) -> Result<(), Stopping> {
        let settled = |now: &Leadership| now.leading || now.leader.is_some_and(|leader| leader != now.own);
        self.leadership().wait_for(settled).await.map(drop).map_err(|_| Stopping)
    }

    /// Returns a receiver that holds the current leadership and is notified of every change.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.handles.leadership.subscribe()
    }

    /// Returns how long the outputs of ended runs are stored, or `None` if they are kept as long as the runs
    /// themselves.
    pub fn outputs_retention(&self) -> Option<Millis> {
        self.settings().outputs_retention()
    }

    /// Returns the cluster's CA, which issues all certificates.
    pub fn authority(&self) -> Arc<ClusterCa> {
        self.0.handles.authority.now()
    }

    /// Returns a receiver that holds the cluster's CA and is notified when the CA is replaced.
    pub fn watch_authority(&self) -> watch::Receiver<Arc<ClusterCa>> {
        self.0.handles.authority.watch()
    }

    /// Returns the cluster's users, as of the last change known to this controller.
    pub fn users(&self) -> Users {
        self.0.handles.users.borrow().clone()
    }

    pub fn membership(&self) -> &Membership {
        &self.0.member
    }

    /// Waits until this controller's state includes all entries that were committed before the call. Keeps waiting
    /// while there is no leader.
    pub async fn readable(&self) -> Result<(), Stopping> {
        self.0.handles.core.request(CoreMessage::AwaitReadable).await
    }

    /// Adds a controller to the cluster, and returns the bundle with which it joins. The bundle's secret key is not
    /// stored. If the bundle is lost, another call with the same `key` creates a new one.
    pub async fn invite(
        &self,
        key: Option<RequestKey>,
        requester: Option<Requester>,
        voter: bool,
        replaces: Option<ControllerId>,
    ) -> Result<JoinBundle, InviteError> {
        let command = ClientCommand::AddController { voter, replaces }.requested_by(requester);
        let added = self.execute_on_leader(key, command).await?;
        self.bundle_for(added).await
    }

    /// Adds a controller with a join token, and returns the bundle with which it joins.
    pub async fn join_controller(
        &self,
        key: RequestKey,
        token: ContentId,
    ) -> Result<JoinBundle, InviteError> {
        let added = self.execute_on_leader(Some(key), ClientCommand::JoinController { token }).await?;
        self.bundle_for(added).await
    }

    async fn bundle_for(&self, added: Outcome) -> Result<JoinBundle, InviteError> {
        let id = match added {
            Outcome::Controller { id } => id,
            Outcome::Submitted { .. }
            | Outcome::Touched { .. }
            | Outcome::Machine { .. }
            | Outcome::Asset { .. }
            | Outcome::Environment { .. }
            | Outcome::Done => {
                return Err(InviteError::Refused(Refusal::Unavailable(
                    "the new controller has got no number".to_owned(),
                )));
            }
        };
        let table = |core: &Core| -> Vec<(u64, String)> {
            let known = core.state().controllers();
            let known = known.filter(|(_, other)| !other.card.address.is_empty());
            known.map(|(id, other)| (id.0, other.card.address.clone())).collect()
        };
        let peers = self.read(table).await.map_err(InviteError::Stopping)?;
        Ok(JoinBundle::make(&self.authority(), id.0, self.0.member.founders.clone(), peers)?)
    }

    /// Transfers leadership to controller `to` or, if `to` is `None`, to the controller with the longest log. Returns
    /// `true` once this controller is no longer the leader, and `false` if it still is after the timeout.
    pub async fn transfer(&self, to: Option<ControllerId>) -> bool {
        self.0.handles.transfer(to).await
    }

    /// Returns the link to controller `to`, or `None` if that controller is not connected.
    pub(crate) fn peer_link(&self, to: ControllerId) -> Option<Link> {
        self.0.handles.peers.link(to.0)
    }

    /// Forwards a client's request that this controller cannot serve itself to controller `to`.
    pub async fn forward(
        &self,
        to: ControllerId,
        head: HttpRequest,
    ) -> Result<OutgoingRequest, ForwardError> {
        self.0.handles.forwarder.forward(to, head).await
    }

    /// Sets the handler for requests forwarded by other controllers. Later calls have no effect.
    pub fn on_forwarded(&self, handler: ForwardHandler) {
        self.0.handles.forwarder.set_handler(handler);
    }

    /// Executes a client's command if this controller is the leader; see [`Controller::execute_on_leader`]. When this
    /// returns `Ok`, the change is durable on a majority of the controllers. Repeating a command with the same `key`
    /// has no further effect.
    pub async fn execute(&self, key: Option<RequestKey>, command: ClientCommand) -> Result<Outcome, Refusal> {
        let reply = self.0.handles.core.request(|reply| CoreMessage::Command { key, command, reply }).await;
        reply.unwrap_or_else(|stopping| Err(Refusal::Unavailable(stopping.to_string())))
    }

    /// Runs `read` on the core's thread, and returns its result. `read` must be quick, because it blocks the core.
    pub async fn read<T, F>(&self, read: F) -> Result<T, Stopping>
    where
        T: Send + 'static,
        F: FnOnce(&Core) -> T + Send + 'static,
    {
        self.0.handles.core.read(read).await
    }

    /// Returns the longest time that the core's thread has spent on one input since the previous call.
    pub async fn longest_step(&self) -> Result<Duration, Stopping> {
        self.0.handles.core.request(CoreMessage::LongestStep).await
    }

    /// Waits until run history includes all changes that were acknowledged before the call. Returns `false` if that is
    /// currently impossible, because the disk is full or earlier history is still being copied.
    pub async fn settle_history(&self) -> Result<bool, Stopping> {
        self.0.handles.history_writer.send(SettleHistory).await.map_err(|_| Stopping)
    }

    /// Waits until run history contains every change that the core has announced, and returns the history.
    pub async fn complete_history(&self) -> Result<RunHistory, IncompleteHistory> {
        self.check_history()?;
        // A single controller returns the history that it has, because no other controller could know more.
        if !self.settle_history().await? && !self.read(|core| core.members().is_alone(core.id().0)).await? {
            return Err(IncompleteHistory::Unwritable);
        }
        // Check again, because a snapshot from another controller may have replaced the state meanwhile, which leaves a
        // gap in history.
        self.check_history()?;
        Ok(self.history().clone())
    }

    /// Returns an error if run history has gaps.
    pub fn check_history(&self) -> Result<(), IncompleteHistory> {
        if self.history().is_behind() { Err(IncompleteHistory::Copying) } else { Ok(()) }
    }

    /// Returns the blob store that is replicated between the controllers.
    pub fn blobs(&self) -> &ReplicatedBlobs {
        &self.0.handles.blobs
    }

    /// Returns the run history. The latest events may be missing: see [`Controller::settle_history`].
    pub fn history(&self) -> &RunHistory {
        &self.0.handles.history
    }

    /// Returns the provider accounts defined in this controller's file.
    pub fn accounts(&self) -> &tidegate_cloud::CloudAccounts {
        &self.0.clouds.accounts
    }

    /// Validates a pool's provider settings, and returns them with all defaults filled in. If `given` is empty, returns
    /// the defaults.
    pub fn provider_settings(&self, given: &[u8]) -> Result<Vec<u8>, InvalidSettings> {
        LocalSettings::parse(given).map(|settings| settings.to_json())
    }

    pub fn folder(&self) -> &Path {
        &self.0.folder
    }

    /// Returns the list of what confined runs on this machine must not see.
    pub fn private_paths(&self) -> &PrivatePaths {
        &self.0.private_paths
    }

    /// Subscribes to all future events. Events arrive in order, once they are durable. A subscriber that lags too far
    /// behind misses events, and receives an error.
    pub fn watch_events(&self) -> broadcast::Receiver<Arc<Event>> {
        self.0.handles.events.subscribe()
    }

    /// Returns a receiver that is notified whenever a node reports the progress of a run. On a follower, this works
    /// only while [`Controller::follow_phases`] is running.
    pub fn watch_phases(&self) -> watch::Receiver<u64> {
        self.0.handles.progress.subscribe()
    }

    /// Reads the log of an attempt from its node.
    pub async fn read_log(
        &self,
        node: NodeId,
        fence: Fence,
        stream: LogStream,
        offset: u64,
        follow: bool,
    ) -> Result<LiveLog, LogUnavailable> {
        let link = self.0.handles.node_links.link(node).ok_or(LogUnavailable::NotConnected(node))?;
        LiveLog::open(&link, fence, stream, offset, follow).await
    }

    /// Stops starting runs, and waits until all nodes are released. If `force` is set, running attempts are stopped
    /// first.
    pub async fn drain(&self, force: bool) {
        // A core that has stopped has no nodes left to drain.
        let _stopped = self.0.handles.core.request(|drained| CoreMessage::Drain { force, drained }).await;
    }

    /// Marks the server as exiting when the drain completes. From then on, no client can cancel a drain.
    pub fn end_with_drain(&self) {
        self.0.handles.process.is_ending.store(true, Ordering::Relaxed);
    }

    /// Stops the controller: transfers leadership if another controller can lead, detaches the nodes, closes the links
    /// and makes history durable.
    pub(crate) async fn stop(&self) {
        let alone = |core: &Core| core.members().is_alone(core.id().0);
        if let Ok(false) = self.read(alone).await
            && !self.transfer(None).await
        {
            tracing::warn!(
                "no other controller has taken over leadership; the others elect a leader once this one has stopped"
            );
        }
        let _stopped = self.0.handles.core.request(CoreMessage::DetachNodes).await;
        self.0.handles.peers.close();
        let closed = self.0.endpoint.close("the controller is stopping");
        let _in_time = tokio::time::timeout(CLOSE_TIMEOUT, closed).await;
        match self.0.handles.history_writer.send(FlushHistory(None)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, "run history could not be synced; the next start completes it from the log")
            }
            Err(error) => tracing::warn!(%error, "the writer of run history has stopped early"),
        }
        tracing::debug!(folder = %self.0.lock.path().display(), "the data directory is released");
    }
}

/// Returns how long a new node of `pool` typically takes to become ready, according to its provider, or `None` if the
/// pool does not have local nodes.
pub fn typical_boot_time(pool: &PoolSettings) -> Option<Millis> {
    // Empty provider settings usually mean local nodes, but serverless pools of rented VMs have empty settings too.
    let is_rented =
        pool.provider.is_empty() && pool.name.starts_with(&format!("{SERVERLESS}{}-", pool.region));
    let settings = LocalSettings::parse(&pool.provider).ok().filter(|_| !is_rented)?;
    Some(Millis(u64::try_from(settings.typical_boot_time().as_millis()).unwrap_or(u64::MAX)))
}
