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
    /// A client's command. A command that is sent again with the same key changes nothing a second time.
    Command { key: Option<RequestKey>, command: ClientCommand, reply: oneshot::Sender<ClientReply> },
    /// A function that reads the core on the core's thread.
    Read(Box<dyn FnOnce(&Core) + Send>),
    /// Asks for a reply once the state holds all that was committed before this message.
    AwaitReadable(oneshot::Sender<()>),
    /// The leader has told what only it knows. Asks for a reply once the state holds what the leader's state held.
    LeaderReported { view: Box<LeaderView>, readable: oneshot::Sender<()> },
    /// Asks for the duration of the longest step since the last such message.
    LongestStep(oneshot::Sender<Duration>),
    /// A node has connected. Its new link replaces an earlier one.
    NodeConnected {
        node: NodeId,
        link: NodeLink,
        /// Lets the link's actor read from the link; with `true` it also answers requests for blobs and secrets.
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
    /// Increases with each link that this process accepts.
    pub(crate) number: u64,
    pub(crate) link: Link,
    pub(crate) actor: Recipient<SendToNode>,
    /// Only for a machine that joined.
    pub(crate) machine: Option<MachineHello>,
    /// What the node has sent last on this link.
    pub(crate) sample: Option<Arc<NodeSample>>,
}

/// To a node link's actor: sends a message of the core to the node.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SendToNode(pub(crate) ToWorker);

/// To the disk's actor: writes to the durable log.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct WriteLog(pub(crate) Persist);

/// To the disk's actor: drops log entries up to this index, as far as the oldest snapshot on disk allows.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct CompactLog(pub(crate) u64);

/// To the history's actor: records one event.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct RecordEvent(pub(crate) Arc<Event>);

/// To the history's actor: writes all events that were recorded before. The reply is `false` if that is not possible now.
#[derive(Message)]
#[rtype(result = "bool")]
pub(crate) struct SettleHistory;

/// To the history's actor: events up to this log index were skipped by a snapshot, and must be copied
/// from another controller.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct CopyHistory(pub(crate) u64);

/// To the history's actor: no older release can open the data folder any more, so the pages of history may get checksums.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct AddChecksums;

/// To the history's actor: makes all events that were recorded before durable. With an index, the sender states that these
/// are all events up to that log entry.
#[derive(Message)]
#[rtype(result = "Result<(), TransferError>")]
pub(crate) struct FlushHistory(pub(crate) Option<u64>);

/// Replies with history as of the events that were sent before this message.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct PinHistory(
    pub(crate) oneshot::Sender<Result<tidegate_store::PinnedHistory, crate::NoBackup>>,
);
