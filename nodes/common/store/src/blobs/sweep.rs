//! Lists the stored blobs, and removes those that are no longer needed.

use std::collections::HashSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::error::free_bytes;
use super::writer::{TOUCH_AFTER, WriteRequest, unix_seconds};
use super::{BlobStore, StoreError};
use crate::Digest;

/// A stored blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlobInfo {
    pub digest: Digest,
    /// The size in bytes.
    pub size: u64,
    /// When the blob was last stored, in seconds since 1970. May be up to ten minutes too early.
    pub touched: u64,
}

/// The number and total size of removed blobs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RemovedBlobs {
    pub blobs: u64,
    pub bytes: u64,
}

/// The content and activity of a blob store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BlobUsage {
    /// The number of blobs in the database.
    pub small_blobs: u64,
    pub small_bytes: u64,
    /// The number of blobs with a file of their own.
    pub file_blobs: u64,
    pub file_bytes: u64,
    /// Bytes that can still be written to the store's file system.
    pub free_bytes: u64,
    /// Small blobs that were written since the store was opened, including those that were stored already.
    pub puts: u64,
    /// Commits since the store was opened. Concurrent writes share a commit.
    pub commits: u64,
}

/// The number of blobs that one query reads or removes.
const PAGE: u32 = 1000;

impl BlobStore {
    /// Returns the number and size of the stored blobs, and other statistics.
    ///
    /// # Errors
    /// When the free space of the file system cannot be read.
    pub fn usage(&self) -> Result<BlobUsage, StoreError> {
        let counters = &self.inner.counters;
        let files = &self.inner.files;
        Ok(BlobUsage {
            small_blobs: counters.blobs.load(Relaxed),
            small_bytes: counters.bytes.load(Relaxed),
            file_blobs: files.blobs.load(Relaxed),
            file_bytes: files.bytes.load(Relaxed),
            free_bytes: free_bytes(self.folder())
                .map_err(|error| StoreError::io("ask for the free space of", self.folder(), error))?,
            puts: counters.puts.load(Relaxed),
            commits: counters.commits.load(Relaxed),
        })
    }

    /// Calls `visit` for every blob, in no particular order. Blobs that are stored or removed at the same time may be missed.
    ///
    /// # Errors
    /// When the database or a folder cannot be read.
    pub fn for_each(&self, mut visit: impl FnMut(BlobInfo)) -> Result<(), StoreError> {
        let mut after = None;
        loop {
            // Read in pages, because a long read transaction would keep the write-ahead log from being truncated.
            let page = self.inner.small.list_page(after, PAGE)?;
            after = page.last().map(|(digest, _, _)| *digest);
            let last = page.len() < PAGE as usize;
            for (digest, size, touched) in page {
                visit(BlobInfo { digest, size, touched });
            }
            if last {
                break;
            }
        }
        self.inner.files.walk(|digest, size, touched| visit(BlobInfo { digest, size, touched }))
    }

    /// Returns the `digests` that are not stored here, in the same order. The others get the current time of storing,
    /// so that no sweep removes them before the caller has submitted a run that refers to them.
    ///
    /// # Errors
    /// When the database or a file cannot be read or written.
    pub fn hold(&self, digests: &[Digest]) -> Result<Vec<Digest>, StoreError> {
        let young = unix_seconds().saturating_sub(TOUCH_AFTER.as_secs());
        let mut missing: HashSet<Digest> = HashSet::new();
        let mut old = Vec::new();
        for digest in digests {
            match self.inner.small.touched_at(digest)? {
                Some(touched) if touched >= young => {}
                Some(_) => old.push(*digest),
                None if self.inner.files.touch(digest)? => {}
                None => {
                    missing.insert(*digest);
                }
            }
        }
        if !old.is_empty() {
            // A sweep may have removed blobs since the first check, so count only those that the writer still finds.
            missing.extend(old.iter().copied());
            let touched: Vec<Digest> = self.wait_for(|done| WriteRequest::Touch { digests: old, done })?;
            for digest in &touched {
                missing.remove(digest);
            }
        }
        Ok(digests.iter().copied().filter(|digest| missing.contains(digest)).collect())
    }

