//! Raft output that waits for the disk.

use super::durable::{LogEntry, SnapshotPoint};
use super::peer_message::PeerMessage;

/// One batch of Raft output that the disk has not confirmed.
pub(super) struct PendingBatch {
    pub(super) number: u64,
    /// Whether the batch must wait for the disk. Otherwise it leaves together with the batch before it.
    pub(super) waits_for_disk: bool,
    pub(super) messages: Vec<PeerMessage>,
    /// Committed entries with a membership change among them. The change takes effect only once its commit is
    /// durable. Otherwise this controller could restart with outdated voters.
    pub(super) committed: Vec<LogEntry>,
    pub(super) snapshot: Option<SnapshotPoint>,
}

impl PendingBatch {
    pub(super) fn installs(&self) -> bool {
        self.snapshot.is_some()
    }
}
