//! The errors of starting a controller.

use crate::disk::{FolderError, LogError, SnapshotError};
use crate::links::network::NetworkError;
use crate::membership::MembershipError;
use std::path::PathBuf;
use thiserror::Error;
use tidegate_history::HistoryError;
use tidegate_scheduler::consensus::ConsensusError;
use tidegate_scheduler::state::snapshot::ImageError;
use tidegate_store::StoreError;

/// The reason why a controller did not start.
#[derive(Debug, Error)]
pub enum StartError {
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The newest snapshot is damaged, or another release wrote it.
    #[error("the newest snapshot cannot be used: {0}")]
    Image(#[from] ImageError),
    /// The log continues a snapshot that is missing.
    #[error(
        "the durable log begins at entry {first}, but the newest valid snapshot ends at entry {snapshot}: the entries \
         between them are missing. Restore the data directory from a backup, or start on an empty one"
    )]
    Gap { first: u64, snapshot: u64 },
    /// The log is gone, and with it the votes and entries that this controller has acknowledged to others.
    #[error(
        "the durable log of controller c{id} is missing, and with it the votes and entries that it has acknowledged: do not \
         use this directory again. Add a new controller in its place; if the cluster has only this one, restore the whole \
         directory from a backup"
    )]
    LogLost { id: u64 },
    /// Run history ends before the snapshot, and there is no other controller to copy the rest from.
    #[error(
        "{} was deleted, emptied or replaced by an older file: it lacks earlier runs, the log no longer has them, and \
         there is no other controller to copy them from. Put the file back, or restore the whole data directory from a \
         backup. To start without these runs, their usage and the audit log, and have their logs and outputs deleted: touch {}",
        path.display(),
        consent.display()
    )]
    HistoryLost { path: PathBuf, consent: PathBuf },
    /// Run history cannot be opened, and there is no other controller to copy it from.
    #[error(
        "{0}. There is no other controller to copy it from. Restore the data directory from a backup, or move the file \
         away and start again, which rebuilds it if the log still has all runs"
    )]
    HistoryDamaged(HistoryError),
    /// The file with which the operator accepts the loss of history cannot be removed.
    #[error("cannot remove {}: {source}", path.display())]
    Consent { path: PathBuf, source: std::io::Error },
    #[error("entry {index} of the log cannot be read: {source}; a newer release may have written it")]
    Entry { index: u64, source: tidegate_scheduler::stored::Unreadable },
    /// Raft rejects the restored state.
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    History(#[from] HistoryError),
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// The file for recording the core's inputs cannot be created.
    #[error("cannot create the file {} for recorded inputs: {source}", path.display())]
    Record { path: PathBuf, source: std::io::Error },
    /// The controller failed before it could serve requests.
    #[error("the controller stopped during its start: {0}")]
    Failed(String),
    #[error(transparent)]
    Network(#[from] NetworkError),
}
