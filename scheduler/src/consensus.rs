//! Wraps the Raft library: its types, `RawNode` included, are used only in this folder.

mod delays;
mod durable;
mod election_timeouts;
mod membership;
mod memory_log;
mod peer_message;
mod pending_writes;
mod raft_entries;
mod raft_node;
mod ready;
mod slow_disk;

pub use durable::{EntryKind, HardState, LogEntry, Members, Persist, SnapshotPoint};
pub use election_timeouts::{ElectionBounds, SHORTEST_TIMEOUT};
pub use membership::{MembershipChange, Role};
pub use peer_message::{FIRST_GROUP, PeerMessage, PeerMessageKind};
pub use raft_node::{Consensus, ConsensusError, Progress, Restored};
pub use ready::ConsensusOutput;
