//! Copies the logs of running attempts from their nodes, and stores the copy if an attempt's own log never arrives.

use crate::blobs::locked_copies::LockedCopies;
use crate::controller::Controller;
use crate::handles::Handles;
use crate::messages::SettleHistory;
use crate::transfer_error::{self, TransferError};
use std::sync::Arc;
use std::time::Duration;
use tidegate_history::{AttemptRow, HistoryError, RunHistory};
use tidegate_scheduler::ids::{Fence, NodeId};
use tidegate_scheduler::message::{End, Report};
use tidegate_scheduler::{Core, Input};
use tidegate_store::LogCopies;
use tidegate_transport::error::BulkError;
use tidegate_transport::link::Link;
use tidegate_wire::artifacts::Artifacts;
use tidegate_wire::bulk::{BulkRequest, LogStream};
use tidegate_wire::log_copy::{ChunksAccepted, CopiedChunk, LOG_MAY_BE_TRUNCATED, LogChunks};

/// How often the copies of ended attempts are stored or removed.
const INTERVAL: Duration = Duration::from_secs(1);
/// The delay after a failure to store or remove copies.
const RETRY_AFTER: Duration = Duration::from_secs(10);

async fn run_blocking<T: Send + 'static>(
    handles: &Arc<Handles>,
    work: impl FnOnce(&Handles) -> Result<T, HistoryError> + Send + 'static,
) -> Result<T, TransferError> {
    let handles = handles.clone();
    transfer_error::run_blocking(move || work(&handles)).await
}

/// Requests chunks of logs from `node`, and receives them until the link closes.
pub(crate) async fn receive(node: NodeId, link: Link, handles: Arc<Handles>) {
    // The stream ends with every link, so an error is no cause for a warning.
    if let Err(error) = receive_chunks(node, &link, &handles).await {
        tracing::debug!(%node, %error, "logs are no longer copied on this link");
    }
}

async fn receive_chunks(node: NodeId, link: &Link, handles: &Arc<Handles>) -> Result<(), BulkError> {
    let mut stream = link.open_bulk(&BulkRequest::CopyLogs).await?;
    let mut has_warned = false;
    loop {
        let LogChunks { limit, pieces: chunks } = stream.recv.message().await?;
        let count = chunks.len();
        let taken = run_blocking(handles, move |handles| {
            let take = |chunk| take(&handles.log_copies, &handles.history, node, chunk, limit);
            chunks.iter().map(take).collect()
        });
        let ends = taken.await.unwrap_or_else(|error| {
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(%node, %error, "logs of running attempts cannot be copied now; the node keeps them");
            }
            vec![None; count]
        });
        stream.send.send_message(&ChunksAccepted { ends }).await?;
    }
}

/// Appends `chunk` to the copy if its attempt is or was on `node` and has no stored logs yet. Returns `None` if the
/// chunk is not accepted.
fn take(
    copies: &LockedCopies,
    history: &RunHistory,
    node: NodeId,
    chunk: &CopiedChunk,
    limit: u64,
) -> Result<Option<u64>, HistoryError> {
    copies.with(Fence(chunk.fence), |copies| match history.attempt(Fence(chunk.fence))? {
        Some(attempt) if attempt.node == node && attempt.report.is_none() => {
            Ok(Some(copies.append(chunk, limit)?))
        }
        _ => Ok(None),
    })
}

