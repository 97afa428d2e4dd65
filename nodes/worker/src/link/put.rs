//! Sends blobs to a controller.

use std::{
    collections::BTreeMap,
    fs::{File, OpenOptions},
    io::{self, Cursor, Read, Seek, SeekFrom},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use tidegate_os::unix_user::FileUser;
use tidegate_store::{Digest, ScannedFolder};
use tidegate_transport::{error::BulkError, link::Link};
use tidegate_wire::bulk::{BlobData, BulkReply, BulkRequest, MAX_DATA, MAX_DIGESTS};
use tokio::sync::mpsc;

use super::{
    fetch::unexpected,
    remote::{BlobTransferError, LeaderClient, RequestFailure},
};
use crate::threads::spawn_blocking;

/// Blobs up to this size are sent together in one request.
const SMALL_BYTES: u64 = 32 << 10;
/// Pieces that are read ahead of the network.
const PIECES: usize = 4;

/// Where a blob's bytes are.
#[derive(Debug, Clone)]
pub(crate) enum ContentSource {
    Memory(Arc<[u8]>),
    /// The file at this path of a scanned folder.
    Scanned(Arc<ScannedFolder>, String),
    /// Parts of a file, one after the other.
    File(PathBuf, Vec<FilePart>),
    /// Opened with the rights of this user.
    OfUser(FileUser, Box<ContentSource>),
}

/// A part of a file, or a text in its place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FilePart {
    Bytes { from: u64, len: u64 },
    Text(String),
}

/// Contents to store, each once, with its size.
#[derive(Debug, Clone, Default)]
pub(crate) struct UploadContents(BTreeMap<Digest, (u64, ContentSource)>);

impl UploadContents {
    /// Adds content. If the calling thread acts as another user, its source is also opened as that user.
    pub(crate) fn add(&mut self, digest: Digest, len: u64, source: ContentSource) {
        let source = match FileUser::acting() {
            Some(user) => ContentSource::OfUser(user, Box::new(source)),
            None => source,
        };
        self.0.entry(digest).or_insert((len, source));
    }

    /// The total size of all contents.
    pub(crate) fn bytes(&self) -> u64 {
        self.0.values().fold(0, |sum: u64, (len, _)| sum.saturating_add(*len))
    }

    /// Reads all contents into memory. Only for few and small ones.
    pub(crate) fn read_all(&self) -> Result<Vec<serde_bytes::ByteBuf>, BlobTransferError> {
        self.0
            .iter()
            .map(|(digest, (len, source))| source.read_whole(*digest, *len).map(Into::into))
            .collect()
    }
}

impl ContentSource {
    pub(crate) fn open(&self) -> Result<Box<dyn Read + Send>, BlobTransferError> {
        match self {
            ContentSource::Memory(bytes) => Ok(Box::new(Cursor::new(bytes.clone()))),
            ContentSource::Scanned(scanned, path) => Ok(Box::new(scanned.open(path)?)),
            ContentSource::OfUser(user, source) => {
                let _acting = user.act()?;
                source.open()
            }
            ContentSource::File(path, parts) => open_parts(path, parts)
                .map_err(|error| BlobTransferError::Unreadable { path: path.clone(), error }),
        }
    }

    fn read_whole(&self, digest: Digest, len: u64) -> Result<Vec<u8>, BlobTransferError> {
        let mut bytes = Vec::new();
        self.open()?.take(len + 1).read_to_end(&mut bytes)?;
        if Digest::of(&bytes) == digest { Ok(bytes) } else { Err(BlobTransferError::Changed(digest)) }
    }
}

impl LeaderClient {
    /// Stores contents on the controller. Those that it already has are not sent.
    pub(crate) async fn put(&self, contents: &UploadContents) -> Result<(), BlobTransferError> {
        let digests: Vec<Digest> = contents.0.keys().copied().collect();
        for chunk in digests.chunks(MAX_DIGESTS) {
            let missing = self.retry(|link| missing(link, chunk.to_vec())).await?;
            let (small, large): (Vec<Digest>, Vec<Digest>) = missing
                .into_iter()
                .partition(|digest| contents.0.get(digest).is_some_and(|(len, _)| *len <= SMALL_BYTES));
            for batch in batches(&small, contents) {
                let blobs = read_batch(&batch, contents).await?;
                self.retry(|link| put_small(link, blobs.clone())).await?;
            }
            for digest in large {
                let Some((len, source)) = contents.0.get(&digest) else { continue };
                self.retry(|link| put_one(link, digest, *len, source.clone())).await?;
            }
        }
        Ok(())
    }
}

/// Groups small blobs, as many in one request as it may hold.
fn batches(small: &[Digest], contents: &UploadContents) -> Vec<Vec<Digest>> {
    let mut batches: Vec<Vec<Digest>> = Vec::new();
    let mut left = 0;
    for digest in small {
        let len = contents.0.get(digest).map_or(0, |(len, _)| *len);
        match batches.last_mut().filter(|_| len <= left) {
            Some(batch) => batch.push(*digest),
            None => {
                batches.push(vec![*digest]);
                left = MAX_DATA as u64;
            }
        }
        left -= len;
    }
    batches
}

