//! Writes the stream of a backup: the approximate number of bytes that follow, the content that the receiver does not
//! have, and the manifest.

use std::fs::File;
use std::io::{self, Read, Seek, Write};

use super::{BackupLoss, BackupManifest, BackupSubject, CONTENT_RECORD, FORMAT, MANIFEST_RECORD};
use crate::{BlobInfo, BlobStore, Digest};

/// The size of the chunks into which state and history are split, so that only the changed ones are sent again.
const CHUNK_BYTES: u64 = 256 << 10;
/// The maximum number of losses that the manifest names, since it has a size limit.
const MAX_LOSSES: usize = 100;
/// The maximum number of lost blobs from an earlier backup that the manifest names. All such blobs are kept, but the
/// files of trees beyond this limit may not be.
const MAX_RESCUED: usize = 500_000;

/// The operations that the sender of a backup needs from its cluster. Calls block.
pub trait BackupRepair: Send {
    /// Replaces a blob that cannot be read with the copy of another controller. Returns `true` if that has worked.
    fn fetch(&self, digest: Digest) -> bool;

    /// Selects the blobs that a run or an asset needs, unless their loss was acknowledged.
    ///
    /// # Errors
    /// When that cannot be found out.
    fn select_losses(&self, digests: Vec<Digest>) -> io::Result<Vec<BackupLoss>>;
}

/// The data of a cluster at one log entry, from which a backup is sent.
pub struct BackupSource {
    pub subject: BackupSubject,
    pub keys: Vec<u8>,
    pub state: Vec<u8>,
    pub history: File,
    pub store: BlobStore,
    /// The blobs of the store.
    pub blobs: Vec<BlobInfo>,
    /// The blobs that are referred to, and that no controller has.
    pub lost: Vec<Digest>,
    /// A guard that keeps replaced checkpoints until they are sent; see [`BlobStore::keep_for_backup`].
    pub kept: std::sync::Arc<()>,
    pub repair: Box<dyn BackupRepair>,
}

struct BackupStream<'a, W> {
    out: W,
    present: &'a [[u8; 32]],
}

impl BackupSource {
    /// Writes the stream. `present` has the digests of what the receiver has, in ascending order. Returns the
    /// number of needed blobs that the backup lacks.
    ///
    /// # Errors
    /// When `out` fails, or history cannot be read.
    pub fn send(mut self, present: &[u8], out: impl Write) -> io::Result<u64> {
        let mut stream = BackupStream { out, present: present.as_chunks().0 };
        let is_missing = |digest: &Digest| !stream.has(digest);
        let mut bytes: u64 =
            self.blobs.iter().filter(|blob| is_missing(&blob.digest)).map(|blob| blob.size).sum();
        let mut count = |digest, chunk: &[u8]| {
            bytes += if is_missing(&digest) { chunk.len() as u64 } else { 0 };
            Ok(())
        };
        cut(self.state.as_slice(), &mut count)?;
        cut(&self.history, &mut count)?;
        self.history.rewind()?;
        stream.out.write_all(&bytes.to_le_bytes())?;

        let keys = stream.send_chunks(self.keys.as_slice())?;
        let state = stream.send_chunks(self.state.as_slice())?;
        let history = stream.send_chunks(&self.history)?;
        // List lost blobs too, so that the backup keeps any copy that it already has.
        let mut all: Vec<Digest> = self.blobs.iter().map(|blob| blob.digest).collect();
        all.extend(&self.lost);
        all.sort_unstable();
        all.dedup();
        let mut list = Vec::new();
        let mut missing = Vec::new();
        for digest in all {
            let is_sent = stream.has(&digest)
                || stream.send_blob(&self.store, digest)?
                || (self.repair.fetch(digest) && stream.send_blob(&self.store, digest)?);
            if is_sent {
                list.extend(digest.as_bytes());
            } else {
                missing.push(digest);
            }
        }
        let blobs = stream.send_chunks(list.as_slice())?;

        let rescued = self.lost.into_iter().filter(|digest| stream.has(digest)).take(MAX_RESCUED).collect();
        let lost = missing.len() as u64;
        let mut losses = self.repair.select_losses(missing)?;
        let needed = losses.len() as u64;
        losses.truncate(MAX_LOSSES);
        let subject = self.subject;
        let manifest = BackupManifest {
            format: FORMAT,
            subject,
            keys,
            state,
            history,
            blobs,
            lost,
            needed,
            losses,
            rescued,
        };
        let json = serde_json::to_string_pretty(&manifest)? + "\n";
        let text = format!("{}\n{json}", Digest::of(json.as_bytes()));
        stream.begin(MANIFEST_RECORD, Digest::of(text.as_bytes()), text.len() as u64)?;
        stream.out.write_all(text.as_bytes())?;
        stream.out.flush()?;
        Ok(needed)
    }
}

impl<W: Write> BackupStream<'_, W> {
    fn has(&self, digest: &Digest) -> bool {
        self.present.binary_search(digest.as_bytes()).is_ok()
    }

    fn begin(&mut self, kind: u8, digest: Digest, length: u64) -> io::Result<()> {
        self.out.write_all(&[&[kind][..], digest.as_bytes(), &length.to_le_bytes()].concat())
    }

    fn send_chunks(&mut self, part: impl Read) -> io::Result<Vec<Digest>> {
        cut(part, |digest, chunk| {
            if self.has(&digest) {
                return Ok(());
            }
            self.begin(CONTENT_RECORD, digest, chunk.len() as u64)?;
            self.out.write_all(chunk)
        })
    }

    /// Sends the blob `digest`, and returns whether it was sent completely. A read error only gives `false`, because
    /// one damaged blob must not keep a cluster from having a backup.
    fn send_blob(&mut self, store: &BlobStore, digest: Digest) -> io::Result<bool> {
        let lost = |error: &dyn std::fmt::Display| {
            tracing::warn!(%digest, %error, "a blob cannot be read for a backup");
            false
        };
        let mut blob = match store.open_blob(&digest) {
            Ok(Some(blob)) => blob,
            Ok(None) => return Ok(lost(&"it is not stored")),
            Err(error) => return Ok(lost(&error)),
        };
        let mut left = blob.len();
        self.begin(CONTENT_RECORD, digest, left)?;
        while left > 0 {
            let mut chunk = vec![0; left.min(CHUNK_BYTES) as usize];
            if let Err(error) = blob.read_exact(&mut chunk) {
                // Pad the record to its declared length. The receiver then discards it because its digest does not
                // match.
                io::copy(&mut io::repeat(0).take(left), &mut self.out)?;
                return Ok(lost(&error));
            }
            self.out.write_all(&chunk)?;
            left -= chunk.len() as u64;
        }
        Ok(true)
    }
}

/// Splits `part` into chunks, passes each with its digest to `take`, and returns the digests.
fn cut(
    mut part: impl Read,
    mut take: impl FnMut(Digest, &[u8]) -> io::Result<()>,
) -> io::Result<Vec<Digest>> {
    let mut digests = Vec::new();
    let mut chunk = Vec::new();
    while part.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)? > 0 {
        let digest = Digest::of(&chunk);
        take(digest, &chunk)?;
        digests.push(digest);
        chunk.clear();
    }
    Ok(digests)
}
