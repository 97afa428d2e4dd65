//! Raft output that is held back until a disk write is confirmed.

use super::durable::{LogEntry, SnapshotPoint};
use super::peer_message::PeerMessage;

/// One batch of Raft output that the disk has not confirmed.
pub(super) struct PendingBatch {
    pub(super) number: u64,
    /// Whether the batch must wait for a disk write. Otherwise it is released together with the preceding batch.
    pub(super) waits_for_disk: bool,
    pub(super) messages: Vec<PeerMessage>,
    /// Committed entries that are held back because they include a membership change. The change takes effect only once
    /// its commit is durable. Otherwise this controller could restart with outdated voters.
    pub(super) committed: Vec<LogEntry>,
    pub(super) snapshot: Option<SnapshotPoint>,
}

impl PendingBatch {
    pub(super) fn installs(&self) -> bool {
        self.snapshot.is_some()
    }
}
