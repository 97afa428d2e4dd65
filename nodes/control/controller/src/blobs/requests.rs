//! Serves requests on bulk streams: for blobs, from nodes and other controllers, and for secrets and the API, from
//! nodes.

use crate::blobs::chunks::{self, ChunkSource};
use crate::handles::Handles;
use crate::links::tunnels;
use crate::replicate::forward::RequestOrigin;
use crate::transfer_error::{TransferError, run_blocking};
use crate::{blobs::log_copies, links::samples, trust::secrets};
use std::sync::Arc;
use tidegate_scheduler::ids::{Fence, NodeId};
use tidegate_store::{BlobPart, BlobStore, StoreError};
use tidegate_transport::bulk::{BulkSend, BulkStream};
use tidegate_transport::error::BulkError;
use tidegate_transport::link::Link;
use tidegate_wire::Digest;
use tidegate_wire::bulk::BulkRefusal;
use tidegate_wire::bulk::{BlobData, BulkReply, BulkRequest, MAX_DIGESTS, MAX_SMALL_DIGESTS};

/// Serves the bulk requests of `node` until the link closes. If `may_transfer` is `false`, because the node is no
/// longer a member, all requests are refused.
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
                    let result = if may_transfer {
                        let handled = Box::pin(handle_node_request(node, request, stream, &handles));
                        handles.disk.run_unless_failed(handled).await.unwrap_or(Ok(()))
                    } else {
                        refuse_released(stream).await
                    };
                    if let Err(error) = result {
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
    stream.send.send_message(&refused(TransferError::Protocol("this node was released"))).await?;
    stream.send.wait_delivered().await
}

/// Serves one request of `node`. A blob that the node puts is acknowledged once a majority of the controllers has it. A
/// blob that the node gets is first fetched from another controller if it is missing here.
async fn handle_node_request(
    node: NodeId,
    request: BulkRequest,
    mut stream: BulkStream,
    handles: &Arc<Handles>,
) -> Result<(), BulkError> {
    let blobs = &handles.blobs;
    match request {
        BulkRequest::GetSecrets { fence, names } => {
            stream
                .send
                .send_message(&secrets::handle_request(node, Fence(fence), names, handles).await)
                .await?;
            return stream.send.wait_delivered().await;
        }
        BulkRequest::Api { fence, head } => {
            let from = RequestOrigin::Attempt { node, fence: Fence(fence) };
            return handles.forwarder.respond(from, head, stream).await;
        }
        BulkRequest::Tunnel { reached } => return tunnels::pass_on(node, &reached, stream, handles).await,
        BulkRequest::GetBlob { digest, .. } => {
            if let Some(failure) = fetch_for_node(digest, handles).await {
                stream.send.send_message(&failure).await?;
                return stream.send.wait_delivered().await;
            }
        }
        BulkRequest::PutPart(part) => return take_and_spread(part, stream, handles).await,
        BulkRequest::PutSmall { blobs: small } => {
            let small: Vec<Vec<u8>> = small.into_iter().map(|BlobData(bytes)| bytes).collect();
            let stored = blobs.put_many(small).await.map_err(TransferError::from);
            let stored = stored.inspect_err(|error| blobs.not_stored(error, 0));
            let reply = stored.map_or_else(refused, |_| BulkReply::Stored);
            stream.send.send_message(&reply).await?;
            return stream.send.wait_delivered().await;
        }
        // `hold` renews the protection of existing blobs, which writes to the store and so may block.
        BulkRequest::HasBlobs { digests } if digests.len() <= MAX_DIGESTS => {
            let local = blobs.local().clone();
            let missing = run_blocking(move || local.hold(&digests)).await;
            let missing = missing.inspect_err(|error| blobs.not_stored(error, 0));
            stream
                .send
                .send_message(&missing.map_or_else(refused, |digests| BulkReply::MissingBlobs { digests }))
                .await?;
            return stream.send.wait_delivered().await;
        }
        BulkRequest::HasBlobs { .. }
        | BulkRequest::GetSmall { .. }
        | BulkRequest::DropPart { .. }
        | BulkRequest::CheckBlob { .. }
        | BulkRequest::LocateStore
        | BulkRequest::ReadLog { .. }
        | BulkRequest::Enter { .. }
        | BulkRequest::Stacks { .. }
        | BulkRequest::StoreSession { .. }
        | BulkRequest::CheckMarker { .. }
        | BulkRequest::Samples
        | BulkRequest::Serve { .. }
        | BulkRequest::CopyLogs => {}
    }
    handle_locally(request, stream, blobs.local().clone()).await
}

