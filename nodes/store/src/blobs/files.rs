//! Stores large blobs in one file each.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use super::error::check_room;
use super::writer::TOUCH_AFTER;
use super::{BlobInfo, CHUNK, StoreError};
use crate::{Digest, DigestWriter};

/// The folder of large blobs, and the folder where new ones are written first.
#[derive(Debug)]
pub(super) struct BlobFiles {
    folder: PathBuf,
    incoming: PathBuf,
    durable: bool,
    keep_free: u64,
    next_name: AtomicU64,
    /// Digests whose file is being created or removed. Only one thread at a time may do this for a digest.
    claimed: Mutex<HashSet<Digest>>,
    released: Condvar,
    /// The first bytes of digests whose subfolder is known to be durable.
    subfolders: Mutex<HashSet<u8>>,
    /// When a client last learned that a blob is stored already, and so did not send it.
    wanted: Mutex<HashMap<Digest, Instant>>,
    /// A clone exists for each backup that is being sent.
    pub(super) backups: Arc<()>,
    pub(super) blobs: AtomicU64,
    pub(super) bytes: AtomicU64,
}

/// How long it may take from finding a blob in the store to referring to it.
const WANTED_FOR: Duration = Duration::from_secs(3600);

/// The free space is checked again after this many bytes of a stream.
const CHECK_ROOM_EVERY: u64 = 16 << 20;

impl BlobFiles {
    /// Opens `store/blobs` and removes unfinished files of a crash from `store/incoming`.
    pub(super) fn open(store: &Path, durable: bool, keep_free: u64) -> Result<Self, StoreError> {
        let files = Self {
            folder: store.join("blobs"),
            incoming: store.join("incoming"),
            durable,
            keep_free,
            next_name: AtomicU64::new(0),
            claimed: Mutex::default(),
            released: Condvar::new(),
            subfolders: Mutex::default(),
            wanted: Mutex::default(),
            backups: Arc::default(),
            blobs: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
        };
        make_folder(&files.folder)?;
        make_folder(&files.incoming)?;
        for entry in read_folder(&files.incoming)? {
            fs::remove_file(&entry)
                .map_err(|error| StoreError::io("remove the unfinished", &entry, error))?;
        }
        for folder in read_folder(&files.folder)? {
            // A process may have been killed after renaming a file and before syncing the folder.
            files.sync_folder(&folder)?;
        }
        files.sync_folder(&files.folder)?;
        files.walk(|_, length, _| {
            files.blobs.fetch_add(1, Relaxed);
            files.bytes.fetch_add(length, Relaxed);
        })?;
        Ok(files)
    }

    /// The path of a blob's file, whether or not it exists.
    pub(super) fn place(&self, digest: &Digest) -> PathBuf {
        let hex = digest.hex();
        self.folder.join(&hex[..2]).join(&hex[2..])
    }

    /// The blob's size in bytes.
    pub(super) fn len(&self, digest: &Digest) -> Result<Option<u64>, StoreError> {
        Ok(self.metadata(&self.place(digest))?.map(|metadata| metadata.len()))
    }