/// Stores or removes the copies of ended attempts, as long as the controller runs.
pub(crate) async fn settle(handles: Arc<Handles>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if let Err(error) = settle_once(&handles).await {
            tracing::warn!(%error, "the logs of lost attempts cannot be stored now; their copies are kept");
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}

async fn settle_once(handles: &Arc<Handles>) -> Result<(), TransferError> {
    let mut fences = run_blocking(handles, |handles| Ok(handles.log_copies.copies.list_attempts()?)).await?;
    if fences.is_empty() {
        return Ok(());
    }
    let ended = move |core: &Core| {
        let state = core.state();
        // After a restart the entry that started an attempt may not be applied yet.
        fences.retain(|fence| fence.index() <= state.applied() && state.attempt(*fence).is_none());
        fences
    };
    let Ok(fences) = handles.core.read(ended).await else { return Ok(()) };
    // Only a complete history can show that a run no longer exists.
    if fences.is_empty() || !matches!(handles.history_writer.send(SettleHistory).await, Ok(true)) {
        return Ok(());
    }
    let stores = handles.leadership.borrow().leading;
    let mut result = Ok(());
    for fence in fences {
        result = result.and(settle_attempt(handles, fence, stores).await);
    }
    result
}

/// Stores the copied logs of the attempt `fence` if it has ended and `stores` is set, or removes the copy if it is no
/// longer needed. A copy is kept until history refers to logs that are at least as long, so that any later leader can
/// store it.
async fn settle_attempt(handles: &Arc<Handles>, fence: Fence, stores: bool) -> Result<(), TransferError> {
    let salvaged = run_blocking(handles, move |handles| {
        handles.log_copies.with(fence, |copies| match handles.history.attempt(fence)? {
            None if handles.history.is_behind() => Ok(None),
            Some(attempt) if attempt.ended.is_none() => Ok(None),
            Some(attempt) if has_more_than_history(copies, &attempt)? => {
                if stores {
                    Ok(build_report(copies, fence)?.map(|report| (attempt.node, report)))
                } else {
                    Ok(None)
                }
            }
            _ => Ok(copies.remove(fence).map(|()| None)?),
        })
    });
    let Some((node, report)) = salvaged.await? else { return Ok(()) };
    let artifacts = Artifacts::decode(&report.artifacts)?;
    let digests: Vec<_> = artifacts.digests().collect();
    handles.blobs.spread(&digests).await?;
    handles.core.input(Input::LogsSalvaged { node, report: Box::new(report) });
    Ok(())
}

/// Returns `true` if the copy of `attempt`'s logs has more than history has. A machine that has lost power can report
/// less than it had sent.
fn has_more_than_history(copies: &LogCopies, attempt: &AttemptRow) -> Result<bool, HistoryError> {
    let Some(report) = &attempt.report else { return Ok(copies.started_at(attempt.fence)?.is_some()) };
    let Ok(Artifacts { stdout, stderr, .. }) = Artifacts::decode(&report.artifacts) else { return Ok(false) };
    for (stream, log) in [(LogStream::Stdout, stdout), (LogStream::Stderr, stderr)] {
        if copies.written_len(attempt.fence, stream)? > log.map_or(0, |log| log.written) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Stores the copied logs of the attempt `fence` on this controller, and builds a report that has only those logs and
/// the start time. Returns `None` if there is no copy.
fn build_report(copies: &LogCopies, fence: Fence) -> Result<Option<Report>, HistoryError> {
    let Some(started) = copies.started_at(fence)? else { return Ok(None) };
    let stdout = copies.store(fence, LogStream::Stdout)?;
    let stderr = copies.store(fence, LogStream::Stderr)?;
    Ok(Some(Report {
        fence,
        end: End::System { reason: "its node was lost".to_owned() },
        started,
        ended: started,
        cpu_micros: 0,
        max_rss_kib: 0,
        artifacts: Artifacts { stdout, stderr, ..Artifacts::default() }.encode(),
        notes: vec![LOG_MAY_BE_TRUNCATED.to_owned()],
    }))
}

impl Controller {
    /// Stores this controller's copy of the logs of the attempt `fence`, and returns a report that refers to them and
    /// has the start time. Returns `None` if there is no copy, because the attempt was too short or history already has
    /// its logs.
    pub async fn load_copied_logs(&self, fence: Fence) -> Result<Option<Report>, TransferError> {
        run_blocking(&self.0.handles, move |handles| {
            handles.log_copies.with(fence, |copies| build_report(copies, fence))
        })
        .await
    }
}
