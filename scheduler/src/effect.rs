//! Effects: the actions that the core requests from a driver.
//!
//! A driver matches all effects without a wildcard, and makes no decisions of its own.

pub use crate::command::Outcome;
use crate::consensus::{PeerMessage, Persist, SnapshotPoint};
use crate::event::Event;
use crate::ids::{ClientToken, NodeId};
use crate::message::ToWorker;
use crate::refusal::Refusal;
use crate::state::State;
use crate::version::Unsupported;
use serde::Serialize;

/// One action that the driver must carry out for the core.
#[derive(Debug, Serialize)]
pub enum Effect {
    /// Write to the durable log, sync, then respond with `Input::Persisted`. The core holds back all output that
    /// depends on this write.
    Persist(Persist),
    /// Send `message` to the controller `to` if it is connected. The core resends lost messages.
    SendPeer { to: u64, message: Box<PeerMessage> },
    /// Send the saved snapshot that `message` refers to, together with the message. Then respond with
    /// `Input::SnapshotSent`.
    SendSnapshot { to: u64, message: Box<PeerMessage> },
    /// This controller has become the leader: start driving the providers of all pools.
    Lead { term: u64 },
    /// This controller is no longer the leader: stop driving all providers, but do not delete any node.
    Follow,
    /// The table of controllers, the members of the group or the cluster's CA may have changed.
    Members,
    /// A snapshot from another controller replaced the state: fetch history up to `index`.
    Installed { index: u64 },
    /// This controller was removed from the group. It can do nothing more and should stop.
    Removed,
    /// The cluster needs a later release than this controller's. Stop and report the reason.
    Unsupported(Unsupported),
    /// The log has an entry that this controller cannot read. Stop and report the reason.
    Unreadable { index: u64, reason: String },
    /// The linearizable read identified by `token` may now use the state.
    Readable { token: ClientToken },
    /// Send `message` to a node's agent if it is connected. Otherwise drop the message: the core derives it again when
    /// the agent attaches.
    SendWorker { node: NodeId, message: ToWorker },
    /// Create the node unless the provider already has it, and keep it.
    Provision {
        /// The node to create. Its pool and VM size are in the state.
        node: NodeId,
    },
    /// Delete the node, then respond with `ProviderEvent::Gone`, even if the node never existed.
    Release { node: NodeId },
    /// Reply to a client, whose command is now durable or was refused.
    Reply { token: ClientToken, result: Result<Outcome, Refusal> },
    /// Write an event to history.
    Record(Box<Event>),
    /// Save a snapshot on a thread other than the core's, then respond with `Input::SnapshotSaved`.
    Snapshot {
        point: SnapshotPoint,
        /// A fork of the state, which later changes do not affect.
        #[serde(serialize_with = "as_hash")]
        state: Box<State>,
    },
    /// Entries of the durable log up to and including `index` are no longer needed.
    Compact { index: u64 },
}

/// Serializes `state` as its hash. That is enough because effects are serialized only to be compared.
fn as_hash<S: serde::Serializer>(state: &State, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(state.hash())
}
