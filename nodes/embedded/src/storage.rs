//! The folder of a scheduler: which replica it is, its log and its snapshots. One thread writes it, so that functions which
//! occupy all blocking threads of the runtime delay no write.

use crate::driver::DriverParts;
use crate::error::{BoxError, SchedulerError};
use crate::ledger::WorkLedger;
use crate::message::{DriverInbox, FolderJob};
use crate::random;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{fs, io, thread};
use tidegate_disk::{DataFolder, DurableLog, LogError, LogOptions, SnapshotStore};
use tidegate_os::atomic_file::{self, Durability, PRIVATE};
use tidegate_scheduler::consensus::SnapshotPoint;
use tidegate_scheduler::{Input, Member, stored};
use tokio::sync::oneshot;

/// How often a full disk is checked for space while nothing is written.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// The name of the file in `store` that [`FolderJob::ShutDown`] writes.
const SHUT_DOWN: &str = "shut-down";

/// The content of the file `store/replica`.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReplicaIdentity {
    member: Member,
    /// A random number for the folder of each replica that this replica has met, and for its own. A replica that came
    /// back with another folder has forgotten what it has promised, and must not vote.
    pub(crate) folders: BTreeMap<u64, u64>,
    #[serde(skip)]
    path: PathBuf,
}

impl ReplicaIdentity {
    pub(crate) fn save(&self) -> Result<(), SchedulerError> {
        atomic_file::write(&self.path, stored::write(self), PRIVATE, Durability::Synced).map_err(|error| {
            SchedulerError::storage(format!("cannot write {}: {error}", self.path.display()))
        })
    }
}

pub(crate) struct OpenFolder {
    pub(crate) parts: DriverParts,
    pub(crate) identity: ReplicaIdentity,
    pub(crate) snapshots: SnapshotStore,
}

pub(crate) async fn open(
    path: PathBuf,
    member: Member,
    inbox: DriverInbox,
) -> Result<OpenFolder, SchedulerError> {
    let (opened, receiver) = oneshot::channel();
    let (ended, closed) = oneshot::channel::<()>();
    let writer = move || {
        // Declared first so that it is dropped last, after the data directory has been unlocked.
        let _ended = ended;
        let (folder, log, mut found) = match load(&path, member) {
            Ok(loaded) => loaded,
            Err(error) => return drop(opened.send(Err(error))),
        };
        let (sender, jobs) = mpsc::channel();
        found.parts.folder = Some(sender);
        drop(opened.send(Ok(found)));
        if let Err(error) = write(&folder, log, &jobs, &inbox) {
            inbox.fail(SchedulerError::storage(error));
        }
    };
    thread::Builder::new().name("tidegate-folder".into()).spawn(writer).map_err(SchedulerError::storage)?;
    let mut found = receiver
        .await
        .map_err(|_| SchedulerError::storage("the thread that reads the directory has ended"))??;
    found.parts.closers.push(Box::pin(async { drop(closed.await) }));
    Ok(found)
}

fn load(path: &Path, member: Member) -> Result<(DataFolder, DurableLog, OpenFolder), SchedulerError> {
    let folder = DataFolder::open(path).map_err(SchedulerError::storage)?;
    let (log, identity) = open_log(&folder, &member)?;
    let snapshots = SnapshotStore::of(&folder);
    let (log, mut parts) = resume(log, &snapshots, member)
        .map_err(|error| SchedulerError::storage(format!("directory {}: {error}", path.display())))?;
    // Ignore errors: without this file, the only effect is that some calls use up one retry.
    parts.previous =
        fs::read(folder.store().join(SHUT_DOWN)).ok().and_then(|bytes| stored::read(&bytes).ok());
    Ok((folder, log, OpenFolder { parts, identity, snapshots }))
}

