//! Stores blobs by their digest in a local folder.
//!
//! ```text
//! small.db    blobs up to 64 KiB in one table; one thread commits all waiting writes together
//! blobs/ab/…  larger blobs, one file each, named by their digest
//! incoming/   files that are being written, and the parts of broken transfers
//! damaged/    files that no longer match their digest, until their blob is stored again or no longer needed
//! lock        locked while the store is open
//! ```

mod error;
mod files;
mod incoming;
mod list;
mod nearby;
mod parts;
mod reader;
mod small;
mod sweep;
mod writer;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod transfer_tests;

use std::fmt;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{self, SyncSender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

pub(crate) use crate::{FolderLock, StoreError};
pub use error::shows_damage;
pub use files::sync_folder;
pub use nearby::{HandedFile, NearbyStore};
pub use reader::BlobReader;
pub use sweep::{BlobInfo, BlobUsage, RemovedBlobs};

use crate::Digest;
use files::BlobFiles;
use incoming::{IncomingFile, check_digest};
use parts::{KEEP_PARTS_WHEN_FULL, OpenParts};
use small::SmallBlobs;
use writer::{BlobWriter, Counters, WriteCallback, WriteRequest};

/// Options of a blob store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreOptions {
    /// Whether acknowledged blobs survive a power failure. A cache does not need this: it is faster without, and starts
    /// empty if a power failure damages its database.
    pub durable: bool,
    /// The maximum size in bytes of a blob that goes into the database. Larger blobs get a file each.
    pub small_limit: usize,
    /// The number of bytes that must stay free, so that other users of the disk, such as the log, can continue. Writes
    /// that would leave less are refused. Use at least a few megabytes, because removing small blobs needs space too.
    pub keep_free: u64,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self { durable: true, small_limit: 64 << 10, keep_free: 32 << 20 }
    }
}

/// The maximum number of requests that wait for the writer. When the queue is full, callers block.
const QUEUE: usize = 4096;

const CHUNK: usize = 256 << 10;

/// A store of blobs by their digest. Handles are cheap to clone and can be used by any thread. Calls block.
#[derive(Clone)]
pub struct BlobStore {
    inner: Arc<SharedStore>,
}

struct SharedStore {
    folder: PathBuf,
    options: StoreOptions,
    files: Arc<BlobFiles>,
    parts: OpenParts,
    small: SmallBlobs,
    counters: Arc<Counters>,
    /// The queue of the writer thread. It is dropped with the last handle, which ends that thread.
    queue: Option<SyncSender<WriteRequest>>,
    writer: Mutex<Option<JoinHandle<()>>>,
    _lock: FolderLock,
}

