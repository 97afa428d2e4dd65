//! The errors of storing blobs, history and snapshots, and of copying them between members.

use crate::core_handle::Stopping;
use crate::disk::SnapshotError;
use std::fmt::Debug;
use thiserror::Error;
use tidegate_history::HistoryError;
use tidegate_os::erased::erase;
use tidegate_scheduler::stored::Unreadable;
use tidegate_store::{Digest, StoreError, TreeError};
use tidegate_transport::error::BulkError;
use tidegate_wire::bulk::{BulkRefusal, OverLimit};
use tokio::task::JoinError;

#[derive(Debug, Error)]
pub enum TransferError {
    #[error("the controller is not connected")]
    NotConnected,
    /// The other side refused the request, for the given reason.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    BlobRefused(BulkRefusal),
    #[error("unexpected reply: {0}")]
    Unexpected(String),
    /// The other side violated the protocol.
    #[error("{0}")]
    Protocol(&'static str),
    #[error("its own history is behind too")]
    Behind,
    #[error("blob {0} is not stored")]
    Missing(Digest),
    #[error("{0} events wait to be written")]
    EventsPending(usize),
    #[error("controller {0}: {1}")]
    Peer(u64, Box<TransferError>),
    #[error(transparent)]
    Blob(#[from] BlobError),
    #[error(transparent)]
    Link(#[from] BulkError),
    #[error(transparent)]
    OverLimit(#[from] OverLimit),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Tree(#[from] TreeError),
    #[error(transparent)]
    History(#[from] HistoryError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Encode(#[from] rmp_serde::encode::Error),
    #[error(transparent)]
    Decode(#[from] rmp_serde::decode::Error),
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
    #[error(transparent)]
    Stopping(#[from] Stopping),
    #[error(transparent)]
    Panicked(#[from] JoinError),
}

/// The reason why the cluster's blobs cannot be read or written.
#[derive(Debug, Error)]
pub enum BlobError {
    /// This controller's own store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("only {have} controllers could store the blob, but a majority needs {needed} ({why}); try again")]
    NoMajority {
        have: usize,
        needed: usize,
        /// The error of one of the other controllers.
        why: Box<TransferError>,
    },
    /// The blob could not be copied, although another controller may have it. Holds the error from the last controller
    /// that failed.
    #[error("the blob is not on this controller, and could not be copied from another one: {0}")]
    NotCopied(Box<TransferError>),
    #[error("storing the blob was interrupted: {0}")]
    BrokenOff(#[from] JoinError),
}

impl TransferError {
    pub(crate) fn unexpected(reply: impl Debug) -> TransferError {
        TransferError::Unexpected(format!("{reply:?}"))
    }

    /// Returns `true` if the cause is a full disk on either side, in which case a retry can succeed.
    pub(crate) fn is_disk_full(&self) -> bool {
        match self {
            TransferError::Store(error) | TransferError::Blob(BlobError::Store(error)) => {
                matches!(error, StoreError::DiskFull { .. })
            }
            TransferError::Peer(_, why)
            | TransferError::Blob(BlobError::NoMajority { why, .. } | BlobError::NotCopied(why)) => {
                why.is_disk_full()
            }
            TransferError::BlobRefused(refusal) => matches!(refusal, BulkRefusal::DiskFull(_)),
            _ => false,
        }
    }
}

/// Runs the blocking function `work` on the blocking thread pool, and returns its result.
pub(crate) async fn run_blocking<T: Send + 'static, E: Into<TransferError> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, TransferError> {
    actix_rt::task::spawn_blocking(erase(work)).await?.restore::<Result<T, E>>().map_err(Into::into)
}
