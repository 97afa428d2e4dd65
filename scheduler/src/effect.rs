//! Everything that the core asks a driver to do. A driver matches all effects without a wildcard,
//! and decides nothing.

pub use crate::command::Outcome;
use crate::consensus::{PeerMessage, Persist, SnapshotPoint};
use crate::event::Event;
use crate::ids::{ClientToken, NodeId};
use crate::message::ToWorker;
use crate::refusal::Refusal;
use crate::state::State;
use crate::version::Unsupported;
use serde::Serialize;

/// One thing that the driver must do.
#[derive(Debug, Serialize)]
pub enum Effect {
    /// Write to the durable log, sync, then answer `Input::Persisted`. The core holds back what depends
    /// on this write.
    Persist(Persist),
    /// Send to another controller if it is connected. Lost messages are sent again.
    SendPeer { to: u64, message: Box<PeerMessage> },
    /// Send the saved snapshot that `message` names, together with the message. Then answer `Input::SnapshotSent`.
    SendSnapshot { to: u64, message: Box<PeerMessage> },
    /// This controller has become the leader: start driving the providers of all pools.
    Lead { term: u64 },
    /// This controller no longer leads: let go of all providers, but do not delete any node.
    Follow,
    /// The table of controllers, the members of the group or the cluster's CA may have changed.
    Members,
    /// A snapshot from another controller replaced the state: fetch history up to this index.
    Installed { index: u64 },
    /// This controller was removed from the group. It can do nothing more and should stop.
    Removed,
    /// The cluster needs a later release than this one. Stop and say why.
    Unsupported(Unsupported),
    /// The log has an entry that this controller cannot read. Stop and say why.
    Unreadable { index: u64, reason: String },
    /// A linearizable read may use the state now.
    Readable { token: ClientToken },
    /// Send to a node's agent if it is connected. Otherwise drop the message: it is derived again when
    /// the agent attaches.
    SendWorker { node: NodeId, message: ToWorker },
    /// Create this node unless the provider has it already, and keep it.
    Provision {
        /// The state has its pool and VM size.
        node: NodeId,
    },
    /// Delete this node, then answer `ProviderEvent::Gone`, also if it never existed.
    Release { node: NodeId },
    /// Answer a client: its command is durable, or was refused.
    Reply { token: ClientToken, result: Result<Outcome, Refusal> },
    /// Write an event to history.
    Record(Box<Event>),
    /// Save this snapshot on another thread than the core's, then answer `Input::SnapshotSaved`.
    Snapshot {
        point: SnapshotPoint,
        /// A fork: later changes do not reach it.
        #[serde(serialize_with = "as_hash")]
        state: Box<State>,
    },
    /// Entries of the durable log up to and including this index are no longer needed.
    Compact { index: u64 },
}

/// Effects are serialized only to be compared, so a hash is enough.
fn as_hash<S: serde::Serializer>(state: &State, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(state.hash())
}
