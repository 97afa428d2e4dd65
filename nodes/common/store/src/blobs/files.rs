//! Stores large blobs in one file each.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use tidegate_os::locked;

use super::error::check_free_space;
use super::incoming::{STEP_BYTES, TemporaryName, remove_leftover};
use super::parts::PART;
use super::writer::TOUCH_AFTER;
use super::{BlobInfo, CHUNK, StoreError};
use crate::{Digest, FileVersion};

pub(super) const BLOBS: &str = "blobs";
pub(super) const INCOMING: &str = "incoming";

/// The folder of large blobs, and the folder where new ones are written first.
#[derive(Debug)]
pub(super) struct BlobFiles {
    folder: PathBuf,
    pub(super) incoming: PathBuf,
    quarantine: PathBuf,
    durable: bool,
    keep_free: u64,
    next_name: AtomicU64,
    /// Digests whose file is being created or removed. Only one thread at a time may do this for a digest.
    claimed: Mutex<HashSet<Digest>>,
    released: Condvar,
    /// The first bytes of digests whose subfolder is known to be durable.
    subfolders: Mutex<HashSet<u8>>,
    /// For each blob, the time at which a client last learned that it is already stored, and so did not send it.
    wanted: Mutex<HashMap<Digest, Instant>>,
    /// The version of each file that this process has hashed, and the time at which it did. Only a cache records this.
    checked: Mutex<HashMap<Digest, (FileVersion, Instant)>>,
    /// A reference count of the backups that are being sent, each of which holds a clone.
    pub(super) backups: Arc<()>,
    pub(super) blobs: AtomicU64,
    pub(super) bytes: AtomicU64,
}

/// How long a blob is protected after a client has found it in the store, so that the client has time to refer to it.
const WANTED_FOR: Duration = Duration::from_secs(3600);

