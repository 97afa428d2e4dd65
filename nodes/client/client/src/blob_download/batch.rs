//! Downloads many small blobs with one request. As in an upload, a batch is a tar file whose files are named by their
//! digests.

use crate::background_reader::{SILENCE_LIMIT, read_in_background};
use crate::client::Client;
use crate::error::ClientError;
use crate::request::RequestBody;
use std::io::{self, Cursor, Read};
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use tidegate_api::WantedBlobs;
use tidegate_store::{BlobVisitor, Digest, MAX_BATCHED_BLOB_BYTES, MaterializeError, StoreError};
use ureq::http::Method;

/// Calls `visit` for each of `digests` that the server sends. A lost connection only ends the batch: the caller requests
/// the rest, and the download of a single blob waits for a server, or reports that there is none.
pub(super) fn read(
    client: &Client,
    digests: &[Digest],
    visit: &mut BlobVisitor<'_>,
) -> Result<(), MaterializeError> {
    let (body, server) = match request(client, digests) {
        Ok(response) => response,
        Err(failure) if failure.is_transient() => return Ok(()),
        Err(failure) => return Err(StoreError::Source(Arc::new(io::Error::other(failure))).into()),
    };

    let mut archive = tar::Archive::new(body);
    let entries = archive.entries().map_err(|error| StoreError::Source(Arc::new(error)))?;
    // Raw entries exclude long names, which would be read into memory whatever their size.
    for entry in entries.raw(true).take(digests.len()) {
        match entry.and_then(read_blob) {
            Ok((digest, bytes)) => visit(digest, &bytes)?,
            Err(_) => {
                client.switch_from(server);
                return Ok(());
            }
        }
    }

    // Only a connection whose response was read to its end can be used again.
    if archive.into_inner().take(MAX_BATCHED_BLOB_BYTES).read_to_end(&mut Vec::new()).is_err() {
        client.switch_from(server);
    }
    Ok(())
}

/// Returns the body of the response, and the index of the server that sends it.
fn request(client: &Client, digests: &[Digest]) -> Result<(WatchedBody, usize), ClientError> {
    let wanted = WantedBlobs { digests: digests.iter().map(Digest::to_string).collect() };
    let request = client.request(Method::POST, "/blobs:read", &[]).with(RequestBody::json(&wanted)?);
    client.sender.send(&request, |response| {
        let chunks = read_in_background(response.into_body().into_reader());
        Ok((
            WatchedBody { chunks, chunk: Cursor::default(), ended: false },
            client.sender.servers.current().0,
        ))
    })
}

fn read_blob(entry: tar::Entry<'_, WatchedBody>) -> io::Result<(Digest, Vec<u8>)> {
    let digest = String::from_utf8_lossy(&entry.path_bytes()).parse().map_err(io::Error::other)?;
    let size = entry.size();

    let mut bytes = Vec::with_capacity(size.min(MAX_BATCHED_BLOB_BYTES) as usize);
    if entry.take(MAX_BATCHED_BLOB_BYTES).read_to_end(&mut bytes)? as u64 != size {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok((digest, bytes))
}

/// The body of a response, which fails when the server has fallen silent.
struct WatchedBody {
    chunks: Receiver<io::Result<Vec<u8>>>,
    chunk: Cursor<Vec<u8>>,
    ended: bool,
}

impl Read for WatchedBody {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if !self.ended && self.chunk.position() == self.chunk.get_ref().len() as u64 {
            self.chunk = Cursor::new(self.chunks.recv_timeout(SILENCE_LIMIT).map_err(io::Error::other)??);
            self.ended = self.chunk.get_ref().is_empty();
        }
        self.chunk.read(into)
    }
}
