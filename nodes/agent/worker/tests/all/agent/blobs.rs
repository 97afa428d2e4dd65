//! Answers the node's requests for blobs, as a controller does.

use std::{
    io::Read,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use tidegate_store::BlobStore;
use tidegate_transport::{bulk::BulkStream, error::BulkError, link::Link};
use tidegate_wire::bulk::{BlobData, BulkReply, BulkRequest, MAX_DATA};

/// How the requests are answered, and how many there were.
#[derive(Clone, Default)]
pub(crate) struct BlobResponses {
    /// Number of blobs received, on streams of their own or in batches.
    pub(crate) puts: Arc<AtomicUsize>,
    /// Number of requests received.
    pub(crate) requests: Arc<AtomicUsize>,
    /// Accepts requests but does not answer them, like a stopped process.
    pub(crate) mute: Arc<AtomicBool>,
}

pub(crate) async fn serve(link: Link, blobs: BlobStore, bulk: BlobResponses) {
    let mut pending = Vec::new();
    while let Ok((request, stream)) = link.accept_bulk::<BulkRequest>().await {
        bulk.requests.fetch_add(1, Ordering::Relaxed);
        if bulk.mute.load(Ordering::Relaxed) {
            pending.push(stream);
            continue;
        }
        let blobs = blobs.clone();
        let bulk = bulk.clone();
        actix_rt::spawn(async move {
            // A test may have closed the link meanwhile.
            let _result = respond(request, stream, &blobs, &bulk.puts).await;
        });
    }
}

async fn send_blob(mut stream: BulkStream, len: u64, rest: &[u8]) -> Result<(), BulkError> {
    stream.send.send_message(&BulkReply::Found { len }).await?;
    for chunk in rest.chunks(MAX_DATA) {
        stream.send.send_message(&BulkReply::Data(BlobData(chunk.to_vec()))).await?;
    }
    stream.send.wait_delivered().await
}

async fn respond(
    request: BulkRequest,
    mut stream: BulkStream,
    blobs: &BlobStore,
    puts: &AtomicUsize,
) -> Result<(), BulkError> {
    let reply = match request {
        BulkRequest::HasBlobs { digests } => {
            BulkReply::MissingBlobs { digests: blobs.find_missing(&digests).unwrap() }
        }
        BulkRequest::GetBlob { digest, offset } => match blobs.open_blob(&digest).unwrap() {
            None if blobs.quarantined(&digest).is_some() => BulkReply::Damaged { is_lost: true },
            None => BulkReply::Missing,
            Some(mut reader) => {
                reader.skip_check();
                let mut bytes = Vec::new();
                reader.read_to_end(&mut bytes).unwrap();
                return send_blob(stream, reader.len(), &bytes[usize::try_from(offset).unwrap()..]).await;
            }
        },
        BulkRequest::GetSmall { digests } => {
            let mut found = Vec::new();
            blobs.visit_small(&digests, &mut |_, bytes| found.push(bytes.to_vec())).unwrap();
            for bytes in found {
                stream.send.send_message(&BulkReply::Data(BlobData(bytes))).await?;
            }
            BulkReply::Missing
        }
        BulkRequest::PutPart(part) => {
            puts.fetch_add(usize::from(part.digest.is_some()), Ordering::Relaxed);
            let offset = blobs.received_len(&part.name).unwrap();
            stream.send.send_message(&BulkReply::Resume { offset }).await?;
            let mut bytes = Vec::new();
            while offset + (bytes.len() as u64) < part.len {
                let BlobData(chunk) = stream.recv.message().await?;
                bytes.extend(chunk);
            }
            let blobs = blobs.clone();
            let put = move || blobs.put_part(part, offset, &mut std::iter::once(Ok(bytes))).unwrap();
            actix_rt::task::spawn_blocking(put).await.unwrap();
            BulkReply::Stored
        }
        BulkRequest::PutSmall { blobs: small } => {
            puts.fetch_add(small.len(), Ordering::Relaxed);
            blobs.put_many(small.into_iter().map(|BlobData(bytes)| bytes).collect()).unwrap();
            BulkReply::Stored
        }
        BulkRequest::CheckBlob { digest } if blobs.check(&digest).unwrap() => BulkReply::Stored,
        BulkRequest::CheckBlob { .. }
        | BulkRequest::ReadLog { .. }
        | BulkRequest::DropPart { .. }
        | BulkRequest::LocateStore
        | BulkRequest::Tunnel { .. }
        | BulkRequest::GetSecrets { .. }
        | BulkRequest::Enter { .. }
        | BulkRequest::Api { .. }
        | BulkRequest::Stacks { .. }
        | BulkRequest::StoreSession { .. }
        | BulkRequest::CheckMarker { .. }
        | BulkRequest::Samples
        | BulkRequest::Serve { .. }
        | BulkRequest::CopyLogs => BulkReply::Missing,
    };
    stream.send.send_message(&reply).await?;
    stream.send.wait_delivered().await
}
