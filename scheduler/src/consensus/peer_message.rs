//! Raft messages between controllers, as plain values. Bytes from a peer are decoded into these types first, so the
//! Raft library never parses them.

use super::durable::{LogEntry, Members, SnapshotPoint};
use super::raft_entries;
use raft::eraftpb::{ConfState, Message, MessageType, Snapshot};
use serde::{Deserialize, Serialize};

/// The Raft group of a cluster's first region. Each message carries a group number, so that several groups can share
/// processes and connections.
pub const FIRST_GROUP: u64 = 1;

/// A Raft message between controllers. The Raft paper (Ongaro, Ousterhout 2014) explains the fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerMessage {
    pub group: u64,
    pub kind: PeerMessageKind,
    pub to: u64,
    pub from: u64,
    /// The sender's term, or 0 in messages for which the term does not matter.
    pub term: u64,
    /// The term of the entry at `index`.
    pub log_term: u64,
    pub index: u64,
    /// Entries to append after `index`.
    pub entries: Vec<LogEntry>,
    /// The sender's commit index.
    pub commit: u64,
    /// The term of the entry at `commit`.
    pub commit_term: u64,
    /// The snapshot that is sent with this message.
    pub snapshot: Option<SnapshotPoint>,
    /// The minimum index of a snapshot that the sender requests, or 0 if it needs none.
    pub request_snapshot: u64,
    pub reject: bool,
    /// In a rejection, an index at which the two logs may match. In a response to a heartbeat, where Raft and earlier
    /// releases ignore the field, the sender's wall clock in microseconds. In a heartbeat or a request for a vote, the
    /// round trip that the sender has measured, in milliseconds.
    pub reject_hint: u64,
    /// Opaque bytes that are returned unchanged in the response.
    #[serde(with = "serde_bytes")]
    pub context: Vec<u8>,
    /// Whether the sender can store new runs and results. The flag is not passed to the Raft library, and elections
    /// ignore it.
    pub has_room: bool,
}

/// The kinds of Raft messages between controllers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerMessageKind {
    Propose,
    Append,
    AppendResponse,
    RequestVote,
    RequestVoteResponse,
    Snapshot,
    Heartbeat,
    HeartbeatResponse,
    TransferLeader,
    TimeoutNow,
    ReadIndex,
    ReadIndexResponse,
    RequestPreVote,
    RequestPreVoteResponse,
}

impl PeerMessageKind {
    fn to_raft(self) -> MessageType {
        match self {
            PeerMessageKind::Propose => MessageType::MsgPropose,
            PeerMessageKind::Append => MessageType::MsgAppend,
            PeerMessageKind::AppendResponse => MessageType::MsgAppendResponse,
            PeerMessageKind::RequestVote => MessageType::MsgRequestVote,
            PeerMessageKind::RequestVoteResponse => MessageType::MsgRequestVoteResponse,
            PeerMessageKind::Snapshot => MessageType::MsgSnapshot,
            PeerMessageKind::Heartbeat => MessageType::MsgHeartbeat,
            PeerMessageKind::HeartbeatResponse => MessageType::MsgHeartbeatResponse,
            PeerMessageKind::TransferLeader => MessageType::MsgTransferLeader,
            PeerMessageKind::TimeoutNow => MessageType::MsgTimeoutNow,
            PeerMessageKind::ReadIndex => MessageType::MsgReadIndex,
            PeerMessageKind::ReadIndexResponse => MessageType::MsgReadIndexResp,
            PeerMessageKind::RequestPreVote => MessageType::MsgRequestPreVote,
            PeerMessageKind::RequestPreVoteResponse => MessageType::MsgRequestPreVoteResponse,
        }
    }

    /// Converts a message type of the Raft library. Returns `None` for messages that a controller sends only to itself.
    fn of(raft: MessageType) -> Option<PeerMessageKind> {
        Some(match raft {
            MessageType::MsgPropose => PeerMessageKind::Propose,
            MessageType::MsgAppend => PeerMessageKind::Append,
            MessageType::MsgAppendResponse => PeerMessageKind::AppendResponse,
            MessageType::MsgRequestVote => PeerMessageKind::RequestVote,
            MessageType::MsgRequestVoteResponse => PeerMessageKind::RequestVoteResponse,
            MessageType::MsgSnapshot => PeerMessageKind::Snapshot,
            MessageType::MsgHeartbeat => PeerMessageKind::Heartbeat,
            MessageType::MsgHeartbeatResponse => PeerMessageKind::HeartbeatResponse,
            MessageType::MsgTransferLeader => PeerMessageKind::TransferLeader,
            MessageType::MsgTimeoutNow => PeerMessageKind::TimeoutNow,
            MessageType::MsgReadIndex => PeerMessageKind::ReadIndex,
            MessageType::MsgReadIndexResp => PeerMessageKind::ReadIndexResponse,
            MessageType::MsgRequestPreVote => PeerMessageKind::RequestPreVote,
            MessageType::MsgRequestPreVoteResponse => PeerMessageKind::RequestPreVoteResponse,
            MessageType::MsgHup
            | MessageType::MsgBeat
            | MessageType::MsgUnreachable
            | MessageType::MsgSnapStatus
            | MessageType::MsgCheckQuorum => return None,
        })
    }
}

