//! Loads the state that this controller's previous process left on disk.

use crate::config::ControllerConfig;
use crate::disk::{DataFolder, DurableLog, LogOptions, SnapshotStore};
use crate::membership::{self, Membership};
use crate::start::error::StartError;
use tidegate_history::RunHistory;
use tidegate_scheduler::State;
use tidegate_scheduler::consensus::Restored;
use tidegate_store::BlobStore;

/// The log, the snapshots and the state restored from them.
pub(crate) struct DurableState {
    pub(crate) log: DurableLog,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) state: State,
    pub(crate) restored: Restored,
    /// Messages for the operator about files that were repaired or rejected.
    pub(crate) notices: Vec<String>,
}

/// Reads which controller `folder` belongs to. For a new folder, founds a cluster of one controller.
pub(crate) fn load_membership(
    folder: &DataFolder,
    config: &ControllerConfig,
) -> Result<Membership, StartError> {
    if let Some(known) = membership::read(folder.path())? {
        return Ok(known);
    }
    let founder = Membership { id: 1, founders: vec![1], cluster: config.cluster.clone(), begun: false };
    membership::write(folder.path(), &founder)?;
    Ok(founder)
}

/// Returns `true` if the folder contains a log file. A log that has been created always has at least one.
fn has_log(folder: &DataFolder) -> bool {
    let entries = std::fs::read_dir(folder.log()).into_iter().flatten().flatten();
    entries.into_iter().any(|entry| entry.path().extension().is_some_and(|kind| kind == "raftlog"))
}

/// Opens the log and the newest snapshot.
pub(crate) fn load(
    folder: &DataFolder,
    options: &LogOptions,
    member: &Membership,
) -> Result<DurableState, StartError> {
    let mut notices = Vec::new();
    if member.begun && !has_log(folder) {
        return Err(StartError::LogLost { id: member.id });
    }
    let (mut log, recovered) = DurableLog::open(folder, options.clone())?;
    notices.extend(recovered.torn_tail.as_ref().map(ToString::to_string));
    if !member.begun {
        membership::write(folder.path(), &Membership { begun: true, ..member.clone() })?;
    }
    let snapshots = SnapshotStore::of(folder);
    let latest = snapshots.load_latest()?;
    let refused = latest.refused.iter();
    notices.extend(
        refused
            .map(|bad| format!("a damaged snapshot was renamed to {}: {}", bad.file.display(), bad.reason)),
    );
    let (point, state) = match latest.found {
        Some((point, image)) => (point, State::decode(&image)?),
        None => Default::default(),
    };
    let state = if point.index == 0 { State::founded(&member.founders) } else { state };
    let first = recovered.first_index;
    let snapshot = point.index;
    let restored = log.resume(point)?.ok_or(StartError::Gap { first, snapshot })?;
    if log.first_index() != first {
        notices.push(format!("the log was restarted after the snapshot at entry {snapshot}"));
    }
    Ok(DurableState { log, snapshots, state, restored, notices })
}

/// Opens run history. The events up to the snapshot at entry `snapshot` cannot be replayed from the log, so if history
/// is missing them, another controller must have them, or the operator must have accepted their loss.
pub(crate) fn open_history(
    folder: &DataFolder,
    blobs: &BlobStore,
    snapshot: u64,
    is_alone: bool,
) -> Result<RunHistory, StartError> {
    let path = folder.store().join("history.db");
    let consent = folder.store().join("accept-history-loss");
    let open = || {
        let history = RunHistory::open(&path, blobs.clone())?;
        // Setting the gap also keeps blobs from being removed until the gap is filled.
        history.set_gap(snapshot).map(|is_behind| (history, is_behind))
    };
    let (history, is_behind) = match open() {
        Err(error) if error.is_damaged_database() && !is_alone => {
            tracing::error!(%error, "run history is set aside, and is copied again from another controller");
            RunHistory::set_aside(&path)?;
            open()?
        }
        Err(source) if source.is_damaged_database() => return Err(StartError::HistoryDamaged(source)),
        opened => opened?,
    };
    if consent.exists() {
        if is_behind {
            tracing::warn!(snapshot, "run history up to this log entry is given up");
            history.accept_loss(snapshot)?;
            history.flush()?;
        }
        // Remove the consent file after one use, so that it does not cover a later loss.
        std::fs::remove_file(&consent).map_err(|source| StartError::Consent { path: consent, source })?;
    } else if is_behind && is_alone {
        return Err(StartError::HistoryLost { path, consent });
    } else if is_behind {
        tracing::warn!(
            "{} lacks earlier runs, which are copied from another controller; if none has them, restore the file from a \
             backup, or give them up: create the file {} and restart",
            path.display(),
            consent.display()
        );
    }
    Ok(history)
}