    /// Opens a blob: its file, size and path.
    pub(super) fn open_blob(&self, digest: &Digest) -> Result<Option<(File, u64, PathBuf)>, StoreError> {
        let place = self.place(digest);
        let wrap = |error| StoreError::io("open", &place, error);
        let file = match File::open(&place) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(wrap(error)),
        };
        let length = file.metadata().map_err(wrap)?.len();
        Ok(Some((file, length, place)))
    }

    /// Starts a new blob, whose digest is not known yet.
    pub(super) fn begin(&self) -> Result<IncomingBlob<'_>, StoreError> {
        check_room(&self.incoming, self.keep_free, 0)?;
        let path = self.incoming.join(self.next_name.fetch_add(1, Relaxed).to_string());
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o444) // blobs never change, and hard links share this mode
            .open(&path)
            .map_err(|error| StoreError::io("create", &path, error))?;
        Ok(IncomingBlob { files: self, file, path, digest: DigestWriter::new(), length: 0, unchecked: 0 })
    }

    /// Writes a stream to a file without a name, which the system removes when it is closed.
    pub(super) fn keep_temporarily(&self, mut from: impl Read) -> Result<File, StoreError> {
        let path = self.incoming.join(self.next_name.fetch_add(1, Relaxed).to_string());
        let options = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path);
        let mut file = options.map_err(|error| StoreError::io("create", &path, error))?;
        fs::remove_file(&path).map_err(|error| StoreError::io("remove", &path, error))?;
        let mut buffer = vec![0; CHUNK];
        let mut unchecked = CHECK_ROOM_EVERY;
        loop {
            if unchecked >= CHECK_ROOM_EVERY {
                check_room(&self.incoming, self.keep_free, CHECK_ROOM_EVERY)?;
                unchecked = 0;
            }
            let count = from.read(&mut buffer).map_err(|error| StoreError::Source(error.into()))?;
            if count == 0 {
                file.rewind().map_err(|error| StoreError::io("read", &path, error))?;
                return Ok(file);
            }
            file.write_all(&buffer[..count]).map_err(|error| StoreError::io("write", &path, error))?;
            unchecked += count as u64;
        }
    }

    /// Whether the blob exists, with this length if one is given. If so, updates an old time of storing.
    pub(super) fn touch(&self, digest: &Digest, length: Option<u64>) -> Result<bool, StoreError> {
        let _claim = self.claim(*digest);
        let place = self.place(digest);
        let Some(metadata) = self.metadata(&place)? else { return Ok(false) };
        if length.is_some_and(|length| length != metadata.len()) {
            return Ok(false);
        }
        self.note_wanted(*digest);
        if age(&metadata) > TOUCH_AFTER {
            let file = File::open(&place).map_err(|error| StoreError::io("open", &place, error))?;
            file.set_times(fs::FileTimes::new().set_modified(SystemTime::now()))
                .map_err(|error| StoreError::io("renew the time of", &place, error))?;
        }
        Ok(true)
    }

    fn note_wanted(&self, digest: Digest) {
        let mut wanted = self.wanted.lock().unwrap_or_else(PoisonError::into_inner);
        if wanted.len() == wanted.capacity() {
            wanted.retain(|_, since| since.elapsed() < WANTED_FOR);
        }
        wanted.insert(digest, Instant::now());
    }

    pub(super) fn is_wanted(&self, digest: &Digest) -> bool {
        let wanted = self.wanted.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::strong_count(&self.backups) > 1
            || wanted.get(digest).is_some_and(|since| since.elapsed() < WANTED_FOR)
    }

    /// Returns whether the blob is gone.
    pub(super) fn remove_unless_wanted(&self, digest: &Digest) -> Result<bool, StoreError> {
        let _claim = self.claim(*digest);
        if self.is_wanted(digest) {
            return Ok(false);
        }
        self.remove_claimed(digest, Duration::ZERO).map(|_| true)
    }

    /// Removes the blob unless it was stored again within `untouched_for`. Returns the size of a removed blob.
    pub(super) fn remove(&self, digest: &Digest, untouched_for: Duration) -> Result<Option<u64>, StoreError> {
        let _claim = self.claim(*digest);
        self.remove_claimed(digest, untouched_for)
    }

    fn remove_claimed(&self, digest: &Digest, untouched_for: Duration) -> Result<Option<u64>, StoreError> {
        let place = self.place(digest);
        let Some(metadata) = self.metadata(&place)? else {
            return Ok(None);
        };
        if age(&metadata) < untouched_for {
            return Ok(None);
        }
        fs::remove_file(&place).map_err(|error| StoreError::io("remove", &place, error))?;
        self.blobs.fetch_sub(1, Relaxed);
        self.bytes.fetch_sub(metadata.len(), Relaxed);
        Ok(Some(metadata.len()))
    }

    /// Calls `visit` for every blob with its size and time of storing.
    pub(super) fn walk(&self, mut visit: impl FnMut(Digest, u64, u64)) -> Result<(), StoreError> {
        for folder in read_folder(&self.folder)? {
            for path in read_folder(&folder)? {
                let Some(digest) = digest_of(&folder, &path) else {
                    tracing::warn!(path = %path.display(), "ignoring a file that is not a blob");
                    continue;
                };
                // A sweep may have removed it since it was listed.
                let Some(metadata) = self.metadata(&path)? else {
                    continue;
                };
                visit(digest, metadata.len(), u64::try_from(metadata.mtime()).unwrap_or(0));
            }
        }
        Ok(())
    }

    /// The next `limit` blobs after `after`, by digest.
    pub(super) fn page(&self, after: Option<Digest>, limit: usize) -> Result<Vec<BlobInfo>, StoreError> {
        let mut found = Vec::new();
        let first = after.map_or(0, |digest| digest.as_bytes()[0]);
        let existing: HashSet<PathBuf> = read_folder(&self.folder)?.into_iter().collect();
        for folder in
            (first..=u8::MAX).map(|byte| self.subfolder(byte)).filter(|folder| existing.contains(folder))
        {
            let names = read_folder(&folder)?;
            let mut digests: Vec<Digest> = names.iter().filter_map(|path| digest_of(&folder, path)).collect();
            digests.retain(|digest| Some(*digest) > after);
            digests.sort_unstable();
            for digest in digests {
                // A sweep may have removed it since it was listed.
                let Some(metadata) = self.metadata(&self.place(&digest))? else { continue };
                if found.len() >= limit {
                    return Ok(found);
                }
                let touched = u64::try_from(metadata.mtime()).unwrap_or(0);
                found.push(BlobInfo { digest, size: metadata.len(), touched });
            }
        }
        Ok(found)
    }

    fn subfolder(&self, first_byte: u8) -> PathBuf {
        self.folder.join(format!("{first_byte:02x}"))
    }

    /// A subfolder is created for its first blob: creating and syncing all 256 would delay each new controller and node.
    fn make_subfolder(&self, digest: &Digest) -> Result<PathBuf, StoreError> {
        let first_byte = digest.as_bytes()[0];
        let subfolder = self.subfolder(first_byte);
        let mut durable = tidegate_os::locked(&self.subfolders);
        if !durable.contains(&first_byte) {
            make_folder(&subfolder)?;
            self.sync_folder(&self.folder)?;
            durable.insert(first_byte);
        }
        Ok(subfolder)
    }

    fn metadata(&self, path: &Path) -> Result<Option<fs::Metadata>, StoreError> {
        match fs::symlink_metadata(path) {
            Ok(metadata) => Ok(Some(metadata)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(StoreError::io("look at", path, error)),
        }
    }

    fn claim(&self, digest: Digest) -> DigestClaim<'_> {
        let mut claimed = self.claimed.lock().unwrap_or_else(PoisonError::into_inner);
        while !claimed.insert(digest) {
            claimed = self.released.wait(claimed).unwrap_or_else(PoisonError::into_inner);
        }
        DigestClaim { files: self, digest }
    }

    fn sync_folder(&self, folder: &Path) -> Result<(), StoreError> {
        if self.durable { sync_folder(folder) } else { Ok(()) }
    }
}

