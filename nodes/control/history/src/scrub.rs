//! Reads history and all blobs in small steps, so that damage is found while another copy still exists.
//!
//! A scrub only reads. History and the blob store record any damage that a read encounters, no matter which task reads.

use std::collections::VecDeque;
use std::io::{self, Read};

use crate::RunHistory;
use tidegate_store::sqlite::checksums::PAGE_BYTES;
use tidegate_store::{BlobReader, BlobStore, Digest, StoreError};

/// The approximate number of bytes that one step of a scrub reads.
pub const SCRUB_STEP_BYTES: u64 = 1 << 20;
/// The number of bytes that opening a blob counts as, because it costs a seek.
const OPENING_BYTES: u64 = 16 << 10;
const LISTED_BLOBS: u32 = 1000;

/// One pass that reads history and all blobs to detect damage.
pub struct Scrub {
    history: RunHistory,
    store: BlobStore,
    /// The next database page of history to read; `None` once all pages were read.
    page: Option<u64>,
    listed: VecDeque<Digest>,
    reading: Option<(Digest, BlobReader)>,
    /// The last blob that was read. A later pass can continue after it.
    pub after: Option<Digest>,
    /// The blobs for which the disk has returned an error. The caller drains this list.
    pub unreadable: Vec<Digest>,
}

impl Scrub {
    /// Starts a pass that skips the blobs up to and including `after`.
    pub fn new(history: RunHistory, store: BlobStore, after: Option<Digest>) -> Scrub {
        Scrub {
            history,
            store,
            page: Some(0),
            listed: VecDeque::new(),
            reading: None,
            after,
            unreadable: Vec::new(),
        }
    }

    /// Reads about `SCRUB_STEP_BYTES`, and returns `true` if anything is left to read.
    ///
    /// # Errors
    /// When the blobs cannot be listed, or history cannot be read for another reason than damage.
    pub fn step(&mut self) -> Result<bool, StoreError> {
        if let Some(page) = self.page.take() {
            let count = SCRUB_STEP_BYTES / PAGE_BYTES as u64;
            match self.history.check_pages(page, count) {
                Ok(has_more) => self.page = has_more.then_some(page + count),
                Err(error) if error.is_damaged_database() => {}
                Err(error) => return Err(error),
            }
            return Ok(true);
        }
        let mut left = SCRUB_STEP_BYTES;
        while left > 0 {
            if let Some((digest, mut reader)) = self.reading.take() {
                let mut chunk = io::BufReader::with_capacity(256 << 10, reader.by_ref().take(left));
                match io::copy(&mut chunk, &mut io::sink()) {
                    Ok(read) if read == left => {
                        self.reading = Some((digest, reader));
                        return Ok(true);
                    }
                    Ok(read) => left -= read,
                    Err(error) if error.kind() == io::ErrorKind::InvalidData => {}
                    Err(error) => self.note_unreadable(digest, &error),
                }
                self.after = Some(digest);
            } else if self.open_next()? {
                left = left.saturating_sub(OPENING_BYTES);
            } else {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Opens the next blob for reading, or skips it if it cannot be opened. Returns `false` if no blob is left.
    fn open_next(&mut self) -> Result<bool, StoreError> {
        if self.listed.is_empty() {
            self.listed =
                self.store.list_after(self.after, LISTED_BLOBS)?.iter().map(|blob| blob.digest).collect();
        }
        let Some(digest) = self.listed.pop_front() else { return Ok(false) };
        match self.store.open_blob(&digest) {
            Ok(Some(reader)) => self.reading = Some((digest, reader)),
            Ok(None) | Err(StoreError::Damaged { .. }) => {}
            Err(error) => self.note_unreadable(digest, &error),
        }
        if self.reading.is_none() {
            self.after = Some(digest);
        }
        Ok(true)
    }

    fn note_unreadable(&mut self, digest: Digest, error: &dyn std::error::Error) {
        tracing::warn!(%digest, %error, "a blob cannot be read; check the disk");
        self.unreadable.push(digest);
    }
}
