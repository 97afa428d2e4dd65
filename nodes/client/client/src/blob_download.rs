//! Downloads blobs. If a controller fails, the download continues from another one.

mod batch;

use crate::background_reader::{SILENCE_LIMIT, read_in_background};
use crate::client::Client;
use crate::error::ClientError;
use crate::follow::{RETRY_PAUSE, RETRY_TIMEOUT};
use crate::request::ApiRequest;
use crate::transfer::CountingReader;
use std::io::{self, Cursor, Read};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use tidegate_api::format_size;
use tidegate_store::{BlobVisitor, Digest, DigestWriter, MaterializeError, ResumableSource, StoreError};
use ureq::http::Method;

/// How long a server may take to check a blob, and to fetch it from another one.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(3600);

/// A source of blobs that downloads them from the server, on any number of threads. The code that writes the blobs checks
/// their digests.
pub struct SharedServerBlobs<'a> {
    pub client: &'a Client,
    /// A callback that is called with the length of each received chunk, in bytes, on any of the threads.
    pub received: &'a (dyn Fn(u64) + Sync),
}

impl SharedServerBlobs<'_> {
    /// Opens a file of a datastore for reading from byte `offset`, like a blob. The server always sends the file from
    /// its first byte, so the bytes before `offset` are received and discarded.
    pub fn read_data_file(
        &self,
        path: &str,
        below: &str,
        offset: u64,
    ) -> Result<Box<dyn Read + '_>, StoreError> {
        let failed = |error| StoreError::Source(Arc::new(error));
        let mut bytes = self.client.data_file(path, below).map_err(io::Error::other).map_err(failed)?;
        io::copy(&mut bytes.by_ref().take(offset), &mut io::sink()).map_err(failed)?;
        Ok(Box::new(CountingReader { bytes, count: self.received }))
    }
}

impl ResumableSource for SharedServerBlobs<'_> {
    fn read_from(&self, digest: &Digest, offset: u64) -> Result<Option<Box<dyn Read + '_>>, StoreError> {
        read_blob(self.client, digest, offset, self.received)
    }

    fn read_batch(&self, digests: &[Digest], visit: &mut BlobVisitor<'_>) -> Result<(), MaterializeError> {
        batch::read(self.client, digests, &mut |digest, bytes| {
            (self.received)(bytes.len() as u64);
            visit(digest, bytes)
        })
    }

    fn report_damage(&self, digest: &Digest) -> Result<(), StoreError> {
        have_repaired(self.client, digest)
    }
}

fn read_blob<'a>(
    client: &'a Client,
    digest: &Digest,
    offset: u64,
    received: &'a dyn Fn(u64),
) -> Result<Option<Box<dyn Read + 'a>>, StoreError> {
    if offset > 0 {
        (client.sender.notify)(format!("resuming the download of a file after {}", format_size(offset)));
    }
    match BlobDownload::open_with(client, digest, offset, Some("never")) {
        Ok(blob) => Ok(Some(Box::new(CountingReader { bytes: blob, count: received }))),
        Err(ClientError::Refused(problem)) if problem.status == 404 => Ok(None),
        Err(failure) => Err(StoreError::Source(Arc::new(io::Error::other(failure)))),
    }
}

/// Requests that the server check its copy of a blob, and replace the copy if it is damaged.
fn have_repaired(client: &Client, digest: &Digest) -> Result<(), StoreError> {
    (client.sender.notify)(
        "a file has arrived damaged; asking the server to check and repair its copy".to_owned(),
    );
    let path = format!("/blobs/{digest}");
    let request = ApiRequest {
        verify: Some("first"),
        server_wait: REPAIR_TIMEOUT,
        ..client.request(Method::GET, &path, &[])
    };
    client
        .sender
        .send(&request, |_| Ok(()))
        .map_err(|failure| StoreError::Source(Arc::new(io::Error::other(failure))))
}

/// A reader that downloads one blob. It fails if no data has arrived for `RETRY_TIMEOUT`.
pub struct BlobDownload<'a> {
    client: &'a Client,
    path: String,
    /// The value of the request header that selects when the server checks the digest.
    verify: Option<&'static str>,
    /// Position in the blob: bytes received or skipped.
    offset: u64,
    chunk: Cursor<Vec<u8>>,
    /// The body that is being received, and the index of its server.
    connection: Option<(Receiver<io::Result<Vec<u8>>>, usize)>,
    last_received: Instant,
    ended: bool,
    /// The expected digest, and the running digest of the bytes so far. `None` if the caller verifies the bytes.
    check: Option<(Digest, DigestWriter)>,
}

