//! Answers requests on bulk streams: for blobs, from nodes and other controllers, and for secrets and the API, from nodes.

use crate::blobs::piece_reader::PieceReader;
use crate::handles::Handles;
use crate::replicate::forward::RequestOrigin;
use crate::transfer_error::{TransferError, blocking};
use crate::{blobs::log_copies, links::samples, trust::secrets};
use std::io::{Read, Seek, SeekFrom};
use std::sync::Arc;
use tidegate_scheduler::ids::{Fence, NodeId};
use tidegate_store::BlobStore;
use tidegate_transport::bulk::{BulkRecv, BulkSend, BulkStream};
use tidegate_transport::error::BulkError;
use tidegate_transport::link::Link;
use tidegate_wire::Digest;
use tidegate_wire::bulk::BulkRefusal;
use tidegate_wire::bulk::{BlobData, BulkReply, BulkRequest, MAX_DATA, MAX_DIGESTS};
use tokio::sync::mpsc;

/// The largest blob that a node may store, in bytes.
const MAX_BLOB_BYTES: u64 = 1 << 40;

/// Answers a node's requests until the link closes. A node that is no longer a member may transfer nothing.
pub(crate) async fn serve_node(node: NodeId, link: Link, may_transfer: bool, handles: Arc<Handles>) {
    if may_transfer {
        actix_rt::spawn(log_copies::receive(node, link.clone(), handles.clone()));
        actix_rt::spawn(samples::receive(node, link.clone(), handles.node_links.clone()));
    }
    loop {
        match link.accept_bulk::<BulkRequest>().await {
            Ok((request, stream)) => {
                let handles = handles.clone();
                actix_rt::spawn(async move {
                    let answered = if may_transfer {
                        answer_node(node, request, stream, &handles).await
                    } else {
                        refuse_released(stream).await
                    };
                    if let Err(error) = answered {
                        tracing::debug!(%error, "a bulk request ended early");
                    }
                });
            }
            Err(BulkError::Closed(_)) => return,
            Err(error) => tracing::warn!(%error, "a node's bulk request cannot be decoded"),
        }
    }
}

async fn refuse_released(mut stream: BulkStream) -> Result<(), BulkError> {
    stream.send.message(&refused(TransferError::Protocol("this node was released"))).await?;
    stream.send.delivered().await
}

/// Answers one request of a node. A blob that the node puts is acknowledged once a majority of the controllers has it; a
/// blob that the node gets is first fetched from another controller if it is missing here.
async fn answer_node(
    node: NodeId,
    request: BulkRequest,
    mut stream: BulkStream,
    handles: &Arc<Handles>,
) -> Result<(), BulkError> {
    let blobs = &handles.blobs;
    match request {
        BulkRequest::GetSecrets { fence, names } => {
            stream.send.message(&secrets::answer(node, Fence(fence), names, handles).await).await?;
            return stream.send.delivered().await;
        }
        BulkRequest::Api { fence, head } => {
            let from = RequestOrigin::Attempt { node, fence: Fence(fence) };
            return handles.forwarder.answer(from, head, stream).await;
        }
        BulkRequest::GetBlob { digest, .. } => {
            let local = blobs.local().clone();
            if blocking(move || local.missing(&[digest])).await.is_ok_and(|missing| !missing.is_empty())
                && let Err(error) = blobs.fetch(digest).await
            {
                stream.send.message(&refused(error)).await?;
                return stream.send.delivered().await;
            }
        }
        BulkRequest::PutBlob { digest, len } => {
            let taken = take_blob(digest, len, blobs.local().clone(), &mut stream.recv).await;
            let reply = match taken.inspect_err(|error| blobs.not_stored(error, len)) {
                Ok(()) => {
                    let spread = blobs.spread(&[digest]).await.map_err(TransferError::from);
                    spread
                        .inspect_err(|error| blobs.not_stored(error, 0))
                        .map_or_else(refused, |()| BulkReply::Stored)
                }
                Err(error) => refused(error),
            };
            stream.send.message(&reply).await?;
            return stream.send.delivered().await;
        }
        BulkRequest::PutSmall { blobs: small } => {
            let small: Vec<Vec<u8>> = small.into_iter().map(|BlobData(bytes)| bytes).collect();
            let stored = blobs.put_many(small).await.map_err(TransferError::from);
            let stored = stored.inspect_err(|error| blobs.not_stored(error, 0));
            let reply = stored.map_or_else(refused, |_| BulkReply::Stored);
            stream.send.message(&reply).await?;
            return stream.send.delivered().await;
        }
        // This renews the blobs that are there, which writes to the store.
        BulkRequest::HasBlobs { digests } if digests.len() <= MAX_DIGESTS => {
            let local = blobs.local().clone();
            let missing = blocking(move || local.hold(&digests)).await;
            let missing = missing.inspect_err(|error| blobs.not_stored(error, 0));
            stream
                .send
                .message(&missing.map_or_else(refused, |digests| BulkReply::MissingBlobs { digests }))
                .await?;
            return stream.send.delivered().await;
        }
        BulkRequest::HasBlobs { .. }
        | BulkRequest::ReadLog { .. }
        | BulkRequest::Enter { .. }
        | BulkRequest::Samples
        | BulkRequest::Serve { .. }
        | BulkRequest::CopyLogs => {}
    }
    answer_locally(request, stream, blobs.local().clone()).await
}

