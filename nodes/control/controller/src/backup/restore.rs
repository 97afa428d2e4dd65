//! Creates the data folder of a cluster with one new controller, from a backup or from the folder of a surviving
//! controller.

use super::copied_folder::{begin_log, replay, skip_used_numbers};
use super::{ClusterKeys, subject, takeover};
use crate::damage::repair::find_uses;
use crate::damage::{ContentReaders, to_subject};
use crate::disk::{DataFolder, DurableLog, LogOptions};
use crate::links::network::{NetworkError, load_stored_authority};
use crate::membership::{self, Membership};
use crate::start::durable_state;
use crate::start::error::StartError;
use std::io::{self, Cursor};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;
use tidegate_api::LostFileView;
use tidegate_history::RunHistory;
use tidegate_os::atomic_file::{self, Durability, PRIVATE};
use tidegate_scheduler::State;
use tidegate_scheduler::event::Event;
use tidegate_store::{
    BackupContents, BackupError, BackupProgress, BackupSubject, BlobStore, Digest, StoreError, StoreOptions,
    StoredBackup,
};
use tidegate_transport::tls::ClusterCa;

/// The size in bytes up to which blobs are stored in batches, with one sync for each batch.
const SMALL_BYTES: u64 = 64 << 10;
const BATCH: usize = 256;
const HISTORY: &str = "history.db";

/// An error that prevents a cluster from being restored.
#[derive(Debug, Error)]
pub enum RestoreError {
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// One of the two data folders cannot be read or written.
    #[error(transparent)]
    Folder(Box<StartError>),
    #[error("{0} is no data directory of a controller that has started")]
    NoController(PathBuf),
    #[error("the keys in the backup cannot be read: {0}")]
    Keys(#[from] rmp_serde::decode::Error),
    #[error("{folder} belongs to another cluster: {found}, not {wanted}. Restore into an empty directory")]
    OtherCluster { folder: PathBuf, found: String, wanted: String },
    #[error("{0} is not empty, and nothing is overwritten: move it away, or name a new directory")]
    NotEmpty(PathBuf),
    #[error("{cause}; {folder} is incomplete: delete it before you try again")]
    Incomplete { folder: PathBuf, cause: Box<RestoreError> },
}

fn failed(error: impl Into<StartError>) -> RestoreError {
    RestoreError::Folder(Box::new(error.into()))
}

/// A cluster that was read, and can be written into a new data folder.
pub struct RestorableCluster {
    pub subject: BackupSubject,
    /// The clients' token, or `None` if the cluster was not read from a backup.
    pub token: Option<String>,
    ca: ClusterCa,
    state: State,
    /// The last known Raft term, or 0 for a backup.
    term: u64,
    origin: RestoreOrigin,
}

pub struct RestoreOptions<'a> {
    pub takes_over: bool,
    /// The functions with which the users of lost files are found.
    pub readers: ContentReaders,
    pub progress: BackupProgress<'a>,
}

/// What a restore has brought back, and what it has not.
#[derive(Default)]
pub struct RestoredFiles {
    pub bytes: u64,
    /// The number of blobs that runs refer to but that are missing, including those that have expired.
    pub missing: u64,
    /// The number of blobs that the source had, and that damage to it has destroyed.
    pub destroyed: u64,
    /// Those blobs, and the needed ones that the source never had.
    pub lost: Vec<LostFileView>,
    /// The paths of the backup's files that were found damaged or missing.
    pub damaged_files: Vec<String>,
}

enum RestoreOrigin {
    Backup(Box<StoredBackup>),
    /// The folder of a surviving controller, which stays locked. `events` are those of the log after its snapshot.
    Survivor {
        _folder: DataFolder,
        store: BlobStore,
        history: RunHistory,
        events: Vec<Event>,
    },
}

impl RestorableCluster {
    /// Reads the state and the keys of a backup.
    pub fn from_backup(mut backup: StoredBackup) -> Result<RestorableCluster, RestoreError> {
        let manifest = backup.manifest.clone();
        let mut keys = Vec::new();
        let mut image = Vec::new();
        backup.read_part(&manifest.keys, &mut Cursor::new(&mut keys))?;
        backup.read_part(&manifest.state, &mut Cursor::new(&mut image))?;
        let ClusterKeys { ca, ca_key, token } = rmp_serde::from_slice(&keys)?;
        let ca = ClusterCa::from_pem(&ca, &ca_key).map_err(|error| failed(NetworkError::from(error)))?;
        let mut state = State::decode(&image).map_err(failed)?;
        // Replaying no entries rejects a state that was written by a later release.
        replay(&mut state, &[]).map_err(failed)?;
        let subject = BackupSubject { release: manifest.subject.release, ..subject(&state, &ca) };
        let origin = RestoreOrigin::Backup(Box::new(backup));
        Ok(RestorableCluster { subject, token: Some(token), ca, state, term: 0, origin })
    }

