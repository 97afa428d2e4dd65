//! Converts log entries between the Raft library's types and plain values.

use super::durable::{EntryKind, LogEntry};
use raft::eraftpb::{Entry, EntryType};

pub(super) fn to_raft(entry: &LogEntry) -> Entry {
    let entry_type = match entry.kind {
        EntryKind::Commands => EntryType::EntryNormal,
        EntryKind::Membership => EntryType::EntryConfChangeV2,
    };
    let mut raft = Entry { index: entry.index, term: entry.term, entry_type, ..Entry::default() };
    // Our encoding of a membership change travels in `context`, so the library's encoding in `data` is never parsed.
    match entry.kind {
        EntryKind::Commands => raft.data = entry.data.clone().into(),
        EntryKind::Membership => raft.context = entry.data.clone().into(),
    }
    raft
}

pub(super) fn to_ours(mut entry: Entry) -> LogEntry {
    let kind = to_entry_kind(entry.get_entry_type());
    let data = match kind {
        EntryKind::Commands => entry.take_data().to_vec(),
        EntryKind::Membership => entry.take_context().to_vec(),
    };
    LogEntry { index: entry.index, term: entry.term, kind, data }
}

fn to_entry_kind(entry: EntryType) -> EntryKind {
    match entry {
        EntryType::EntryNormal => EntryKind::Commands,
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => EntryKind::Membership,
    }
}