/// The exclusive right to create or remove the file of a digest.
struct DigestClaim<'a> {
    files: &'a BlobFiles,
    digest: Digest,
}

impl Drop for DigestClaim<'_> {
    fn drop(&mut self) {
        self.files.claimed.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.digest);
        self.files.released.notify_all();
    }
}

/// A blob that is being written. If dropped before `finish`, its file is removed.
pub(super) struct IncomingBlob<'a> {
    files: &'a BlobFiles,
    file: File,
    path: PathBuf,
    digest: DigestWriter,
    length: u64,
    unchecked: u64,
}

impl IncomingBlob<'_> {
    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        self.unchecked += bytes.len() as u64;
        if self.unchecked >= CHECK_ROOM_EVERY {
            check_room(&self.files.incoming, self.files.keep_free, self.unchecked)?;
            self.unchecked = 0;
        }
        self.digest.update(bytes);
        self.length += bytes.len() as u64;
        self.file.write_all(bytes).map_err(|error| StoreError::io("write", &self.path, error))
    }

    /// Checks the digest, syncs the file and moves it to its final name.
    pub(super) fn finish(mut self, expected: Option<Digest>) -> Result<(Digest, u64), StoreError> {
        let actual = std::mem::take(&mut self.digest).finish();
        if let Some(expected) = expected
            && expected != actual
        {
            return Err(StoreError::Mismatch { expected, actual });
        }
        let files = self.files;
        if files.touch(&actual, Some(self.length))? {
            return Ok((actual, self.length));
        }
        if files.durable {
            self.file.sync_all().map_err(|error| StoreError::io("sync", &self.path, error))?;
        }
        let subfolder = files.make_subfolder(&actual)?;
        let _claim = files.claim(actual);
        let place = files.place(&actual);
        // Another thread may have stored the same blob during the sync. The rename replaces any file, even a damaged one.
        let before = files.metadata(&place)?.map(|metadata| metadata.len());
        fs::rename(&self.path, &place).map_err(|error| StoreError::io("rename to", &place, error))?;
        files.sync_folder(&subfolder)?;
        if before.is_none() {
            files.blobs.fetch_add(1, Relaxed);
        }
        files.bytes.fetch_add(self.length.wrapping_sub(before.unwrap_or(0)), Relaxed);
        Ok((actual, self.length))
    }
}

impl Drop for IncomingBlob<'_> {
    fn drop(&mut self) {
        // After the rename there is nothing to remove. The next open removes what cannot be removed now.
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, path = %self.path.display(), "an unfinished blob could not be removed; the next start removes it");
            }
            _ => {}
        }
    }
}

/// Syncs a folder, which makes its file names durable.
pub(crate) fn sync_folder(folder: &Path) -> Result<(), StoreError> {
    tidegate_os::atomic_file::sync_folder(folder)
        .map_err(|error| StoreError::io("sync the directory", folder, error))
}

fn make_folder(folder: &Path) -> Result<(), StoreError> {
    match fs::create_dir(folder) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            Err(StoreError::io("create", folder, error))
        }
        _ => Ok(()),
    }
}

fn read_folder(folder: &Path) -> Result<Vec<PathBuf>, StoreError> {
    fs::read_dir(folder)
        .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect())
        .map_err(|error| StoreError::io("list", folder, error))
}

fn digest_of(folder: &Path, path: &Path) -> Option<Digest> {
    let mut hex = folder.file_name()?.to_str()?.to_owned();
    hex.push_str(path.file_name()?.to_str()?);
    Digest::from_hex(hex.as_bytes())
}

fn age(metadata: &fs::Metadata) -> Duration {
    // A time in the future, after the clock was set back, counts as age zero.
    metadata.modified().ok().and_then(|modified| modified.elapsed().ok()).unwrap_or_default()
}