impl<'a> BlobDownload<'a> {
    /// Requests the blob from byte `offset` on. If that is 0, reading to the end also checks the digest.
    pub fn open(client: &'a Client, digest: &Digest, offset: u64) -> Result<BlobDownload<'a>, ClientError> {
        BlobDownload::open_with(client, digest, offset, None)
    }

    fn open_with(
        client: &'a Client,
        digest: &Digest,
        offset: u64,
        verify: Option<&'static str>,
    ) -> Result<BlobDownload<'a>, ClientError> {
        let path = format!("/blobs/{digest}");
        let chunk = Cursor::default();
        let mut blob = BlobDownload {
            client,
            path,
            verify,
            offset,
            chunk,
            connection: None,
            last_received: Instant::now(),
            ended: false,
            check: (offset == 0 && verify.is_none()).then(|| (*digest, DigestWriter::new())),
        };
        blob.connect()?;
        Ok(blob)
    }

    /// Requests the blob from the current offset. Retries after transient errors, because a server may be restarting.
    fn connect(&mut self) -> Result<(), ClientError> {
        let mut first_failure = true;
        loop {
            match self.client.get_from(&self.path, self.offset, self.verify) {
                Ok((response, server)) => {
                    self.connection = Some((read_in_background(response), server));
                    return Ok(());
                }
                Err(failure)
                    if failure.is_transient()
                        && self.last_received.elapsed() < self.client.restart_timeout() =>
                {
                    if std::mem::take(&mut first_failure) {
                        self.client.report_retries(&failure);
                    }
                    std::thread::sleep(RETRY_PAUSE);
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Adds the current chunk to the running digest, and verifies the digest at the end of the blob. The server's own
    /// check is not enough: the server aborts a damaged blob, but the download then resumes after the damaged bytes.
    fn check_chunk(&mut self) -> io::Result<()> {
        let Some((expected, actual)) = &mut self.check else { return Ok(()) };
        actual.update(self.chunk.get_ref());
        if self.ended && actual.clone().finish() != *expected {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("blob {expected} has arrived damaged"),
            ));
        }
        Ok(())
    }

    /// Receives the next chunk, reconnecting if necessary. Returns an empty chunk at the end of the blob.
    fn next_chunk(&mut self) -> io::Result<Vec<u8>> {
        loop {
            let Some((chunks, server)) = &self.connection else {
                self.connect().map_err(io::Error::other)?;
                continue;
            };
            let server = *server;
            let broken = match chunks.recv_timeout(SILENCE_LIMIT) {
                Ok(Ok(chunk)) => {
                    self.offset += chunk.len() as u64;
                    self.last_received = Instant::now();
                    return Ok(chunk);
                }
                Ok(Err(error)) => error,
                Err(RecvTimeoutError::Timeout)
                    if self.last_received.elapsed() < RETRY_TIMEOUT && !self.client.should_leave(server) =>
                {
                    continue;
                }
                Err(_) => io::Error::other("the server has stopped answering"),
            };
            if self.last_received.elapsed() >= RETRY_TIMEOUT {
                return Err(broken);
            }
            self.connection = None;
            self.client.switch_from(server);
            std::thread::sleep(RETRY_PAUSE);
        }
    }
}

impl Read for BlobDownload<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if !self.ended && self.chunk.position() == self.chunk.get_ref().len() as u64 {
            self.chunk = Cursor::new(self.next_chunk()?);
            self.ended = self.chunk.get_ref().is_empty();
            self.check_chunk()?;
        }
        self.chunk.read(into)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::servers::Servers;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::thread::JoinHandle;

    /// A controller that sends one answer and exits. Returns its URL and the request it received.
    fn controller(response: &'static str) -> (String, JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let request = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let head = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = head.take_while(|line| !line.is_empty()).collect();
            stream.write_all(response.as_bytes()).unwrap();
            head.join("\n").to_lowercase()
        });
        (url, request)
    }

    fn read_from(second: &'static str) -> (io::Result<String>, String) {
        let (first, _) = controller("HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nhello");
        let (next, request) = controller(second);
        let client = Client::of(Servers::new(vec![first, next]).unwrap(), None);
        let text = io::read_to_string(BlobDownload::open(&client, &Digest::of(b"helloworld"), 0).unwrap());
        (text, request.join().unwrap())
    }

    #[test]
    fn interrupted_download_resumes_on_another_controller() {
        let rest = "HTTP/1.1 206 Partial Content\r\ncontent-length: 5\r\n\r\nworld";
        let (text, request) = read_from(rest);
        assert_eq!(text.unwrap(), "helloworld");
        assert!(request.contains("range: bytes=5-"), "{request}");
        // HTTP lets a server or a proxy ignore the range, and send the whole blob.
        assert_eq!(
            read_from("HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nhelloworld").0.unwrap(),
            "helloworld"
        );
    }

    #[test]
    fn resumed_download_detects_corruption() {
        let (text, _) = read_from("HTTP/1.1 206 Partial Content\r\ncontent-length: 5\r\n\r\nw0rld");
        assert_eq!(text.unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