    /// Reads the data folder of a stopped controller. That controller stays a member of its cluster.
    pub fn from_folder(path: &Path) -> Result<RestorableCluster, RestoreError> {
        let member = membership::read(path).map_err(failed)?.filter(|member| member.begun);
        let Some((member, ca)) = member.zip(authority(path)?) else {
            return Err(RestoreError::NoController(path.to_owned()));
        };
        let folder = DataFolder::open(path).map_err(failed)?;
        let durable = durable_state::load(&folder, &LogOptions::default(), &member).map_err(failed)?;
        durable.notices.iter().for_each(|notice| tracing::warn!("{notice}"));
        let mut state = durable.state;
        let restored = durable.restored;
        let store = open_store(&folder)?;
        let history =
            durable_state::open_history(&folder, &store, restored.point.index, true).map_err(failed)?;
        let events = replay(&mut state, &restored.entries).map_err(failed)?;
        let subject = subject(&state, &ca);
        let term = restored.hard_state.term;
        let origin = RestoreOrigin::Survivor { _folder: folder, store, history, events };
        Ok(RestorableCluster { subject, token: None, ca, state, term, origin })
    }

    /// Checks that the target folder `data` belongs to no other cluster and is empty, apart from a configuration file.
    fn check_target(&self, data: &Path) -> Result<(), RestoreError> {
        if let Some(other) = authority(data)?
            && !other.trusted().iter().any(|ca| self.ca.trusted().contains(ca))
        {
            let found = format!("cluster {} with authority {}", other.cert().cluster(), other.fingerprint());
            return Err(RestoreError::OtherCluster {
                folder: data.to_owned(),
                found,
                wanted: self.subject.to_string(),
            });
        }
        // The target directory may already contain the controller's configuration.
        let mut entries = std::fs::read_dir(data).into_iter().flatten().flatten();
        if entries.any(|entry| entry.file_name() != "lost+found" && entry.file_name() != "controller.toml") {
            return Err(RestoreError::NotEmpty(data.to_owned()));
        }
        Ok(())
    }

    /// Writes the new data folder at `data`, with everything that is intact.
    pub fn write(self, data: &Path, options: &RestoreOptions<'_>) -> Result<RestoredFiles, RestoreError> {
        self.check_target(data)?;
        let folder = DataFolder::open(data).map_err(failed)?;
        self.fill(&folder, options)
            .map_err(|cause| RestoreError::Incomplete { folder: data.to_owned(), cause: Box::new(cause) })
    }

    fn fill(
        mut self,
        folder: &DataFolder,
        options: &RestoreOptions<'_>,
    ) -> Result<RestoredFiles, RestoreError> {
        let id = self.state.found_again(options.takes_over);
        // Write the membership first and the log last. A controller refuses a directory with a membership but no log,
        // so it cannot start on a partial restore.
        let member =
            Membership { id: id.0, founders: vec![id.0], cluster: self.subject.cluster.clone(), begun: true };
        membership::write(folder.path(), &member).map_err(failed)?;
        self.ca.save(&folder.tls()).map_err(|error| failed(NetworkError::from(error)))?;

        let store = open_store(folder)?;
        let contents = match &mut self.origin {
            RestoreOrigin::Backup(backup) => backup.restore_blobs(&store, options.progress)?,
            RestoreOrigin::Survivor { store: from, .. } => copy_blobs(from, &store, options.progress)?,
        };
        let history = self.copy_history(&folder.store().join(HISTORY), store)?;
        let files = self.describe_files(&history, contents, options.readers)?;
        takeover::begin_report(folder.path(), &self.state, &files.lost).map_err(failed)?;

        let point = skip_used_numbers(folder, &history, &mut self.state, id, self.term).map_err(failed)?;
        let (mut log, _) = DurableLog::open(folder, LogOptions::default()).map_err(failed)?;
        begin_log(&mut log, point).map_err(failed)?;
        Ok(files)
    }

