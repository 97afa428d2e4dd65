//! Writes the stream of a backup into its folder.

use std::collections::{BTreeSet, HashSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use tidegate_os::atomic_file::{self, Durability, PRIVATE, target_of_draft};
use tidegate_os::permissions::build_private_directory;

use super::{
    BackupError, CONTENT, CONTENT_RECORD, MANIFEST, MANIFEST_MAX_BYTES, MANIFEST_RECORD, MAX_PRESENT,
    StoredBackup, copy_hashed, place,
};
use crate::{Digest, FolderLock, StoreError};

/// The maximum number of new files that are synced one by one. For more, their whole file system is synced, which is
/// then faster.
const SYNCED_SINGLY: usize = 2000;

/// The receiving end of a backup that is being made. It holds the lock of the backup's folder.
pub struct BackupReceiver {
    folder: PathBuf,
    /// The last complete backup in the folder, if there is one.
    pub earlier: Option<StoredBackup>,
    present: BTreeSet<Digest>,
    unsynced: Vec<PathBuf>,
    _lock: FolderLock,
}

/// A backup that is complete and durable.
pub struct ReceivedBackup {
    pub backup: StoredBackup,
    /// The number of bytes of content that were new.
    pub copied: u64,
}

impl BackupReceiver {
    /// Opens and locks `folder`, creating it if necessary, and finds out which content it already has.
    ///
    /// # Errors
    /// When it has other files or a damaged manifest, is in use, or cannot be written.
    pub fn open(folder: &Path) -> Result<BackupReceiver, BackupError> {
        create_folder(folder)?;
        let read_earlier = || match StoredBackup::open(folder) {
            Err(BackupError::NoManifest(_)) => Ok(None),
            opened => opened.map(Some),
        };
        let is_ours = |path: &PathBuf| {
            let name = name_of(path);
            [CONTENT, "lock", "lost+found"].contains(&name) || target_of_draft(name) == Some(MANIFEST)
        };
        // Check before locking, so that no lock file is left in a directory that is rejected.
        if read_earlier()?.is_none() && !list_entries(folder)?.iter().all(is_ours) {
            return Err(BackupError::Occupied(folder.to_owned()));
        }
        let _lock = FolderLock::take(folder)?;
        // Read again under the lock, because another backup may have finished in the meantime.
        let earlier = read_earlier()?;
        create_folder(&folder.join(CONTENT))?;
        let present = BTreeSet::new();
        let unsynced = Vec::new();
        let mut receiver = BackupReceiver { folder: folder.to_owned(), earlier, present, unsynced, _lock };
        receiver.find_present()?;
        Ok(receiver)
    }

    /// Finds the intact content that the folder already has, and removes damaged files.
    ///
    /// Files that are older than the manifest were checked and synced before it. The others are hashed again: an
    /// interrupted backup has left them, or something has changed them.
    fn find_present(&mut self) -> Result<(), StoreError> {
        let modified = |path: &Path| fs::metadata(path).and_then(|file| file.modified()).ok();
        let checked = modified(&self.folder.join(MANIFEST));
        for path in self.list_content()? {
            let Some(digest) = Digest::from_hex(name_of(&path).as_bytes()) else { continue };
            if modified(&path).zip(checked).is_none_or(|(modified, checked)| modified >= checked) {
                let found = File::open(&path).and_then(|file| copy_hashed(file, &mut io::sink()));
                if found.map_err(|error| StoreError::io("read", &path, error))? != digest {
                    remove(&path)?;
                    continue;
                }
                self.unsynced.push(path);
            }
            self.present.insert(digest);
        }
        Ok(())
    }

    fn list_content(&self) -> Result<Vec<PathBuf>, StoreError> {
        let mut files = Vec::new();
        for part in list_entries(&self.folder.join(CONTENT))?.iter().filter(|part| part.is_dir()) {
            files.extend(list_entries(part)?);
        }
        Ok(files)
    }

    /// Returns the concatenated digests of the content that need not be sent, in ascending order.
    pub fn present(&self) -> Vec<u8> {
        self.present.iter().take(MAX_PRESENT).flat_map(|digest| *digest.as_bytes()).collect()
    }

    /// Reads the backup from `stream` into the folder. Once the backup is complete, it replaces the earlier one.
    ///
    /// `on_start` is called with the approximate size of the stream in bytes, and returns a callback that counts the
    /// received bytes.
    ///
    /// # Errors
    /// When the stream ends early or is of another cluster, or the folder cannot be written.
    pub fn receive<C: Fn(u64)>(
        mut self,
        mut stream: impl Read,
        on_start: impl FnOnce(u64) -> C,
    ) -> Result<ReceivedBackup, BackupError> {
        let count = on_start(u64::from_le_bytes(read_field(&mut stream)?));
        let mut copied = 0;
        loop {
            let [kind] = read_field(&mut stream)?;
            let digest = Digest::from_bytes(read_field(&mut stream)?);
            let length = u64::from_le_bytes(read_field(&mut stream)?);
            match kind {
                CONTENT_RECORD => self.store(digest, stream.by_ref().take(length), &count)?,
                MANIFEST_RECORD if length <= MANIFEST_MAX_BYTES => {
                    let mut manifest = vec![0; length as usize];
                    stream.read_exact(&mut manifest).map_err(BackupError::Interrupted)?;
                    return Ok(ReceivedBackup { backup: self.finish(&manifest)?, copied });
                }
                _ => {
                    return Err(BackupError::Interrupted(io::Error::other(
                        "the server has sent something else",
                    )));
                }
            }
            copied += length;
        }
    }

    /// Writes one content record to its file. Content that does not match its digest is dropped;
    /// [`finish`](Self::finish) fails if the manifest names it.
    fn store(
        &mut self,
        digest: Digest,
        bytes: io::Take<impl Read>,
        count: &dyn Fn(u64),
    ) -> Result<(), BackupError> {
        let path = place(&self.folder, &digest);
        if let Some(parent) = path.parent() {
            create_folder(parent)?;
        }
        let mut record = StreamRecord { bytes, count, failed: false };
        let mut is_damaged = false;
        let written = atomic_file::write_with(&path, PRIVATE, Durability::Unsynced, |file| {
            is_damaged = copy_hashed(&mut record, file)? != digest;
            if is_damaged { Err(io::ErrorKind::InvalidData.into()) } else { Ok(()) }
        });
        match written {
            Ok(()) => self.unsynced.push(path),
            Err(error) if record.failed => return Err(BackupError::Interrupted(error)),
            Err(_) if is_damaged => {}
            Err(error) => return Err(StoreError::io("write", &path, error).into()),
        }
        Ok(())
    }

    fn finish(self, manifest: &[u8]) -> Result<StoredBackup, BackupError> {
        let backup = StoredBackup::parse(&self.folder, manifest)?;
        if let Some(earlier) = &self.earlier {
            earlier.expect_authority(&backup.manifest.subject.authorities)?;
            if !backup.manifest.subject.continues(&earlier.manifest.subject) {
                return Err(BackupError::Newer(self.folder));
            }
        }
        let needed: HashSet<Digest> = backup.list_files()?.into_iter().map(|(digest, _)| digest).collect();
        self.sync().map_err(|error| StoreError::io("sync", &self.folder, error))?;
        let path = self.folder.join(MANIFEST);
        atomic_file::write(&path, manifest, PRIVATE, Durability::Synced)
            .map_err(|error| StoreError::io("write", &path, error))?;
        for path in self.list_content()? {
            let name = name_of(&path);
            let is_unused = Digest::from_hex(name.as_bytes()).is_some_and(|digest| !needed.contains(&digest));
            if is_unused || target_of_draft(name).is_some() {
                remove(&path)?;
            }
        }
        Ok(backup)
    }

    fn sync(&self) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        if self.unsynced.len() > SYNCED_SINGLY {
            return Ok(rustix::fs::syncfs(File::open(&self.folder)?)?);
        }
        let folders: BTreeSet<&Path> =
            self.unsynced.iter().flat_map(|file| file.ancestors().skip(1).take(3)).collect();
        // Windows syncs only a file that is open for writing.
        let open = |path| File::options().read(true).write(cfg!(windows)).open(path);
        self.unsynced.iter().try_for_each(|path| open(path)?.sync_all())?;
        folders.into_iter().try_for_each(atomic_file::sync_folder)
    }
}

