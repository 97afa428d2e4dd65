//! The messages that the controller's actors send to each other.

use crate::transfer_error::TransferError;
use actix::{Message, Recipient};
use std::sync::Arc;
use std::time::Duration;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::consensus::Persist;
use tidegate_scheduler::event::Event;
use tidegate_scheduler::ids::{ControllerId, NodeId, RequestKey};
use tidegate_scheduler::leader_view::LeaderView;
use tidegate_scheduler::message::ToWorker;
use tidegate_scheduler::{Core, Input, Outcome, Refusal};
use tidegate_transport::link::Link;
use tidegate_wire::node::MachineHello;
use tidegate_wire::usage::NodeSample;
use tokio::sync::oneshot;

/// The reply to a client's command.
pub(crate) type ClientReply = Result<Outcome, Refusal>;

/// Messages to the core's actor. Most senders use the methods of [`CoreHandle`](crate::core_handle::CoreHandle).
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) enum CoreMessage {
    /// An input for the core.
    Input(Input),
    /// A client's command. Sending a command again with the same `key` has no further effect.
    Command { key: Option<RequestKey>, command: ClientCommand, reply: oneshot::Sender<ClientReply> },
    /// A function that reads the core on the core's thread.
    Read(Box<dyn FnOnce(&Core) + Send>),
    /// Requests a reply once the state includes all entries that were committed before this message.
    AwaitReadable(oneshot::Sender<()>),
    /// Delivers the information that only the leader has. Requests a reply on `readable` once this controller's state
    /// has caught up with the leader's state at the time of `view`.
    LeaderReported { view: Box<LeaderView>, readable: oneshot::Sender<()> },
    /// Requests the duration of the core's longest step since the previous `LongestStep` message.
    LongestStep(oneshot::Sender<Duration>),
    /// A node has connected. The new link replaces any earlier one.
    NodeConnected {
        node: NodeId,
        link: NodeLink,
        /// Signals the link's actor to start reading from the link. If the value is `true`, the actor also serves
        /// requests for blobs and secrets.
        admit: oneshot::Sender<bool>,
    },
    /// Another controller has dialled this one.
    ControllerConnected { id: ControllerId, link: Link },
    /// Drains all nodes, and replies when none is left.
    Drain { force: bool, drained: oneshot::Sender<()> },
    /// Stops driving the providers without ending their nodes, and replies when that is done.
    DetachNodes(oneshot::Sender<()>),
}

/// A connected node's link, and the actor that owns it.
#[derive(Clone)]
pub(crate) struct NodeLink {
    /// A serial number that increases with each link that this process accepts.
    pub(crate) number: u64,
    pub(crate) link: Link,
    pub(crate) actor: Recipient<SendToNode>,
    /// The handshake of the node's machine, or `None` unless the machine joined with a token.
    pub(crate) machine: Option<MachineHello>,
    /// The latest usage sample that the node has sent on this link.
    pub(crate) sample: Option<Arc<NodeSample>>,
}

/// A message to a node link's actor: sends a message from the core to the node.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SendToNode(pub(crate) ToWorker);

/// A message to the disk's actor: writes to the durable log.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct WriteLog(pub(crate) Persist);

/// A message to the disk's actor: drops log entries up to this index, as far as the oldest snapshot on disk allows.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct CompactLog(pub(crate) u64);

/// A message to the history's actor: records one event.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct RecordEvent(pub(crate) Arc<Event>);

/// A message to the history's actor: writes all previously recorded events. The reply is `false` if that is currently
/// impossible.
#[derive(Message)]
#[rtype(result = "bool")]
pub(crate) struct SettleHistory;

/// A message to the history's actor: events up to this log index were skipped by a snapshot, and must be copied from
/// another controller.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct CopyHistory(pub(crate) u64);

/// A message to the history's actor: older releases can no longer open the data folder, so checksums may be added to
/// the pages of the history database.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct AddChecksums;

/// A message to the history's actor: makes all previously recorded events durable. By passing an index, the sender
/// asserts that these are all events up to that log entry.
#[derive(Message)]
#[rtype(result = "Result<(), TransferError>")]
pub(crate) struct FlushHistory(pub(crate) Option<u64>);

/// A message to the history's actor: replies with the history pinned as of the events that were sent before this
/// message.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct PinHistory(
    pub(crate) oneshot::Sender<Result<tidegate_history::PinnedHistory, crate::NoBackup>>,
);