    fn copy_history(&mut self, path: &Path, store: BlobStore) -> Result<RunHistory, RestoreError> {
        let events = match &mut self.origin {
            RestoreOrigin::Backup(backup) => {
                let chunks = backup.manifest.history.clone();
                let fill = |file: &mut _| backup.read_part(&chunks, file).map_err(io::Error::other);
                let written = atomic_file::write_with(path, PRIVATE, Durability::Synced, fill);
                written.map_err(|error| io_error("write", path, error))?;
                &[][..]
            }
            RestoreOrigin::Survivor { history, events, .. } => {
                history.pin().map_err(failed)?.copy_to(path).map_err(failed)?;
                events.as_slice()
            }
        };
        let history = RunHistory::open(path, store).map_err(failed)?;
        history.apply(events).map_err(failed)?;
        Ok(history)
    }

    /// Names the files that the restored `history` and state lack.
    fn describe_files(
        &self,
        history: &RunHistory,
        contents: BackupContents,
        readers: ContentReaders,
    ) -> Result<RestoredFiles, RestoreError> {
        let missing = history.find_missing_blobs().map_err(failed)?;
        let mut files = RestoredFiles {
            bytes: contents.bytes,
            missing: missing.len() as u64,
            destroyed: contents.lost.len() as u64,
            ..RestoredFiles::default()
        };
        let mut lost = contents.lost;
        // Only the running cluster knew which of the missing files had expired.
        if let RestoreOrigin::Backup(backup) = &self.origin {
            lost.extend(backup.manifest.losses.iter().map(|loss| loss.digest));
            files.damaged_files = backup.list_damaged_files();
        }

        let mut uses = find_uses(history, self.state.assets(), readers, &lost).map_err(failed)?;
        for digest in lost {
            let users = uses.users.remove(&digest).unwrap_or_default();
            let needed_by = users.iter().map(|user| to_subject(user).to_string()).collect();
            files.lost.push(LostFileView {
                digest: digest.hex(),
                path: uses.paths.remove(&digest),
                needed_by,
            });
        }
        Ok(files)
    }
}

/// Copies the intact blobs of a surviving folder.
fn copy_blobs(
    from: &BlobStore,
    to: &BlobStore,
    progress: BackupProgress<'_>,
) -> Result<BackupContents, RestoreError> {
    let mut blobs = Vec::new();
    from.for_each(|blob| blobs.push((blob.digest, blob.size))).map_err(failed)?;
    let total = blobs.iter().map(|(_, size)| size).sum();
    let mut contents = BackupContents::default();
    for batch in blobs.chunks(BATCH) {
        let mut small = Vec::new();
        for (digest, size) in batch {
            match copy_blob(from, to, digest, *size) {
                Ok(bytes) => {
                    small.extend(bytes);
                    contents.bytes += size;
                }
                Err(error) if is_damaged_blob(&error) => contents.lost.push(*digest),
                Err(error) => return Err(failed(error)),
            }
            progress(contents.bytes, total);
        }
        to.put_many(small).map_err(failed)?;
    }
    Ok(contents)
}

/// Copies a large blob directly into `to`. For a small blob, returns its bytes instead, so that the caller can store it
/// in a batch.
fn copy_blob(
    from: &BlobStore,
    to: &BlobStore,
    digest: &Digest,
    size: u64,
) -> Result<Option<Vec<u8>>, StoreError> {
    if size <= SMALL_BYTES {
        return from.get(digest);
    }
    let Some(blob) = from.open_blob(digest)? else { return Ok(None) };
    to.put_stream(blob, Some(*digest), size).map(|_| None)
}

/// Returns `true` if `error` means that a blob of a surviving folder does not match its digest.
fn is_damaged_blob(error: &StoreError) -> bool {
    match error {
        StoreError::Source(error) => error.kind() == io::ErrorKind::InvalidData,
        other => matches!(other, StoreError::Damaged { .. }),
    }
}

fn authority(data: &Path) -> Result<Option<ClusterCa>, RestoreError> {
    load_stored_authority(data).map_err(|error| failed(NetworkError::from(error)))
}

fn open_store(folder: &DataFolder) -> Result<BlobStore, RestoreError> {
    BlobStore::open(folder.store().join("blobs"), StoreOptions::default()).map_err(failed)
}

fn io_error(doing: &'static str, path: &Path, source: io::Error) -> RestoreError {
    failed(StoreError::Io { doing, path: path.to_owned(), source: Arc::new(source) })
}