async fn read_batch(batch: &[Digest], contents: &UploadContents) -> Result<Vec<BlobData>, BlobTransferError> {
    let sources: Vec<_> = batch
        .iter()
        .filter_map(|digest| contents.0.get(digest).map(|(len, source)| (*digest, *len, source.clone())))
        .collect();
    let read = move || {
        sources.iter().map(|(digest, len, source)| source.read_whole(*digest, *len).map(BlobData)).collect()
    };
    spawn_blocking(read).await?
}

async fn missing(link: Link, digests: Vec<Digest>) -> Result<Vec<Digest>, RequestFailure> {
    let mut stream = link.open_bulk(&BulkRequest::HasBlobs { digests }).await?;
    match stream.recv.message().await? {
        BulkReply::MissingBlobs { digests } => Ok(digests),
        reply => Err(unexpected(reply)),
    }
}

async fn put_small(link: Link, blobs: Vec<BlobData>) -> Result<(), RequestFailure> {
    let mut stream = link.open_bulk(&BulkRequest::PutSmall { blobs }).await?;
    stored(stream.recv.message().await?)
}

async fn put_one(link: Link, digest: Digest, len: u64, source: ContentSource) -> Result<(), RequestFailure> {
    let mut stream = link.open_bulk(&BulkRequest::PutBlob { digest, len }).await?;
    let (give, mut pieces) = mpsc::channel(PIECES);
    drop(spawn_blocking(move || read_pieces(&source, len, &give)));
    let mut left = len;
    while left > 0 {
        let piece: Vec<u8> = match pieces.recv().await {
            Some(Ok(piece)) => piece,
            Some(Err(error)) => return Err(error.into()),
            None => return Err(BlobTransferError::Changed(digest).into()),
        };
        left = left.saturating_sub(piece.len() as u64);
        match stream.send.message(&BlobData(piece)).await {
            Ok(()) => {}
            // The controller already has the blob, or no space for it. Its reply says which.
            Err(BulkError::Abandoned) => break,
            Err(error) => return Err(error.into()),
        }
    }
    stored(stream.recv.message().await?)
}

fn read_pieces(source: &ContentSource, len: u64, give: &mpsc::Sender<Result<Vec<u8>, BlobTransferError>>) {
    let mut reader = match source.open() {
        Ok(reader) => reader.take(len),
        Err(error) => return drop(give.blocking_send(Err(error))),
    };
    loop {
        let mut piece = vec![0; MAX_DATA];
        let mut filled = 0;
        while filled < piece.len() {
            match reader.read(&mut piece[filled..]) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return drop(give.blocking_send(Err(error.into()))),
            }
        }
        piece.truncate(filled);
        // The receiver is gone once the controller needs no more pieces.
        if filled == 0 || give.blocking_send(Ok(piece)).is_err() {
            return;
        }
    }
}

fn stored(reply: BulkReply) -> Result<(), RequestFailure> {
    match reply {
        BulkReply::Stored => Ok(()),
        reply => Err(unexpected(reply)),
    }
}

/// The parts of a file, one after the other.
pub(crate) fn open_parts(path: &Path, parts: &[FilePart]) -> io::Result<Box<dyn Read + Send>> {
    let mut all: Box<dyn Read + Send> = Box::new(io::empty());
    for part in parts {
        let next: Box<dyn Read + Send> = match part {
            FilePart::Text(text) => Box::new(Cursor::new(text.clone().into_bytes())),
            FilePart::Bytes { from, len } => {
                let mut file = open_log(path)?;
                file.seek(SeekFrom::Start(*from))?;
                Box::new(file.take(*len))
            }
        };
        all = Box::new(all.chain(next));
    }
    Ok(all)
}

/// Opens a file that a run controls. It neither follows a link nor waits for a pipe that the run has put in its place.
pub(crate) fn open_log(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_blobs_are_sent_together_as_far_as_they_fit() {
        let mut contents = UploadContents::default();
        let sizes = [200 << 10, 50 << 10, 10 << 10, 0, 256 << 10];
        let digests: Vec<Digest> = sizes
            .iter()
            .map(|len| {
                let digest = Digest::of(format!("{len}").as_bytes());
                contents.add(digest, *len, ContentSource::Memory([].into()));
                digest
            })
            .collect();
        let all = batches(&digests, &contents);
        let sums: Vec<Vec<u64>> =
            all.iter().map(|batch| batch.iter().map(|digest| contents.0[digest].0 >> 10).collect()).collect();
        assert_eq!(sums, [vec![200, 50], vec![10, 0], vec![256]]);
        assert_eq!(contents.bytes(), sizes.iter().sum::<u64>());
    }

    #[test]
    fn changed_content_is_not_sent_under_its_old_digest() {
        let mut contents = UploadContents::default();
        contents.add(Digest::of(b"then"), 4, ContentSource::Memory((*b"now!").into()));
        assert!(contents.read_all().unwrap_err().to_string().contains("changed"));
    }
}
