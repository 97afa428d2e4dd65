//! Inputs: everything that a driver can pass to the core.

use crate::command::ClientCommand;
use crate::consensus::{PeerMessage, SnapshotPoint};
use crate::controllers::{ControllerCard, FileSurvey};
use crate::ids::{ClientToken, ContentId, ControllerId, Fence, NodeId, RequestKey};
use crate::leader_view::LeaderView;
use crate::loaded::Loaded;
use crate::message::{FromWorker, Report};
use crate::policy::Scarcity;
use crate::time::Millis;
use serde::{Deserialize, Serialize};

/// An event outside the core, which a driver passes to `Core::step`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Input {
    /// Time has passed. The driver must send this at `next_wakeup`, and may send it at any other time.
    Wake,
    /// The write `number` and all earlier writes are durable.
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
        /// The reason why clients cannot submit runs, or `None` if there is space.
        pressure: Option<String>,
    },
    /// Start no more runs, and release each node when it is idle.
    Drain {
        /// Whether to release nodes immediately. Their runs are queued again.
        force: bool,
    },
    /// End a drain: runs start again. Nodes that were released are requested when runs need them.
    Resume,
    Client {
        /// Identifies the client. It is returned in `Effect::Reply`.
        token: ClientToken,
        /// Idempotency key. Submissions need none, because the run's name serves as one.
        key: Option<RequestKey>,
        command: ClientCommand,
    },
    /// A client requests a linearizable read, which sees everything that is committed now.
    Read {
        /// Identifies the client. It is returned in `Effect::Readable`.
        token: ClientToken,
    },
    /// This follower has received the information that only the leader has.
    LeaderSaid {
        /// Identifies the client. It is returned in `Effect::Readable` once this controller has applied the leader's
        /// entries.
        token: ClientToken,
        view: Box<LeaderView>,
    },
    /// A Raft message from another controller.
    Peer {
        /// The message. Its sender must be the controller that the connection's certificate names.
        message: Box<PeerMessage>,
    },
    /// Another controller cannot be reached now.
    PeerUnreachable {
        peer: u64,
    },
    /// A controller has reported its addresses and version. The driver also sends this once for this controller itself.
    PeerSaid {
        peer: ControllerId,
        card: ControllerCard,
    },
    /// A snapshot from another controller is durable on this controller's disk.
    SnapshotArrived {
        /// The Raft message that came with the snapshot.
        message: Box<PeerMessage>,
        /// The content of the snapshot.
        loaded: Box<Loaded>,
    },
    /// A snapshot was sent to another controller.
    SnapshotSent {
        to: u64,
        /// Whether the transfer succeeded.
        delivered: bool,
    },
    /// Transfer leadership to another voter.
    Transfer {
        /// The new leader, or `None` for the most up-to-date voter.
        to: Option<ControllerId>,
    },
    /// A connection to an agent is open.
    WorkerConnected {
        /// The node that the agent's certificate names.
        node: NodeId,
    },
    /// A message from an agent.
    Worker {
        /// The node that the agent's certificate names.
        node: NodeId,
        message: FromWorker,
    },
    /// An agent has presented its certificate. The core needs this input while the cluster's CA is being renewed.
    WorkerCertified {
        node: NodeId,
        /// The id of the CA that issued the certificate.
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
    /// This controller has stored its copy of the logs of an attempt that has ended. Only a leader acts on this input.
    LogsSalvaged {
        node: NodeId,
        /// A report that refers to the stored logs and gives the attempt's start time.
        report: Box<Report>,
    },
    /// The result of a scan for files and history that the controllers are missing. It replaces the previous scan, and
    /// is valid while its roster equals `Core::roster`.
    Surveyed {
        survey: Box<FileSurvey>,
    },
    /// The disk seems to hang. An idle leader then proposes an empty entry, and steps down if only other controllers
    /// can write it.
    ProbeDisk,
    /// The driver cannot do a leader's work, such as storing results, or can do so again. Unlike `Storage`, this refuses
    /// no runs.
    Fitness {
        /// What is wrong, or `None` if nothing is.
        problem: Option<String>,
    },
    /// Tells which protocol version an agent speaks. A driver whose agents can be of earlier releases sends this before
    /// each [`FromWorker::Attach`].
    WorkerIdentified {
        node: NodeId,
        protocol: u32,
    },
    /// Tells how much space the driver has for files. A leader that has refused a file hands over to a voter that has
    /// the file or space for it, if there is one. This refuses no runs, and makes no controller unfit to lead.
    Space {
        /// The size of the largest file that fits, in bytes.
        free: u64,
        /// The size of a file that the driver has just refused because it is larger than that.
        refused: Option<u64>,
        /// A controller that has that file.
        holder: Option<ControllerId>,
    },
}

/// An event that a provider reports about a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProviderEvent {
    /// The VM is being created.
    Booting,
    /// The VM is in `domain`, for example a rack.
    Placed { domain: String },
    /// The provider refused to create the VM because of a shortage.
    Refused {
        /// The kind of shortage.
        scarce: Scarcity,
        reason: String,
    },
    /// The provider is evicting the VM. `Gone` follows.
    Evicted {
        /// The time until the node is gone; 0 if it is gone already.
        notice: Millis,
    },
    /// The VM could not be created, or broke.
    Failed { reason: String },
    /// The VM no longer exists.
    Gone,
    /// The cloud has created the VM.
    Created {
        /// The cloud's id of the VM.
        vm: String,
        /// The time for which the VM has been billed, or [`Millis::NEVER`] if it has been billed since the node was
        /// requested.
        ago: Millis,
    },
    /// The provider has terminated the VM because its runs exceeded a limit. The runs would do the same elsewhere, so
    /// they fail.
    Overused { reason: String },
    /// The VM has ended because its runs took all its memory. The `suspects` were above their requests, so they fail, and
    /// the other attempts are lost. An attempt that was alone on the VM always fails.
    OutOfMemory { reason: String, suspects: Vec<Fence> },
    /// The cloud has stopped billing the VM, this long `ago`. Report this before the end of the VM.
    BillingEnded { ago: Millis },
}
