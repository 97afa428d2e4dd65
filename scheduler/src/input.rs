//! Everything that a driver can tell the core.

use crate::command::ClientCommand;
use crate::consensus::{PeerMessage, SnapshotPoint};
use crate::controllers::{ControllerCard, FileSurvey};
use crate::ids::{ClientToken, ContentId, ControllerId, NodeId, RequestKey};
use crate::leader_view::LeaderView;
use crate::loaded::Loaded;
use crate::message::{FromWorker, Report};
use crate::policy::Scarcity;
use crate::time::Millis;
use serde::{Deserialize, Serialize};

/// One thing that happened outside the core.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Input {
    /// Time has passed. Send it at `next_wakeup`; it may come at any time.
    Wake,
    /// The write with this number and all earlier ones are durable.
    Persisted {
        /// The value of `Persist::number`.
        number: u64,
    },
    /// A snapshot and the history up to its index are durable. The log before it may be dropped.
    SnapshotSaved {
        point: SnapshotPoint,
    },
    SnapshotFailed,
    /// The disk under the log has no space for new runs, or has space again.
    Storage {
        /// Why clients cannot submit runs; `None` if there is space.
        pressure: Option<String>,
    },
    /// Start no more runs, and release each node when it is idle.
    Drain {
        /// Release nodes at once. Their runs are queued again.
        force: bool,
    },
    /// End a drain: runs start again. Nodes that were released are requested when runs need them.
    Resume,
    Client {
        /// Returned in `Effect::Reply`.
        token: ClientToken,
        /// Idempotency key. Submissions need none, because the run's name serves as one.
        key: Option<RequestKey>,
        command: ClientCommand,
    },
    /// A client wants to read everything that is committed now.
    Read {
        /// Returned in `Effect::Readable`.
        token: ClientToken,
    },
    /// The leader has told this follower what only it knows.
    LeaderSaid {
        /// Returned in `Effect::Readable`, once the leader's entries are applied here.
        token: ClientToken,
        view: Box<LeaderView>,
    },
    /// A Raft message from another controller.
    Peer {
        /// Its sender must be the one that the connection's certificate names.
        message: Box<PeerMessage>,
    },
    /// Another controller cannot be reached now.
    PeerUnreachable {
        peer: u64,
    },
    /// A controller reports its member info. Also sent once for this controller itself.
    PeerSaid {
        peer: ControllerId,
        card: ControllerCard,
    },
    /// A snapshot from another controller is durable on this disk.
    SnapshotArrived {
        /// The Raft message that came with the snapshot.
        message: Box<PeerMessage>,
        /// The content of the snapshot.
        loaded: Box<Loaded>,
    },
    /// A snapshot was sent to another controller.
    SnapshotSent {
        to: u64,
        /// False if the transfer failed.
        delivered: bool,
    },
    /// Transfer leadership to another voter.
    Transfer {
        /// The most advanced voter when absent.
        to: Option<ControllerId>,
    },
    /// A connection to an agent is open.
    WorkerConnected {
        /// As the agent's certificate names it.
        node: NodeId,
    },
    /// A message from an agent.
    Worker {
        /// As the agent's certificate names it.
        node: NodeId,
        message: FromWorker,
    },
    /// The certificate that an agent shows. Needed while the cluster's CA is renewed.
    WorkerCertified {
        node: NodeId,
        /// The CA that has issued it.
        authority: ContentId,
    },
    /// A connection to an agent ended. This alone has no effect: the node's lease decides.
    WorkerDisconnected {
        node: NodeId,
    },
    /// A report from a provider.
    Provider {
        node: NodeId,
        event: ProviderEvent,
    },
    /// This controller has stored its copy of the logs of an attempt that has ended. Only a leader acts on it.
    LogsSalvaged {
        node: NodeId,
        /// It names the logs and the start time.
        report: Box<Report>,
    },
    /// What the controllers lack of files and history. It replaces the last survey, and counts while its roster is
    /// `Core::roster`.
    Surveyed {
        survey: Box<FileSurvey>,
    },
    /// The disk seems to hang. An idle leader then proposes an empty entry, and steps down if only others can write it.
    ProbeDisk,
}

/// What a provider reports about a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProviderEvent {
    /// The VM is being created.
    Booting,
    /// The VM is in this domain, for example a rack.
    Placed { domain: String },
    /// The provider refused to create the VM because of a shortage.
    Refused {
        /// What the provider lacks.
        scarce: Scarcity,
        reason: String,
    },
    /// The provider takes the VM away. `Gone` follows.
    Evicted {
        /// The time until the node is gone; 0 if it is gone already.
        notice: Millis,
    },
    /// The VM could not be created, or broke.
    Failed { reason: String },
    /// The VM no longer exists.
    Gone,
    /// The cloud has made the VM.
    Created {
        /// The cloud's id of the VM.
        vm: String,
        /// For how long it has been billed; [`Millis::NEVER`] if since the node was requested.
        ago: Millis,
    },
    /// The provider has ended the VM because its runs exceeded a limit. They would do the same elsewhere, so they fail.
    Overused { reason: String },
}
