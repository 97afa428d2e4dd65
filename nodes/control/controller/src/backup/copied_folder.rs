//! Detects that the only controller of a cluster starts from a copy of its data folder, and makes it continue with IDs
//! above all those of the original.
//!
//! Each start writes the file `started`, and records the change time of its inode. No program can give that time to a
//! copy.

use crate::clock;
use crate::disk::{DataFolder, DurableLog, SnapshotStore};
use crate::membership::Membership;
use crate::start::durable_state::DurableState;
use crate::start::error::StartError;
use std::os::unix::fs::MetadataExt;
use std::{fs, io};
use tidegate_history::RunHistory;
use tidegate_os::atomic_file::{self, Durability, PRIVATE};
use tidegate_scheduler::State;
use tidegate_scheduler::command::Entry;
use tidegate_scheduler::consensus::{
    ConsensusError, EntryKind, HardState, LogEntry, Restored, SnapshotPoint,
};
use tidegate_scheduler::event::Event;
use tidegate_scheduler::ids::ControllerId;
use tidegate_scheduler::version::{self, Unsupported};

const STAMP: &str = "started";
const STAMP_TIME: &str = "started.time";
/// Stored instead of the time during an update, so that a crash there is not mistaken for a copy.
const PENDING: &str = "pending";

/// Skips the terms and IDs that the original may have used, if `folder` is a copy of the folder of the only controller.
///
/// A controller that is one of several skips nothing: it learns those numbers from the others, and must stay below any
/// leader that has succeeded it.
pub(crate) fn skip_ids_if_copied(
    folder: &DataFolder,
    member: &Membership,
    durable: &mut DurableState,
    history: &RunHistory,
) -> Result<(), StartError> {
    if is_copy(folder) && !history.is_behind() {
        let mut state = durable.state.fork();
        let id = ControllerId(member.id);
        let events = replay(&mut state, &durable.restored.entries)?;
        if state.controllers().map(|(id, _)| id).eq([id]) {
            history.apply(&events)?;
            let term = durable.restored.hard_state.term;
            let point = skip_used_numbers(folder, history, &mut state, id, term)?;
            durable.restored = begin_log(&mut durable.log, point)?;
            durable.state = state;
            durable.notices.push(
                "the data directory was copied: terms, fences and node numbers go on above those that the original can have used"
                    .to_owned(),
            );
        }
    }
    // Only warn, because a controller must also start on a full disk.
    if let Err(error) = stamp(folder) {
        tracing::warn!(%error, file = %folder.store().join(STAMP).display(), "this start cannot be noted");
    }
    Ok(())
}

fn is_copy(folder: &DataFolder) -> bool {
    let noted = fs::read_to_string(folder.store().join(STAMP_TIME)).unwrap_or_default();
    noted != PENDING && stamp_time(folder).is_ok_and(|time| time != noted)
}

fn stamp_time(folder: &DataFolder) -> io::Result<String> {
    fs::metadata(folder.store().join(STAMP)).map(|file| format!("{}.{}", file.ctime(), file.ctime_nsec()))
}

/// Rewrites the stamp file and records its change time. The content is new each time, so that `rsync` does not skip the
/// file.
fn stamp(folder: &DataFolder) -> io::Result<()> {
    let write =
        |name, text: &str| atomic_file::write(&folder.store().join(name), text, PRIVATE, Durability::Synced);
    write(STAMP_TIME, PENDING)?;
    write(STAMP, &clock::wall().0.to_string())?;
    write(STAMP_TIME, &stamp_time(folder)?)
}

/// Applies all `entries` to `state`, and returns their events. Entries that are not known to be committed are applied
/// too, because they may have been acknowledged.
pub(super) fn replay(state: &mut State, entries: &[LogEntry]) -> Result<Vec<Event>, StartError> {
    let mut events = Vec::new();
    for LogEntry { index, kind, data, .. } in entries {
        if *kind == EntryKind::Membership || data.is_empty() {
            state.skip(*index);
            continue;
        }
        check_version(state)?;
        let entry = Entry::decode(data).map_err(|source| StartError::Entry { index: *index, source })?;
        events.extend(state.apply(*index, &entry).events);
    }
    check_version(state).map(|()| events)
}

fn check_version(state: &State) -> Result<(), StartError> {
    match state.version() {
        ..=version::NEWEST => Ok(()),
        version => Err(ConsensusError::Version(Unsupported { version, supports: version::NEWEST }).into()),
    }
}

/// Advances `state` past the terms and IDs that may have been used, and stores a snapshot of it at the new position.
/// `history` must have all events of the state.
pub(super) fn skip_used_numbers(
    folder: &DataFolder,
    history: &RunHistory,
    state: &mut State,
    id: ControllerId,
    term: u64,
) -> Result<SnapshotPoint, StartError> {
    let point = state.skip_used_numbers(id, term, clock::wall());
    folder.format().raise_to(state.version())?;
    history.mark_applied(point.index)?;
    history.flush()?;
    SnapshotStore::of(folder).save(&point, state.encode().as_slice())?;
    Ok(point)
}

pub(super) fn begin_log(log: &mut DurableLog, point: SnapshotPoint) -> Result<Restored, StartError> {
    let hard_state = HardState { term: point.term, vote: 0, commit: point.index };
    log.restart_after(&point, hard_state)?;
    Ok(Restored::new(hard_state, point, Vec::new()))
}