/// Fetches the blob `digest` from another controller if it is missing or damaged here. Returns the failure to send to
/// the node, or `None` if the request should be served from the local store.
async fn fetch_for_node(digest: Digest, handles: &Handles) -> Option<BulkReply> {
    let blobs = &handles.blobs;
    let local = blobs.local().clone();
    if !run_blocking(move || local.find_missing(&[digest])).await.is_ok_and(|missing| !missing.is_empty()) {
        return None;
    }
    // Check connectivity before the fetch too, because the fetch may miss a controller that connects or disconnects
    // meanwhile.
    let reached_all = blobs.reaches_all();
    match blobs.fetch(digest).await {
        Ok(false) if reached_all && blobs.reaches_all() => Some(BulkReply::Damaged { is_lost: true }),
        Ok(false) if matches!(blobs.find_quarantined(digest).await, Ok(Some(_))) => {
            Some(BulkReply::Damaged { is_lost: false })
        }
        Ok(_) => None,
        Err(error) => Some(refused(error)),
    }
}

async fn take_and_spread(part: BlobPart, mut stream: BulkStream, handles: &Handles) -> Result<(), BulkError> {
    let blobs = &handles.blobs;
    let reply = match take_part(part, blobs.local().clone(), &mut stream).await {
        Ok(()) => {
            let spread = blobs.spread(part.digest.as_slice()).await.map_err(TransferError::from);
            spread
                .inspect_err(|error| blobs.not_stored(error, 0))
                .map_or_else(refused, |()| BulkReply::Stored)
        }
        // A link error is not a store failure. The node can resume the upload later.
        Err(TransferError::Link(error)) => return Err(error),
        Err(error) => {
            if part.digest.is_some() {
                blobs.not_stored(&error, part.len);
            }
            refused(error)
        }
    };
    stream.send.send_message(&reply).await?;
    stream.send.wait_delivered().await
}

/// Serves one request from this controller's own store only. All requests of other controllers are served in this way.
pub(crate) async fn handle_locally(
    request: BulkRequest,
    mut stream: BulkStream,
    blobs: BlobStore,
) -> Result<(), BulkError> {
    let reply = match request {
        BulkRequest::HasBlobs { digests } if digests.len() <= MAX_DIGESTS => {
            let missing = run_blocking(move || blobs.hold(&digests)).await;
            missing.map_or_else(refused, |digests| BulkReply::MissingBlobs { digests })
        }
        BulkRequest::GetSmall { digests } if digests.len() <= MAX_SMALL_DIGESTS => {
            send_small(digests, blobs, &mut stream.send).await?
        }
        BulkRequest::HasBlobs { .. } | BulkRequest::GetSmall { .. } => {
            refused(TransferError::Protocol("too many digests in one request"))
        }
        BulkRequest::GetBlob { digest, offset } => {
            return send_blob(digest, offset, blobs, &mut stream.send).await;
        }
        BulkRequest::PutPart(part) => {
            take_part(part, blobs, &mut stream).await.map_or_else(refused, |()| BulkReply::Stored)
        }
        BulkRequest::DropPart { name } => {
            let dropped = actix_rt::task::spawn_blocking(move || blobs.drop_part(name)).await;
            dropped.map_or_else(refused, |()| BulkReply::Missing)
        }
        BulkRequest::CheckBlob { digest } => {
            let checked = run_blocking(move || blobs.check(&digest)).await;
            checked.map_or_else(
                refused,
                |is_whole| if is_whole { BulkReply::Stored } else { BulkReply::Missing },
            )
        }
        BulkRequest::LocateStore => {
            run_blocking(move || blobs.location()).await.map_or_else(refused, BulkReply::Store)
        }
        BulkRequest::PutSmall { blobs: small } => {
            let small: Vec<Vec<u8>> = small.into_iter().map(|BlobData(bytes)| bytes).collect();
            run_blocking(move || blobs.put_many(small)).await.map_or_else(refused, |_| BulkReply::Stored)
        }
        BulkRequest::ReadLog { .. } | BulkRequest::CopyLogs => {
            refused(TransferError::Protocol("a controller has no logs of attempts"))
        }
        BulkRequest::Tunnel { .. } => refused(TransferError::Protocol("only nodes get tunnels")),
        BulkRequest::GetSecrets { .. } => refused(TransferError::Protocol("only nodes get secrets")),
        BulkRequest::Enter { .. }
        | BulkRequest::Api { .. }
        | BulkRequest::Stacks { .. }
        | BulkRequest::StoreSession { .. }
        | BulkRequest::CheckMarker { .. }
        | BulkRequest::Samples
        | BulkRequest::Serve { .. } => refused(TransferError::Protocol("a controller has no attempts")),
    };
    stream.send.send_message(&reply).await?;
    stream.send.wait_delivered().await
}

