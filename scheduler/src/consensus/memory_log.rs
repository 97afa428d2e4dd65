//! The in-memory part of the Raft log: the entries that are not applied yet, and the most recently applied ones.

use super::durable::{HardState, LogEntry, Members, SnapshotPoint};
use super::peer_message;
use super::raft_entries::to_raft;
use raft::eraftpb::{Entry, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use std::cell::Cell;
use std::collections::VecDeque;

/// The number of bytes that an entry takes in memory in addition to its data.
const OVERHEAD: u64 = 64;

pub(super) struct MemoryLog {
    hard_state: HardState,
    members: Members,
    /// The newest durable snapshot.
    saved: Option<SnapshotPoint>,
    /// The index of the last snapshot for which saving has started.
    saving: u64,
    /// Whether a follower needs a snapshot that does not exist yet: a newer one, or one that lists the follower as a
    /// member.
    wanted: Cell<bool>,
    /// Index and term of the last entry that was dropped from memory.
    dropped: DroppedEntry,
    entries: VecDeque<LogEntry>,
    bytes: u64,
}

struct DroppedEntry {
    index: u64,
    term: u64,
}

impl MemoryLog {
    pub(super) fn new(hard_state: HardState, point: SnapshotPoint, entries: Vec<LogEntry>) -> MemoryLog {
        let bytes = entries.iter().map(cost).sum();
        MemoryLog {
            hard_state,
            members: point.members.clone(),
            dropped: DroppedEntry { index: point.index, term: point.term },
            saved: (point.index > 0).then_some(point),
            saving: 0,
            wanted: Cell::new(false),
            entries: entries.into(),
            bytes,
        }
    }

    pub(super) fn set_hard_state(&mut self, hard_state: HardState) {
        assert!(hard_state.term >= self.hard_state.term, "the Raft term must never decrease");
        self.hard_state = hard_state;
    }

    pub(super) fn hard_state(&self) -> HardState {
        self.hard_state
    }

    pub(super) fn raise_commit(&mut self, commit: u64) {
        self.hard_state.commit = self.hard_state.commit.max(commit);
    }

    /// Appends `entries`, replacing any existing entries at and after the index of the first one.
    pub(super) fn append(&mut self, entries: &[LogEntry]) {
        let Some(first) = entries.first() else { return };
        while self.entries.back().is_some_and(|last| last.index >= first.index) {
            self.bytes -= self.entries.pop_back().as_ref().map_or(0, cost);
        }
        self.bytes += entries.iter().map(cost).sum::<u64>();
        self.entries.extend(entries.iter().cloned());
    }

    /// Drops applied entries from the front while the log holds more than `keep` bytes.
    pub(super) fn trim(&mut self, applied: u64, keep: u64) {
        while self.bytes > keep && self.entries.front().is_some_and(|first| first.index <= applied) {
            if let Some(entry) = self.entries.pop_front() {
                self.bytes -= cost(&entry);
                self.dropped = DroppedEntry { index: entry.index, term: entry.term };
            }
        }
    }

    pub(super) fn point(&self, index: u64) -> Option<SnapshotPoint> {
        let term = self.term(index).ok()?;
        Some(SnapshotPoint { index, term, members: self.members.clone() })
    }

    pub(super) fn members(&self) -> &Members {
        &self.members
    }

    pub(super) fn set_members(&mut self, members: Members) {
        self.members = members;
    }

    /// Restarts the log after a snapshot from another controller.
    pub(super) fn restart(&mut self, point: SnapshotPoint) {
        self.entries.clear();
        self.bytes = 0;
        self.dropped = DroppedEntry { index: point.index, term: point.term };
        self.members = point.members.clone();
        self.saved = Some(point);
    }

    pub(super) fn set_saved(&mut self, point: SnapshotPoint) {
        if self.saved.as_ref().is_none_or(|known| known.index < point.index) {
            self.saved = Some(point);
        }
        self.wanted.set(false);
    }

    pub(super) fn set_saving(&mut self, index: u64) {
        self.saving = index;
    }

    /// Returns the index of the last entry that was dropped from memory.
    pub(super) fn dropped(&self) -> u64 {
        self.dropped.index
    }

    /// Returns the index from which a follower that needs a snapshot will continue. Later entries must stay in memory
    /// until the follower has the snapshot.
    pub(super) fn snapshot_reaches(&self) -> u64 {
        let saved = self.saved.as_ref().map_or(0, |point| point.index);
        if saved >= self.dropped.index { saved } else { self.saving }
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.wanted.get()
    }

    fn last(&self) -> u64 {
        self.entries.back().map_or(self.dropped.index, |last| last.index)
    }
}

fn cost(entry: &LogEntry) -> u64 {
    entry.data.len() as u64 + OVERHEAD
}

impl Storage for MemoryLog {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let mut hard_state = raft::eraftpb::HardState::default();
        hard_state.term = self.hard_state.term;
        hard_state.vote = self.hard_state.vote;
        hard_state.commit = self.hard_state.commit.max(self.dropped.index);
        Ok(RaftState::new(hard_state, peer_message::to_conf_state(&self.members)))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.dropped.index {
            return Err(StorageError::Compacted.into());
        }
        debug_assert!(high <= self.last() + 1, "Raft asks for entries beyond the end of the log");
        let from = (low - self.dropped.index - 1) as usize;
        let count = (high - low) as usize;
        let limit = max_size.into().unwrap_or(u64::MAX);
        let mut size = 0;
        let fits = |entry: &&LogEntry| {
            size += cost(entry);
            size <= limit || size == cost(entry)
        };
        Ok(self.entries.iter().skip(from).take(count).take_while(fits).map(to_raft).collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match index.checked_sub(self.dropped.index) {
            Some(0) => Ok(self.dropped.term),
            Some(after) => match self.entries.get(after as usize - 1) {
                Some(entry) => Ok(entry.term),
                None => Err(StorageError::Unavailable.into()),
            },
            None => Err(StorageError::Compacted.into()),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.dropped.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        // A follower rejects a snapshot that does not list it as a member. A snapshot older than the entries in memory
        // would leave a gap in its log.
        let fits = |point: &&SnapshotPoint| {
            point.index >= request_index.max(self.dropped.index) && point.members.contains(to)
        };
        match self.saved.as_ref().filter(fits) {
            Some(point) => Ok(peer_message::to_snapshot(point)),
            None => {
                self.wanted.set(true);
                Err(StorageError::SnapshotTemporarilyUnavailable.into())
            }
        }
    }
}