/// Converts a message of the Raft library to a `PeerMessage`. Returns `None` for a message that never leaves a
/// controller.
pub(super) fn to_ours(mut raft: Message) -> Option<PeerMessage> {
    let kind = PeerMessageKind::of(raft.get_msg_type())?;
    let entries = raft.take_entries().into_iter();
    // The context of a read travels as the data of one entry that is not part of the log.
    let read = matches!(kind, PeerMessageKind::ReadIndex | PeerMessageKind::ReadIndexResponse);
    let (context, entries) = if read {
        (entries.map(|mut entry| entry.take_data().to_vec()).next().unwrap_or_default(), Vec::new())
    } else {
        (raft.get_context().to_vec(), entries.map(raft_entries::to_ours).collect())
    };
    let snapshot = raft.has_snapshot().then(|| to_point(raft.get_snapshot())).filter(|point| point.index > 0);
    Some(PeerMessage {
        group: FIRST_GROUP,
        kind,
        to: raft.to,
        from: raft.from,
        term: raft.term,
        log_term: raft.log_term,
        index: raft.index,
        entries,
        commit: raft.commit,
        commit_term: raft.commit_term,
        snapshot,
        request_snapshot: raft.request_snapshot,
        reject: raft.reject,
        reject_hint: raft.reject_hint,
        context,
        has_room: true,
    })
}

pub(super) fn to_raft(ours: PeerMessage) -> Message {
    let mut raft = Message::default();
    raft.set_msg_type(ours.kind.to_raft());
    raft.to = ours.to;
    raft.from = ours.from;
    raft.term = ours.term;
    raft.log_term = ours.log_term;
    raft.index = ours.index;
    raft.commit = ours.commit;
    raft.commit_term = ours.commit_term;
    raft.request_snapshot = ours.request_snapshot;
    raft.reject = ours.reject;
    raft.reject_hint = ours.reject_hint;
    match ours.kind {
        PeerMessageKind::ReadIndex | PeerMessageKind::ReadIndexResponse => {
            let entry = raft::eraftpb::Entry { data: ours.context.into(), ..Default::default() };
            raft.set_entries(vec![entry].into());
        }
        _ => {
            raft.set_entries(ours.entries.iter().map(raft_entries::to_raft).collect());
            raft.set_context(ours.context.into());
        }
    }
    if let Some(point) = &ours.snapshot {
        raft.set_snapshot(to_snapshot(point));
    }
    raft
}

/// Creates a Raft library `Snapshot` that contains only the metadata in `point`. The state is sent separately.
pub(super) fn to_snapshot(point: &SnapshotPoint) -> Snapshot {
    let mut snapshot = Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = point.index;
    metadata.term = point.term;
    metadata.set_conf_state(to_conf_state(&point.members));
    snapshot
}

pub(super) fn to_point(snapshot: &Snapshot) -> SnapshotPoint {
    let metadata = snapshot.get_metadata();
    SnapshotPoint {
        index: metadata.index,
        term: metadata.term,
        members: to_members(metadata.get_conf_state()),
    }
}

pub(super) fn to_conf_state(members: &Members) -> ConfState {
    ConfState {
        voters: members.voters.clone(),
        learners: members.learners.clone(),
        voters_outgoing: members.outgoing.clone(),
        learners_next: members.learners_next.clone(),
        ..ConfState::default()
    }
}

pub(super) fn to_members(state: &ConfState) -> Members {
    // The Raft library stores members in sets whose order differs between processes, so sort them.
    let sorted = |part: &[u64]| {
        let mut part = part.to_vec();
        part.sort_unstable();
        part
    };
    Members {
        voters: sorted(state.get_voters()),
        learners: sorted(state.get_learners()),
        outgoing: sorted(state.get_voters_outgoing()),
        learners_next: sorted(state.get_learners_next()),
    }
}