/// Opens the Raft log and the identity in `folder`, and checks them against `member`.
///
/// The identity is written after the log was created and before the log has an entry. So either of them without the
/// other shows that data was lost.
fn open_log(folder: &DataFolder, member: &Member) -> Result<(DurableLog, ReplicaIdentity), SchedulerError> {
    let path = folder.store().join("replica");
    let refuse = |why: String| SchedulerError::Replica {
        number: member.id,
        reason: format!("directory {} {why}", folder.path().display()),
    };
    let damaged = |error: &dyn std::error::Error| refuse(format!("has no readable store/replica: {error}"));
    let known: Option<ReplicaIdentity> = match fs::read(&path) {
        Ok(bytes) => Some(stored::read(&bytes).map_err(|error| damaged(&error))?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(damaged(&error)),
    };
    if let Some(known) = &known {
        if known.member != *member {
            let id = known.member.id;
            let had = known.member.founders.len();
            let has = member.founders.len();
            return Err(refuse(format!(
                "is that of replica {id} of {had}, not {} of {has}; start it as before",
                member.id
            )));
        }
        if fs::read_dir(folder.log()).map_err(SchedulerError::storage)?.next().is_none() {
            return Err(refuse("has lost its log; restore the whole directory, or use an empty one".into()));
        }
    }
    let options = LogOptions { reserve_bytes: 16 << 20, file_bytes: 8 << 20, ..LogOptions::default() };
    let (log, recovered) =
        DurableLog::open(folder, options).map_err(|error| with_own_advice(error, member))?;
    if let Some(known) = known {
        return Ok((log, ReplicaIdentity { path, ..known }));
    }
    if recovered.last_index > 0 {
        return Err(refuse(
            "has a log but no store/replica, as that of a server has; choose another one".into(),
        ));
    }
    let identity = ReplicaIdentity { member: member.clone(), folders: [(member.id, random())].into(), path };
    identity.save()?;
    Ok((log, identity))
}

/// Converts `error` into a `SchedulerError`, replacing the log's own advice on damage, which is meant for a server.
fn with_own_advice(error: LogError, member: &Member) -> SchedulerError {
    let damage = match error {
        LogError::Damaged { file, offset, .. } => {
            format!("{} has no valid record at byte {offset}", file.display())
        }
        LogError::MissingFile { file } => format!("{} is missing", file.display()),
        LogError::Incomplete { folder, detail } => format!("{}: {detail}", folder.display()),
        other => return SchedulerError::storage(other),
    };
    let other = if member.founders.len() > 1 { "call `replace_replica`" } else { "use an empty one" };
    SchedulerError::storage(format!(
        "the log is damaged: {damage}; nothing was changed. Restore the directory from a backup, or {other}"
    ))
}

fn resume(
    mut log: DurableLog,
    snapshots: &SnapshotStore,
    member: Member,
) -> Result<(DurableLog, DriverParts), BoxError> {
    let mut parts = DriverParts::empty(member);
    let mut point = SnapshotPoint::default();
    if let Some((found, image)) = snapshots.load_latest()?.found {
        (parts.ledger, parts.loaded) = WorkLedger::read_image(&image)?;
        point = found;
    }
    parts.restored =
        log.resume(point)?.ok_or("the snapshot that its log continues is missing; restore the directory")?;
    Ok((log, parts))
}

/// Carries out the `jobs` for the folder until the driver has ended. Writes that are queued together share one sync.
fn write(
    folder: &DataFolder,
    mut log: DurableLog,
    jobs: &mpsc::Receiver<FolderJob>,
    inbox: &DriverInbox,
) -> Result<(), BoxError> {
    let snapshots = &SnapshotStore::of(folder);
    let mut format = folder.format();
    let mut pressure = None;
    thread::scope(|scope| {
        loop {
            let first = match jobs.recv_timeout(CHECK_EVERY) {
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
                first => first.ok(),
            };
            let mut writes = Vec::new();
            let mut compact_to = None;
            for job in first.into_iter().chain(jobs.try_iter()) {
                match job {
                    FolderJob::Write(write) => writes.push(write),
                    FolderJob::Compact(index) => compact_to = Some(index),
                    FolderJob::Version(version) => format.raise_to(version)?,
                    FolderJob::ShutDown(process) => {
                        let path = folder.store().join(SHUT_DOWN);
                        let bytes = stored::write(&process);
                        if let Err(error) = atomic_file::write(&path, bytes, PRIVATE, Durability::Synced) {
                            tracing::warn!(%error, "the shutdown could not be noted, and counts as a crash");
                        }
                    }
                    FolderJob::Save { point, state, ledger } => {
                        let save = move || inbox.step(save(snapshots, point, &ledger.image(&state)));
                        thread::Builder::new().name("tidegate-snapshot".into()).spawn_scoped(scope, save)?;
                    }
                }
            }
            if let Some(last) = writes.last() {
                log.persist(&writes)?;
                inbox.step(Input::Persisted { number: last.number });
            }
            if let Some(Err(error)) = compact_to.map(|index| compact(&mut log, snapshots, index)) {
                tracing::warn!(%error, "the log could not be compacted, and stays longer than necessary");
            }
            let present = log.pressure().map(|pressure| pressure.to_string());
            if present != pressure {
                pressure.clone_from(&present);
                inbox.step(Input::Storage { pressure: present });
            }
        }
    })
}

fn save(snapshots: &SnapshotStore, point: SnapshotPoint, image: &[u8]) -> Input {
    match snapshots.save(&point, image) {
        Ok(()) => Input::SnapshotSaved { point },
        Err(error) => {
            tracing::warn!(%error, "a snapshot could not be saved; trying again");
            Input::SnapshotFailed
        }
    }
}

fn compact(log: &mut DurableLog, snapshots: &SnapshotStore, index: u64) -> Result<(), BoxError> {
    Ok(log.compact_to(snapshots.compactable_index()?.map_or(0, |kept| kept.min(index)))?)
}