/// Answers one request from this controller's own store only. All requests of other controllers are answered like this.
pub(crate) async fn answer_locally(
    request: BulkRequest,
    stream: BulkStream,
    blobs: BlobStore,
) -> Result<(), BulkError> {
    let BulkStream { mut send, mut recv } = stream;
    let reply = match request {
        BulkRequest::HasBlobs { digests } if digests.len() <= MAX_DIGESTS => {
            let missing = blocking(move || blobs.hold(&digests)).await;
            missing.map_or_else(refused, |digests| BulkReply::MissingBlobs { digests })
        }
        BulkRequest::HasBlobs { .. } => refused(TransferError::Protocol("too many digests in one request")),
        BulkRequest::GetBlob { digest, offset } => return send_blob(digest, offset, blobs, &mut send).await,
        BulkRequest::PutBlob { digest, len } => {
            take_blob(digest, len, blobs, &mut recv).await.map_or_else(refused, |()| BulkReply::Stored)
        }
        BulkRequest::PutSmall { blobs: small } => {
            let small: Vec<Vec<u8>> = small.into_iter().map(|BlobData(bytes)| bytes).collect();
            blocking(move || blobs.put_many(small)).await.map_or_else(refused, |_| BulkReply::Stored)
        }
        BulkRequest::ReadLog { .. } | BulkRequest::CopyLogs => {
            refused(TransferError::Protocol("a controller has no logs of attempts"))
        }
        BulkRequest::GetSecrets { .. } => refused(TransferError::Protocol("only nodes get secrets")),
        BulkRequest::Enter { .. }
        | BulkRequest::Api { .. }
        | BulkRequest::Samples
        | BulkRequest::Serve { .. } => refused(TransferError::Protocol("a controller has no attempts")),
    };
    send.message(&reply).await?;
    send.delivered().await
}

fn refused(error: impl Into<TransferError>) -> BulkReply {
    let error = error.into();
    let kind = if error.is_disk_full() { BulkRefusal::DiskFull } else { BulkRefusal::Other };
    BulkReply::Refused { reason: kind(error.to_string()) }
}

async fn send_blob(
    digest: Digest,
    offset: u64,
    blobs: BlobStore,
    send: &mut BulkSend,
) -> Result<(), BulkError> {
    let (pieces, mut arriving) = mpsc::channel::<BulkReply>(4);
    actix_rt::task::spawn_blocking(move || read_blob(digest, offset, &blobs, &pieces));
    while let Some(piece) = arriving.recv().await {
        send.message(&piece).await?;
    }
    send.delivered().await
}

/// Reads a blob in pieces. Stops early when the receiver is gone.
fn read_blob(digest: Digest, offset: u64, blobs: &BlobStore, pieces: &mpsc::Sender<BulkReply>) {
    let give = |piece| pieces.blocking_send(piece).is_ok();
    let read = || -> Result<(), TransferError> {
        let Some(mut reader) = blobs.open_blob(&digest)? else {
            give(BulkReply::Missing);
            return Ok(());
        };
        let len = reader.len();
        reader.seek(SeekFrom::Start(offset.min(len)))?;
        let mut wanted = give(BulkReply::Found { len });
        let mut left = len.saturating_sub(offset);
        while wanted && left > 0 {
            let mut piece = vec![0; left.min(MAX_DATA as u64) as usize];
            reader.read_exact(&mut piece)?;
            left -= piece.len() as u64;
            wanted = give(BulkReply::Data(BlobData(piece)));
        }
        Ok(())
    };
    if let Err(reason) = read() {
        give(refused(reason));
    }
}

async fn take_blob(
    digest: Digest,
    len: u64,
    blobs: BlobStore,
    recv: &mut BulkRecv,
) -> Result<(), TransferError> {
    let probe = blobs.clone();
    let look = move || match probe.hold(&[digest]) {
        Ok(missing) if missing.is_empty() => Ok(true),
        // A blob that does not fit is refused before it is sent, because its bytes would take the space of others.
        Ok(_) | Err(_) => probe.check_disk_space_for(len).map(|()| false),
    };
    if blocking(look).await? {
        return Ok(());
    }
    let (pieces, arriving) = mpsc::channel::<Vec<u8>>(4);
    let reader = PieceReader::new(arriving);
    let storing =
        actix_rt::task::spawn_blocking(move || blobs.put_stream(reader, Some(digest), MAX_BLOB_BYTES));
    let mut left = len;
    while left > 0 {
        let Ok(BlobData(piece)) = recv.message().await else { break };
        left = left.saturating_sub(piece.len() as u64);
        if piece.is_empty() || pieces.send(piece).await.is_err() {
            break;
        }
    }
    drop(pieces);
    storing.await??;
    Ok(())
}