impl BlobStore {
    /// Opens the store in `folder` and creates it if necessary. Only one process can have it open.
    ///
    /// # Errors
    /// [`StoreError::InUse`], [`StoreError::Format`], or an error of the operating system or the database.
    pub fn open(folder: impl Into<PathBuf>, options: StoreOptions) -> Result<Self, StoreError> {
        let folder = folder.into();
        make_private(&folder)?;
        let lock = FolderLock::take(&folder)?;
        let files = BlobFiles::open(&folder, options.durable, options.keep_free)?;
        let path = folder.join("small.db");
        let db = open_database(&path, options.durable)?;
        if options.durable {
            sync_folder(&folder)?;
            folder.parent().filter(|parent| !parent.as_os_str().is_empty()).map_or(Ok(()), sync_folder)?;
        }
        let writer = BlobWriter::new(db, path.clone(), folder.clone(), options.keep_free)?;
        let counters = writer.counters();
        let (queue, work) = mpsc::sync_channel(QUEUE);
        let thread = thread::Builder::new()
            .name("blob-writer".into())
            .spawn(move || writer.run(work))
            .map_err(|error| StoreError::io("start the writer of", &folder, error))?;
        let inner = SharedStore {
            small: SmallBlobs::new(path),
            folder,
            options,
            files: Arc::new(files),
            parts: OpenParts::default(),
            counters,
            queue: Some(queue),
            writer: Mutex::new(Some(thread)),
            _lock: lock,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    pub fn folder(&self) -> &Path {
        &self.inner.folder
    }

    /// Checks that the disk has space for new blobs.
    ///
    /// # Errors
    /// [`StoreError::DiskFull`] if fewer bytes are free than [`StoreOptions::keep_free`]. All writes are refused then.
    pub fn check_disk_space(&self) -> Result<(), StoreError> {
        self.check_disk_space_for(0)
    }

    /// Checks that the disk has space for `bytes` more. If not, it first removes the parts of broken transfers.
    ///
    /// # Errors
    /// [`StoreError::DiskFull`] if less than [`StoreOptions::keep_free`] would remain.
    pub fn check_disk_space_for(&self, bytes: u64) -> Result<(), StoreError> {
        self.make_space(bytes, None)
    }

    /// Checks that the disk has space for the remaining `bytes` of the part `name`. If not, it first removes the parts
    /// of other broken transfers.
    ///
    /// # Errors
    /// As [`check_disk_space_for`](Self::check_disk_space_for).
    pub fn check_disk_space_for_part(&self, name: Digest, bytes: u64) -> Result<(), StoreError> {
        self.make_space(bytes, Some(name))
    }

    /// Returns the size of the largest blob for which the disk has space, in bytes.
    ///
    /// # Errors
    /// The file system does not report its free space.
    pub fn measure_usable_space(&self) -> Result<u64, StoreError> {
        let folder = &self.inner.folder;
        let free = error::free_bytes(folder)
            .map_err(|error| StoreError::io("ask for the free space of", folder, error))?;
        Ok(free.saturating_sub(self.inner.options.keep_free))
    }

    /// Checks for what keeps blobs from being stored although enough bytes are free.
    ///
    /// # Errors
    /// The store has stopped after a write error, or its file system has no inodes left.
    pub fn check_writable(&self) -> Result<(), StoreError> {
        let folder = &self.inner.folder;
        match self.inner.counters.stopped.get() {
            Some(cause) => Err(StoreError::Stopped { folder: folder.clone(), cause: cause.clone() }),
            None if error::lacks_inodes(folder) => Err(StoreError::disk_full(folder)),
            None => Ok(()),
        }
    }

    fn make_space(&self, bytes: u64, kept_part: Option<Digest>) -> Result<(), StoreError> {
        let check = || error::check_free_space(&self.inner.folder, self.inner.options.keep_free, bytes);
        // In a cache, drop idle partial blobs immediately: most belong to canceled runs, and must not delay the next
        // run.
        let idle = if self.inner.options.durable { KEEP_PARTS_WHEN_FULL } else { Duration::ZERO };
        check().or_else(|_| self.drop_idle_parts(idle, kept_part).and_then(|()| check()))
    }

    /// Stores a blob. In a durable store it is synced when this returns.
    ///
    /// # Errors
    /// [`StoreError::DiskFull`] or another write error. Nothing is stored then.
    pub fn put(&self, bytes: impl Into<Vec<u8>>) -> Result<Digest, StoreError> {
        let mut digests = self.put_many(vec![bytes.into()])?;
        Ok(digests.remove(0))
    }

    /// Stores several blobs, the small ones in one commit, and returns their digests in the same order.
    ///
    /// # Errors
    /// As [`put`](Self::put). Some of the large blobs may be stored then.
    pub fn put_many(&self, blobs: Vec<Vec<u8>>) -> Result<Vec<Digest>, StoreError> {
        let (digests, small) = self.put_large(blobs)?;
        if !small.is_empty() {
            self.wait_for(|done| WriteRequest::Put { blobs: small, done })?;
        }
        Ok(digests)
    }

    /// Stores a stream of up to `limit` bytes without keeping a large blob in memory.
    ///
    /// # Errors
    /// [`StoreError::Mismatch`] if the digest is not `expected`, [`StoreError::TooLarge`], [`StoreError::Source`] if reading
    /// fails, or a write error. Nothing is stored then.
    pub fn put_stream(
        &self,
        mut reader: impl Read,
        expected: Option<Digest>,
        limit: u64,
    ) -> Result<(Digest, u64), StoreError> {
        self.put_read(&mut reader, expected, limit)
    }

    fn put_read(
        &self,
        reader: &mut dyn Read,
        expected: Option<Digest>,
        limit: u64,
    ) -> Result<(Digest, u64), StoreError> {
        let mut start = Vec::new();
        let read = (&mut *reader).take(self.small_limit() as u64 + 1).read_to_end(&mut start);
        if read.map_err(|error| StoreError::Source(error.into()))? as u64 > limit {
            return Err(StoreError::TooLarge { limit });
        }
        if start.len() <= self.small_limit() {
            return self.put_expected(start, expected);
        }
        let new = self.inner.files.temporary_name();
        let mut incoming = IncomingFile::open(&new.0, self.inner.options)?;
        incoming.append_all(&mut start.as_slice().chain(reader), limit)?;
        let (digest, length) = incoming.finish()?;
        check_digest(expected.unwrap_or(digest), digest)?;
        self.inner.files.install_checked(&new.0, digest)?;
        Ok((digest, length))
    }

    /// Returns the blob's bytes, checked against its digest, or `None` if it is not stored here.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] if the content does not match the digest, or a read error.
    pub fn get(&self, digest: &Digest) -> Result<Option<Vec<u8>>, StoreError> {
        if let Some(bytes) = self.inner.small.get(digest)? {
            return Ok(Some(bytes));
        }
        let Some(mut reader) = self.open_large(digest)? else { return Ok(None) };
        let mut bytes = Vec::with_capacity(usize::try_from(reader.len()).unwrap_or(0));
        reader.read_to_end(&mut bytes).map_err(|error| self.read_error(digest, error))?;
        Ok(Some(bytes))
    }

    /// Reads the small, intact blobs among `digests` in one transaction. Use [`get`](Self::get) for the others.
    ///
    /// # Errors
    /// A read error.
    pub fn visit_small(
        &self,
        digests: &[Digest],
        visit: &mut dyn FnMut(Digest, &[u8]),
    ) -> Result<(), StoreError> {
        self.inner.small.visit_intact(digests, visit)
    }

    /// Reads a blob, and returns `true` if it is stored here and intact. A damaged blob is quarantined.
    ///
    /// # Errors
    /// A read error.
    pub fn check(&self, digest: &Digest) -> Result<bool, StoreError> {
        let read = self.open_blob(digest).and_then(|reader| {
            let Some(reader) = reader else { return Ok(false) };
            let read = io::copy(&mut io::BufReader::with_capacity(CHUNK, reader), &mut io::sink());
            read.map(|_| true).map_err(|error| self.read_error(digest, error))
        });
        if matches!(read, Err(StoreError::Damaged { .. })) { Ok(false) } else { read }
    }

    /// Returns the file that has the damaged copy of a blob, or `None` if no damage is known or the blob was stored
    /// again.
    pub fn quarantined(&self, digest: &Digest) -> Option<PathBuf> {
        self.inner.files.quarantined(digest).or_else(|| self.inner.small.quarantine_path(digest))
    }

    /// Returns the blobs that were found damaged, and have not been stored again.
    ///
    /// # Errors
    /// When their directory cannot be read.
    pub fn all_quarantined(&self) -> Result<Vec<Digest>, StoreError> {
        let mut digests = self.inner.files.all_quarantined()?;
        digests.extend(self.inner.small.all_quarantined());
        digests.sort_unstable();
        Ok(digests)
    }

    /// Returns how long ago a large blob of a cache was hashed, or `None` if it was not, or if its file has changed
    /// since.
    pub fn checked_ago(&self, digest: &Digest) -> Option<Duration> {
        self.inner.files.time_since_check(digest)
    }

    fn read_error(&self, digest: &Digest, error: io::Error) -> StoreError {
        error
            .downcast()
            .unwrap_or_else(|error| StoreError::io("read", &self.inner.files.place(digest), error))
    }

    /// Opens a blob for reading. Returns `None` if it is not stored here.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] for a damaged small blob, or a read error. [`BlobReader`] checks large blobs.
    pub fn open_blob(&self, digest: &Digest) -> Result<Option<BlobReader>, StoreError> {
        if let Some(bytes) = self.inner.small.get(digest)? {
            return Ok(Some(BlobReader::of_memory(bytes)));
        }
        self.open_large(digest)
    }

    fn open_large(&self, digest: &Digest) -> Result<Option<BlobReader>, StoreError> {
        let files = &self.inner.files;
        let Some((file, _)) = files.open_file(&files.place(digest))? else { return Ok(None) };
        let found = file.metadata().map_err(|error| self.read_error(digest, error))?;
        Ok(Some(BlobReader::from_file(file, found, *digest, files.clone())))
    }

    /// Returns the blob's size in bytes, or `None` if it is not stored here.
    ///
    /// # Errors
    /// A read error.
    pub fn len(&self, digest: &Digest) -> Result<Option<u64>, StoreError> {
        match self.inner.small.len(digest)? {
            Some(length) => Ok(Some(length)),
            None => self.inner.files.len(digest),
        }
    }

    /// Returns the `digests` that are not stored here, in the same order.
    ///
    /// # Errors
    /// A read error.
    pub fn find_missing(&self, digests: &[Digest]) -> Result<Vec<Digest>, StoreError> {
        let mut missing = Vec::new();
        for digest in digests {
            if self.len(digest)?.is_none() {
                missing.push(*digest);
            }
        }
        Ok(missing)
    }

    /// Returns the maximum size in bytes of a blob that goes into the database, and so shares commits with others.
    pub(crate) fn small_limit(&self) -> usize {
        self.inner.options.small_limit
    }

    /// Writes a stream to a file that is removed when it is closed.
    pub(crate) fn keep_temporarily(&self, from: impl Read) -> Result<fs::File, StoreError> {
        self.inner.files.keep_temporarily(from)
    }

    /// Returns the path of a large blob's file, or `None` if there is none, as for small blobs.
    pub fn file_of(&self, digest: &Digest) -> Option<PathBuf> {
        Some(self.inner.files.place(digest)).filter(|place| place.exists())
    }

    fn put_expected(&self, bytes: Vec<u8>, expected: Option<Digest>) -> Result<(Digest, u64), StoreError> {
        let actual = Digest::of(&bytes);
        check_digest(expected.unwrap_or(actual), actual)?;
        let length = bytes.len() as u64;
        self.inner.counters.puts.fetch_add(1, Relaxed);
        self.wait_for(|done| WriteRequest::Put { blobs: vec![(actual, bytes)], done })?;
        Ok((actual, length))
    }

    /// Stores the large blobs. Returns all digests and the small blobs, which are still to be stored.
    fn put_large(&self, blobs: Vec<Vec<u8>>) -> Result<DigestsAndSmallBlobs, StoreError> {
        let mut digests = Vec::with_capacity(blobs.len());
        let mut small = Vec::new();
        for bytes in blobs {
            let digest = Digest::of(&bytes);
            digests.push(digest);
            if bytes.len() <= self.inner.options.small_limit {
                small.push((digest, bytes));
            } else if !(self.inner.files.touch(&digest)? && self.check(&digest)?) {
                self.put_read(&mut bytes.as_slice(), Some(digest), u64::MAX)?;
            }
        }
        self.inner.counters.puts.fetch_add(small.len() as u64, Relaxed);
        Ok((digests, small))
    }

    fn wait_for<T: Send + 'static>(
        &self,
        work: impl FnOnce(WriteCallback<T>) -> WriteRequest,
    ) -> Result<T, StoreError> {
        let (reply_sender, reply) = mpsc::sync_channel(1);
        // Sending cannot fail, because this function waits for the reply.
        self.send(work(Box::new(move |result| drop(reply_sender.send(result)))));
        reply.recv().unwrap_or_else(|_| {
            Err(StoreError::Stopped {
                folder: self.inner.folder.clone(),
                cause: "the writer panicked".into(),
            })
        })
    }

    fn send(&self, work: WriteRequest) {
        let Some(queue) = &self.inner.queue else { return };
        if let Err(mpsc::SendError(work)) = queue.send(work) {
            work.fail(&StoreError::Stopped {
                folder: self.inner.folder.clone(),
                cause: "the writer panicked".into(),
            });
        }
    }
}

/// The digests of all blobs of a batch, and the digest and bytes of each small one.
type DigestsAndSmallBlobs = (Vec<Digest>, Vec<(Digest, Vec<u8>)>);

impl fmt::Debug for BlobStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BlobStore").field("folder", &self.inner.folder).finish_non_exhaustive()
    }
}

impl Drop for SharedStore {
    fn drop(&mut self) {
        self.small.close();
        self.queue = None;
        let thread = self.writer.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        if thread.is_some_and(|thread| thread.join().is_err()) {
            tracing::error!(folder = %self.folder.display(), "the thread that writes blobs panicked");
        }
    }
}

fn make_private(folder: &Path) -> Result<(), StoreError> {
    fs::create_dir_all(folder).map_err(|error| StoreError::io("create", folder, error))?;
    fs::set_permissions(folder, fs::Permissions::from_mode(0o700))
        .map_err(|error| StoreError::io("set the permissions of", folder, error))
}

fn open_database(path: &Path, durable: bool) -> Result<rusqlite::Connection, StoreError> {
    match small::open_writer(path, durable) {
        Err(error) if !durable && error.is_damaged_database() => {
            tracing::warn!(%error, "the cache's database is damaged; starting with an empty cache");
            crate::sqlite::delete(path)?;
            small::open_writer(path, durable)
        }
        opened => opened,
    }
}