    /// Removes the given blobs, except those that were stored again within `untouched_for`.
    ///
    /// The exception protects blobs that a client has just found in the store and is about to refer to. Use at least twenty
    /// minutes, because the time of storing has a precision of ten minutes, or [`Duration::ZERO`] to remove all.
    ///
    /// # Errors
    /// When the database or a file cannot be written. Some of the blobs may be removed then.
    pub fn remove(&self, digests: &[Digest], untouched_for: Duration) -> Result<RemovedBlobs, StoreError> {
        let mut removed = RemovedBlobs::default();
        for digest in digests {
            if let Some(size) = self.inner.files.remove(digest, untouched_for)? {
                removed.add(size);
            }
        }
        for digests in digests.chunks(PAGE as usize) {
            let digests = digests.to_vec();
            let blobs = self.wait_for(|done| WriteRequest::Remove { digests, untouched_for, done })?;
            blobs.into_iter().for_each(|(_, size)| removed.add(size));
        }
        Ok(removed)
    }

    /// Returns `true` if a client may be about to refer to the large blob `digest`, or a backup may be about to send
    /// it.
    pub fn is_wanted(&self, digest: &Digest) -> bool {
        self.inner.files.is_wanted(digest)
    }

    /// Forgets that a client wanted a large blob, unless that was within the last `age`.
    pub fn forget_wanted(&self, digest: &Digest, age: Duration) {
        self.inner.files.forget_wanted(digest, age);
    }

    /// Removes a large blob, however recently it was stored, unless it is wanted. Returns `true` if it is gone.
    pub fn remove_unless_wanted(&self, digest: &Digest) -> Result<bool, StoreError> {
        self.inner.files.remove_unless_wanted(digest)
    }

    /// Returns a guard that marks all large blobs as wanted, so that only sweeps remove blobs until it is dropped.
    pub fn keep_for_backup(&self) -> std::sync::Arc<()> {
        self.inner.files.backups.clone()
    }

    /// Removes all blobs for which `keep` is false, except those that were stored within `untouched_for`.
    ///
    /// # Errors
    /// As [`remove`](Self::remove) and [`for_each`](Self::for_each).
    pub fn sweep(
        &self,
        untouched_for: Duration,
        mut keep: impl FnMut(&Digest) -> bool,
    ) -> Result<RemovedBlobs, StoreError> {
        self.drop_expired_parts()?;
        for digest in self.inner.files.all_quarantined()? {
            if !keep(&digest) {
                self.inner.files.remove_quarantined(&digest);
            }
        }
        let mut unwanted = Vec::new();
        self.for_each(|blob| {
            if !keep(&blob.digest) {
                unwanted.push(blob.digest);
            }
        })?;
        self.remove(&unwanted, untouched_for)
    }

    /// Removes the parts of broken transfers, and the oldest blobs until the store has at most `max_bytes`. For caches.
    ///
    /// # Errors
    /// As [`remove`](Self::remove) and [`for_each`](Self::for_each).
    pub fn shrink_to(&self, max_bytes: u64) -> Result<RemovedBlobs, StoreError> {
        self.drop_idle_parts(Duration::ZERO, None)?;
        let mut blobs = Vec::new();
        self.for_each(|blob| blobs.push(blob))?;
        blobs.sort_unstable_by_key(|blob| (blob.touched, blob.digest));
        let mut total: u64 = blobs.iter().map(|blob| blob.size).sum();
        let mut oldest = Vec::new();
        for blob in blobs {
            if total <= max_bytes {
                break;
            }
            total -= blob.size;
            oldest.push(blob.digest);
        }
        self.remove(&oldest, Duration::ZERO)
    }
}

impl RemovedBlobs {
    fn add(&mut self, size: u64) {
        self.blobs += 1;
        self.bytes += size;
    }
}
