//! Copies run history between controllers in chunks. A controller needs this after a snapshot has skipped log entries.

use crate::links::peers::Peers;
use crate::transfer_error::{TransferError, run_blocking};
use std::time::Duration;
use tidegate_history::{CopyChunk, HistoryError, RunHistory};
use tidegate_transport::bulk::BulkStream;
use tidegate_transport::link::Link;
use tidegate_wire::history::CopyCursor;
use tidegate_wire::peer::{PeerReply, PeerRequest};
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

/// The delay before retrying when no controller could supply the missing history.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// The timeout for another controller to report whether its history can be copied.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns `true` if a connected controller has an intact history that reaches at least as far as `history`, and could
/// therefore replace it.
pub(crate) async fn has_source(history: RunHistory, peers: Peers) -> bool {
    let cursor = history.copy_cursor();
    for link in peers.ids().into_iter().filter_map(|peer| peers.link(peer)) {
        if matches!(timeout(SOURCE_TIMEOUT, reaches(&link, cursor)).await, Ok(Ok(true))) {
            return true;
        }
    }
    false
}

/// Copies the missing part of `history` from any controllers that can supply some of it, until nothing is missing.
pub(crate) async fn copy(history: RunHistory, peers: Peers) {
    while history.is_behind() {
        for peer in peers.ids() {
            let Some(link) = peers.link(peer) else { continue };
            let request = PeerRequest::History { cursor: history.copy_cursor() };
            let copied = match link.open_bulk(&request).await {
                Ok(stream) => import(stream, &history).await,
                Err(error) => Err(error.into()),
            };
            match copied {
                Ok(()) => tracing::info!(peer, behind = history.is_behind(), "history was copied"),
                Err(reason) => tracing::info!(peer, %reason, "history was not copied to its end"),
            }
            if !history.is_behind() {
                return;
            }
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

async fn import(mut stream: BulkStream, history: &RunHistory) -> Result<(), TransferError> {
    loop {
        let reply: PeerReply = stream.recv.message().await?;
        reply.check()?;
        let len = match reply {
            PeerReply::Piece { len } => len,
            PeerReply::Behind => return Err(TransferError::Behind),
            PeerReply::Refused { reason } => return Err(TransferError::Refused(reason)),
            other => return Err(TransferError::unexpected(other)),
        };
        let mut bytes = Vec::new();
        let mut body = stream.recv.start_body(len).await?;
        body.read_to_end(&mut bytes).await?;
        let history = history.clone();
        let last = run_blocking(move || {
            let chunk = CopyChunk::decode(&bytes)?;
            history.import(&chunk)?;
            Ok::<bool, HistoryError>(chunk.is_last())
        });
        if last.await? {
            return Ok(());
        }
    }
}

/// Sends another controller the history that it is missing, starting at `cursor`. `history` must contain all events up
/// to the log entry `complete`.
pub(super) async fn send(
    mut cursor: CopyCursor,
    complete: u64,
    history: RunHistory,
    stream: &mut BulkStream,
) -> Result<(), TransferError> {
    loop {
        let from = history.clone();
        let at = cursor;
        let chunk = match run_blocking(move || from.export(&at, complete)).await {
            Err(TransferError::History(HistoryError::Behind { .. })) => {
                return Ok(stream.send.send_message(&PeerReply::Behind).await?);
            }
            chunk => chunk?,
        };
        let bytes = chunk.encode();
        let len = bytes.len() as u64;
        stream.send.send_message(&PeerReply::Piece { len }).await?;
        stream.send.copy_body(bytes.as_slice(), len).await?;
        if chunk.is_last() {
            return Ok(());
        }
        cursor = chunk.next();
    }
}

/// Returns `true` if the history of the controller on `link` is complete up to `cursor`. This is tested by requesting a
/// copy from `cursor`, which a controller with incomplete history refuses.
pub(super) async fn reaches(link: &Link, cursor: CopyCursor) -> Result<bool, TransferError> {
    let mut stream = link.open_bulk(&PeerRequest::History { cursor }).await?;
    let reply: PeerReply = stream.recv.message().await?;
    reply.check()?;
    let PeerReply::Piece { len } = reply else { return Ok(false) };
    // Read and discard the body, or the other controller would log a warning.
    let mut body = stream.recv.start_body(len).await?;
    tokio::io::copy(&mut body, &mut tokio::io::sink()).await?;
    Ok(true)
}
