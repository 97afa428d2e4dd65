//! The Raft data that a driver must write to durable storage, as plain values that use no types of the Raft library.

use serde::{Deserialize, Serialize};

/// The Raft term, vote and commit index, which must survive a restart. A controller that lost them could vote twice in
/// one term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardState {
    pub term: u64,
    /// The id of the controller that received this controller's vote in `term`, or 0 if no vote was cast.
    pub vote: u64,
    /// The highest index known to be committed.
    pub commit: u64,
}

/// The kind of a log entry, which determines how its data is decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryKind {
    /// A batch of commands; empty in a new leader's first entry.
    Commands,
    Membership,
}

/// One entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEntry {
    /// The entry's position in the log. Indexes are consecutive and start at 1.
    pub index: u64,
    pub term: u64,
    pub kind: EntryKind,
    #[serde(with = "serde_bytes")]
    pub data: Vec<u8>,
}

/// A snapshot's position in the log, and the members of the group at that position.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotPoint {
    /// The index of the last entry that the snapshot contains.
    pub index: u64,
    pub term: u64,
    pub members: Members,
}

/// The members of the Raft group at a position in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
    /// The previous voters during joint consensus; otherwise empty.
    pub outgoing: Vec<u64>,
    /// Voters that become learners when joint consensus ends.
    pub learners_next: Vec<u64>,
}

impl Members {
    /// Creates a group that consists of `voters` and has no learners.
    pub fn of(voters: &[u64]) -> Members {
        Members { voters: voters.to_vec(), ..Members::default() }
    }

    /// Returns `true` if `id` is a member in any role.
    pub fn contains(&self, id: u64) -> bool {
        [&self.voters, &self.learners, &self.outgoing, &self.learners_next]
            .into_iter()
            .any(|part| part.contains(&id))
    }

    /// Returns `true` if `id` is a voter, including an outgoing voter during joint consensus.
    pub fn votes(&self, id: u64) -> bool {
        self.voters.contains(&id) || self.outgoing.contains(&id)
    }

    /// Returns `true` if the group is in joint consensus, in which decisions need a majority of both the old and the
    /// new voters.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns `true` if `id` is the only voter.
    pub fn is_alone(&self, id: u64) -> bool {
        self.voters == [id] && self.outgoing.is_empty()
    }

    /// Returns the ids of all members in any role, sorted and without duplicates.
    pub fn all(&self) -> std::collections::BTreeSet<u64> {
        let parts = [&self.voters, &self.learners, &self.outgoing, &self.learners_next];
        parts.into_iter().flatten().copied().collect()
    }
}

/// One write to the durable log. The driver must carry out writes in order, and pass `number` back in
/// `Input::Persisted` once the write is durable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Persist {
    /// The sequence number of the write, which starts at 1 in each process.
    pub number: u64,
    /// The new hard state, if it changed.
    pub hard_state: Option<HardState>,
    /// If set, the log restarts after this snapshot, and the driver must drop all existing entries. The snapshot itself
    /// is already durable.
    pub snapshot: Option<SnapshotPoint>,
    /// The entries to append. They replace any existing entries at and after the index of the first one.
    pub entries: Vec<LogEntry>,
    /// Whether the write must be synced to disk. It is `false` when only `commit` has changed.
    pub must_sync: bool,
}