/// A reader of the bytes of one record. It remembers read errors, to distinguish a failure of the stream from one of
/// the disk.
struct StreamRecord<'a, R> {
    bytes: io::Take<R>,
    count: &'a dyn Fn(u64),
    failed: bool,
}

impl<R: Read> Read for StreamRecord<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = match self.bytes.read(into) {
            Ok(0) if self.bytes.limit() > 0 => Err(io::ErrorKind::UnexpectedEof.into()),
            read => read,
        };
        self.failed = read.is_err();
        read.inspect(|bytes| (self.count)(*bytes as u64))
    }
}

fn read_field<const N: usize>(stream: &mut impl Read) -> Result<[u8; N], BackupError> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes).map_err(BackupError::Interrupted)?;
    Ok(bytes)
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn create_folder(path: &Path) -> Result<(), StoreError> {
    build_private_directory()
        .recursive(true)
        .create(path)
        .map_err(|error| StoreError::io("create", path, error))
}

fn remove(path: &Path) -> Result<(), StoreError> {
    fs::remove_file(path).map_err(|error| StoreError::io("remove", path, error))
}

fn list_entries(folder: &Path) -> Result<Vec<PathBuf>, StoreError> {
    let listed: io::Result<_> =
        fs::read_dir(folder).and_then(|all| all.map(|entry| Ok(entry?.path())).collect());
    listed.map_err(|error| StoreError::io("list", folder, error))
}