impl BlobFiles {
    /// Opens `store/blobs` and removes unfinished files of a crash from `store/incoming`, except for parts.
    pub(super) fn open(store: &Path, durable: bool, keep_free: u64) -> Result<Self, StoreError> {
        let files = Self {
            folder: store.join(BLOBS),
            incoming: store.join(INCOMING),
            quarantine: store.join("damaged"),
            durable,
            keep_free,
            next_name: AtomicU64::new(0),
            claimed: Mutex::default(),
            released: Condvar::new(),
            subfolders: Mutex::default(),
            wanted: Mutex::default(),
            checked: Mutex::default(),
            backups: Arc::default(),
            blobs: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
        };
        make_folder(&files.folder)?;
        make_folder(&files.incoming)?;
        for entry in read_folder(&files.incoming)? {
            if entry.extension().is_none_or(|extension| extension != PART) {
                remove_leftover(&entry);
            }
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

    /// Returns the path of a blob's file, whether or not it exists.
    pub(super) fn place(&self, digest: &Digest) -> PathBuf {
        place_in(&self.folder, digest)
    }

    /// Returns the blob's size in bytes, or `None` if it has no file.
    pub(super) fn len(&self, digest: &Digest) -> Result<Option<u64>, StoreError> {
        Ok(self.metadata(&self.place(digest))?.map(|metadata| metadata.len()))
    }

    /// Opens the file at `place`, and returns it with its size. Returns `None` if it does not exist.
    pub(super) fn open_file(&self, place: &Path) -> Result<Option<(File, u64)>, StoreError> {
        let wrap = |error| StoreError::io("open", place, error);
        let file = match File::open(place) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(wrap(error)),
        };
        let length = file.metadata().map_err(wrap)?.len();
        Ok(Some((file, length)))
    }

    /// Returns a temporary name for a new blob, whose digest is not known yet.
    pub(super) fn temporary_name(&self) -> TemporaryName {
        TemporaryName(self.incoming.join(self.next_name.fetch_add(1, Relaxed).to_string()))
    }

    /// Moves the synced file at `path` into the store as the blob `digest`, and returns its metadata. It replaces a
    /// stored file, which may be damaged.
    pub(super) fn install(&self, path: &Path, digest: Digest) -> Result<fs::Metadata, StoreError> {
        let found = seal(path).map_err(|error| StoreError::io("set the mode and time of", path, error))?;
        let subfolder = self.make_subfolder(&digest)?;
        let _claim = self.claim(digest);
        let place = self.place(&digest);
        let before = self.metadata(&place)?.map(|metadata| metadata.len());
        fs::rename(path, &place).map_err(|error| StoreError::io("rename to", &place, error))?;
        self.sync_folder(&subfolder)?;
        if before.is_some() {
            self.note_wanted(digest);
        } else {
            self.blobs.fetch_add(1, Relaxed);
        }
        self.bytes.fetch_add(found.len().wrapping_sub(before.unwrap_or(0)), Relaxed);
        if self.quarantined(&digest).is_some() {
            tracing::info!(%digest, "a damaged blob was replaced");
            self.remove_quarantined(&digest);
        }
        Ok(found)
    }

    /// Installs a file that was just hashed as the blob `digest`, and records that check.
    pub(super) fn install_checked(&self, path: &Path, digest: Digest) -> Result<(), StoreError> {
        self.install(path, digest).map(|found| self.note_checked(digest, &found))
    }

    pub(super) fn note_checked(&self, digest: Digest, found: &fs::Metadata) {
        if !self.durable {
            locked(&self.checked).insert(digest, (FileVersion::of(found), Instant::now()));
        }
    }

    /// Returns how long ago a cached blob was hashed, or `None` if it was not, or if its file has changed since.
    pub(super) fn time_since_check(&self, digest: &Digest) -> Option<Duration> {
        let now = FileVersion::of(&fs::metadata(self.place(digest)).ok()?);
        locked(&self.checked).get(digest).filter(|(then, _)| *then == now).map(|(_, when)| when.elapsed())
    }

    /// Takes a `damaged` file out of the store, so that the blob is fetched or accepted again. Returns the error for its reader.
    pub(super) fn quarantine(&self, digest: Digest, damaged: &fs::Metadata) -> StoreError {
        if let Err(error) = self.move_to_quarantine(digest, damaged) {
            tracing::error!(%digest, %error, "a damaged blob cannot be quarantined");
        }
        let place = self.quarantined(&digest).unwrap_or_else(|| self.place(&digest));
        tracing::warn!(%digest, place = %place.display(), "a blob is damaged; check the disk");
        StoreError::Damaged { digest, place }
    }

    fn move_to_quarantine(&self, digest: Digest, damaged: &fs::Metadata) -> Result<(), StoreError> {
        let _claim = self.claim(digest);
        let place = self.place(&digest);
        // A good copy may have replaced the damaged file while it was being read.
        if self.metadata(&place)?.is_none_or(|found| found.ino() != damaged.ino()) {
            return Ok(());
        }
        make_folder(&self.quarantine)?;
        let kept = self.quarantine.join(digest.hex());
        remove_leftover(&kept);
        // A durable store keeps the damaged file, which may be the only copy and mostly intact. A cache records only
        // its name.
        let noted = if self.durable { fs::hard_link(&place, &kept) } else { fs::write(&kept, "") };
        noted.map_err(|error| StoreError::io("create", &kept, error))?;
        self.remove_claimed(&digest, Duration::ZERO).map(drop)
    }

    pub(super) fn quarantined(&self, digest: &Digest) -> Option<PathBuf> {
        Some(self.quarantine.join(digest.hex())).filter(|kept| kept.exists())
    }

    pub(super) fn all_quarantined(&self) -> Result<Vec<Digest>, StoreError> {
        if self.metadata(&self.quarantine)?.is_none() {
            return Ok(Vec::new());
        }
        let paths = read_folder(&self.quarantine)?;
        Ok(paths.iter().filter_map(|path| Digest::from_hex(path.file_name()?.as_encoded_bytes())).collect())
    }

    pub(super) fn remove_quarantined(&self, digest: &Digest) {
        remove_leftover(&self.quarantine.join(digest.hex()));
    }

    /// Writes a stream to a file without a name, which the system removes when it is closed.
    pub(super) fn keep_temporarily(&self, mut from: impl Read) -> Result<File, StoreError> {
        let path = self.incoming.join(self.next_name.fetch_add(1, Relaxed).to_string());
        let options = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path);
        let mut file = options.map_err(|error| StoreError::io("create", &path, error))?;
        fs::remove_file(&path).map_err(|error| StoreError::io("remove", &path, error))?;
        let mut buffer = vec![0; CHUNK];
        let mut unchecked = STEP_BYTES;
        loop {
            if unchecked >= STEP_BYTES {
                check_free_space(&self.incoming, self.keep_free, STEP_BYTES)?;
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

    /// Returns `true` if the blob exists. If so, marks it as wanted, and updates its time of storing if that is old.
    pub(super) fn touch(&self, digest: &Digest) -> Result<bool, StoreError> {
        let _claim = self.claim(*digest);
        let place = self.place(digest);
        let Some(metadata) = self.metadata(&place)? else { return Ok(false) };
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

    /// Forgets that a blob was wanted, unless that was within the last `age`.
    pub(super) fn forget_wanted(&self, digest: &Digest, age: Duration) {
        let mut wanted = locked(&self.wanted);
        if wanted.get(digest).is_some_and(|since| since.elapsed() >= age) {
            wanted.remove(digest);
        }
    }

    pub(super) fn is_wanted(&self, digest: &Digest) -> bool {
        let wanted = self.wanted.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::strong_count(&self.backups) > 1
            || wanted.get(digest).is_some_and(|since| since.elapsed() < WANTED_FOR)
    }

    /// Removes the blob unless it is wanted. Returns `true` if the blob is gone.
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
        locked(&self.checked).remove(digest);
        self.blobs.fetch_sub(1, Relaxed);
        self.bytes.fetch_sub(metadata.len(), Relaxed);
        Ok(Some(metadata.len()))
    }

    /// Calls `visit` for every blob with its size and time of storing.
    pub(super) fn walk(&self, mut visit: impl FnMut(Digest, u64, u64)) -> Result<(), StoreError> {
        for folder in read_folder(&self.folder)? {
            for path in read_folder(&folder)? {
                let Some(digest) = parse_digest(&folder, &path) else {
                    tracing::warn!(path = %path.display(), "ignoring a file that is not a blob");
                    continue;
                };
                // A sweep may have removed the file since the directory was listed.
                let Some(metadata) = self.metadata(&path)? else {
                    continue;
                };
                visit(digest, metadata.len(), u64::try_from(metadata.mtime()).unwrap_or(0));
            }
        }
        Ok(())
    }

    /// Returns the next `limit` blobs after `after`, sorted by digest.
    pub(super) fn list_page(&self, after: Option<Digest>, limit: usize) -> Result<Vec<BlobInfo>, StoreError> {
        let mut found = Vec::new();
        let first = after.map_or(0, |digest| digest.as_bytes()[0]);
        let existing: HashSet<PathBuf> = read_folder(&self.folder)?.into_iter().collect();
        for folder in
            (first..=u8::MAX).map(|byte| self.subfolder(byte)).filter(|folder| existing.contains(folder))
        {
            let names = read_folder(&folder)?;
            let mut digests: Vec<Digest> =
                names.iter().filter_map(|path| parse_digest(&folder, path)).collect();
            digests.retain(|digest| Some(*digest) > after);
            digests.sort_unstable();
            for digest in digests {
                // A sweep may have removed the file since the directory was listed.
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

    /// Creates and syncs the subfolder for `digest` if necessary, and returns it. Subfolders are created on demand,
    /// because creating and syncing all 256 would delay each new controller and node.
    fn make_subfolder(&self, digest: &Digest) -> Result<PathBuf, StoreError> {
        let first_byte = digest.as_bytes()[0];
        let subfolder = self.subfolder(first_byte);
        let mut durable = locked(&self.subfolders);
        if !durable.contains(&first_byte) {
            make_folder(&subfolder)?;
            self.sync_folder(&self.folder)?;
            durable.insert(first_byte);
        }
        Ok(subfolder)
    }

    pub(super) fn metadata(&self, path: &Path) -> Result<Option<fs::Metadata>, StoreError> {
        match fs::symlink_metadata(path) {
            Ok(metadata) => Ok(Some(metadata)),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                Ok(None)
            }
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

/// Returns the path of a blob's file in `folder`, a folder of blobs.
pub(super) fn place_in(folder: &Path, digest: &Digest) -> PathBuf {
    let hex = digest.hex();
    folder.join(&hex[..2]).join(&hex[2..])
}

/// Syncs a folder, which makes its file names durable.
pub fn sync_folder(folder: &Path) -> Result<(), StoreError> {
    tidegate_os::atomic_file::sync_folder(folder)
        .map_err(|error| StoreError::io("sync the directory", folder, error))
}

/// Sets a file's time of storing, and makes it read-only: blobs never change, and hard links share their mode.
fn seal(path: &Path) -> io::Result<fs::Metadata> {
    let file = File::open(path)?;
    file.set_permissions(fs::Permissions::from_mode(file.metadata()?.mode() & 0o444))?;
    file.set_modified(SystemTime::now())?;
    file.metadata()
}

fn make_folder(folder: &Path) -> Result<(), StoreError> {
    match fs::create_dir(folder) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            Err(StoreError::io("create", folder, error))
        }
        _ => Ok(()),
    }
}

pub(super) fn read_folder(folder: &Path) -> Result<Vec<PathBuf>, StoreError> {
    fs::read_dir(folder)
        .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect())
        .map_err(|error| StoreError::io("list", folder, error))
}

fn parse_digest(folder: &Path, path: &Path) -> Option<Digest> {
    let mut hex = folder.file_name()?.to_str()?.to_owned();
    hex.push_str(path.file_name()?.to_str()?);
    Digest::from_hex(hex.as_bytes())
}

fn age(metadata: &fs::Metadata) -> Duration {
    // A time in the future, after the clock was set back, counts as age zero.
    metadata.modified().ok().and_then(|modified| modified.elapsed().ok()).unwrap_or_default()
}