fn refused(error: impl Into<TransferError>) -> BulkReply {
    let error = error.into();
    let kind = if error.is_disk_full() { BulkRefusal::DiskFull } else { BulkRefusal::Other };
    BulkReply::Refused { reason: kind(error.to_string()) }
}

/// Sends the small blobs among `digests`, and returns the reply that ends the stream.
async fn send_small(
    digests: Vec<Digest>,
    blobs: BlobStore,
    send: &mut BulkSend,
) -> Result<BulkReply, BulkError> {
    let read = run_blocking(move || {
        let mut found = Vec::new();
        blobs.visit_small(&digests, &mut |_, bytes| found.push(bytes.to_vec()))?;
        Ok::<_, StoreError>(found)
    });
    let found = match read.await {
        Ok(found) => found,
        Err(error) => return Ok(refused(error)),
    };
    for bytes in found {
        send.send_message(&BulkReply::Data(BlobData(bytes))).await?;
    }
    Ok(BulkReply::Missing)
}

async fn send_blob(
    digest: Digest,
    offset: u64,
    blobs: BlobStore,
    send: &mut BulkSend,
) -> Result<(), BulkError> {
    match run_blocking(move || blobs.open_blob(&digest)).await {
        Ok(Some(reader)) => {
            send.send_message(&BulkReply::Found { len: reader.len() }).await?;
            let mut arriving = chunks::read(reader, offset);
            while let Some(chunk) = arriving.recv().await {
                send.send_message(&chunk.map_or_else(refused, |chunk| BulkReply::Data(BlobData(chunk))))
                    .await?;
            }
        }
        Ok(None) => send.send_message(&BulkReply::Missing).await?,
        Err(error) => send.send_message(&refused(error)).await?,
    }
    send.wait_delivered().await
}

/// Receives and stores `part`. If `resumes` is set, the sender is first sent the offset from which to continue; older
/// releases send the whole part at once.
async fn take_part(part: BlobPart, blobs: BlobStore, stream: &mut BulkStream) -> Result<(), TransferError> {
    let store = blobs.clone();
    let Some(offset) = run_blocking(move || find_first_missing_byte(&store, &part)).await? else {
        return Ok(());
    };
    stream.send.send_message(&BulkReply::Resume { offset }).await?;
    chunks::store(blobs, part, offset, &mut stream.recv, ChunkSource::Put).await
}

/// Returns the offset from which `part` must still be transferred, or `None` if the blob is stored without a transfer.
/// Fails if the rest does not fit on the disk.
fn find_first_missing_byte(blobs: &BlobStore, part: &BlobPart) -> Result<Option<u64>, StoreError> {
    let is_held = |digest| blobs.hold(&[digest]).is_ok_and(|missing| missing.is_empty());
    if blobs.adopt(part)? || part.digest.is_some_and(is_held) {
        return Ok(None);
    }
    let received = blobs.received_len(&part.name)?.min(part.len);
    // Reject a blob that does not fit before it is sent, because its partial data would take space from other blobs.
    blobs.check_disk_space_for_part(part.name, part.len - received)?;
    Ok(Some(received))
}
