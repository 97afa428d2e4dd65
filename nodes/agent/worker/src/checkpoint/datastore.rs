//! Stores the contents of checkpoints in a datastore, as `RUN/RANK/ATTEMPT-DIGEST`. The controllers get only the list
//! of those contents.
//!
//! An attempt writes only names with its own number, and deletes none with a higher one. So an attempt that was
//! superseded cannot harm its successor. Each call runs on a thread of its own, since a store may hang.
//!
//! A *record* lists the snapshots that an instance keeps. An *object* is a content in the datastore. A *departed* rank is one
//! that an elastic run no longer has; rank 0 cleans up its directory.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    path::PathBuf,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tidegate_os::parallel::map_files;
use tidegate_os::unix_user::RunUser;
use tidegate_remote::{ListDepth, ListedFile, Remote, RemoteAccess, RemoteFault, RemoteListing};
use tidegate_spec::{AllowedPlaces, CommandJob, RemotePath};
use tidegate_store::{
    Digest,
    checkpoint::{CheckpointRecord, CheckpointSave},
    hash_reader,
};
use tidegate_types::{
    ids::Fence,
    message::{Assignment, End},
};

use super::{CheckpointError, rank, snapshot::ScratchDirectory, stable_name};
use crate::{data, environments::PreparationLog, prepare::Preparer, threads::run_detached};

/// The datastore of one attempt, without its secrets.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct CheckpointDatastore {
    /// The job's `checkpoint_store`.
    pub(super) root: RemotePath,
    /// The directory of this instance, relative to `root`.
    directory: String,
    /// The directories of ranks that an elastic run no longer has. Rank 0 cleans them up.
    #[serde(default)]
    departed: BTreeSet<String>,
    attempt: u32,
    allowed: AllowedPlaces,
    rclone: Option<PathBuf>,
    timeout: Duration,
    user: Option<RunUser>,
}

impl CheckpointDatastore {
    /// Returns the checkpoint datastore of an attempt, or `None` if the job's checkpoints go to the controllers.
    pub(super) async fn of(
        preparer: &Preparer,
        job: &CommandJob,
        assignment: &Assignment,
        log: &PreparationLog,
    ) -> Result<Option<Self>, End> {
        let Some(data) = &job.tidegate.data else { return Ok(None) };
        let Some(root) = data.checkpoints.clone() else { return Ok(None) };

        let account = preparer.tenants.find_later(assignment).await?;
        let rclone =
            if root.store.needs_rclone() { Some(data::ensure_rclone(preparer, log).await?) } else { None };

        Ok(Some(Self {
            directory: format!("{}/{}", stable_name(&preparer.config.cluster, assignment), rank(assignment)),
            departed: BTreeSet::new(),
            attempt: assignment.attempt,
            allowed: data.allowed.clone(),
            rclone,
            timeout: job.tidegate.data_timeout.map_or(RemoteAccess::default().timeout, Duration::from_secs),
            user: account.and_then(|account| Some(account.other_rights()?.clone().with_passage())),
            root,
        }))
    }

    /// Makes this instance delete the unused contents of the ranks from `instances` on, as far as `records` show any.
    pub(super) fn take_over_departed(&mut self, records: &BTreeMap<u32, CheckpointRecord>, instances: u32) {
        let run = self.directory.split('/').next().unwrap_or_default();
        let objects =
            records.values().flat_map(CheckpointRecord::entries).filter_map(|entry| entry.object.as_ref());
        let find_rank = |object: &String| object.strip_prefix(run)?.split('/').nth(1)?.parse::<u32>().ok();
        let departed = objects.filter_map(find_rank).filter(|rank| *rank >= instances);
        self.departed = departed.map(|rank| format!("{run}/{rank}")).collect();
    }

    /// Returns the name under which this attempt stores the content with `digest`.
    pub(super) fn name_of(&self, digest: Digest) -> String {
        format!("{}-{}", self.attempt, digest.hex())
    }

    /// Returns the path of the object `name` in this instance's directory, relative to `root`.
    pub(super) fn object(&self, name: &str) -> String {
        format!("{}/{name}", self.directory)
    }

    /// Returns the path of the directory that the instances of a run can share, relative to `root`.
    pub(super) fn shared_directory(&self) -> String {
        format!("{}/shared", self.directory.split('/').next().unwrap_or_default())
    }

    pub(super) fn is_shared(&self, object: &str) -> bool {
        object.split('/').nth(1) == Some("shared")
    }

    /// Creates the shared directory if it is missing, and returns its path on this machine. Returns `None` if the
    /// datastore is not a directory on this machine.
    pub(super) async fn open_shared_directory(
        &self,
        preparer: &Preparer,
        fence: Fence,
    ) -> Result<Option<PathBuf>, CheckpointError> {
        let access = self.access(preparer, fence).await?;
        let shared = self.root.join(&self.shared_directory());
        let open = move || {
            let remote = Remote::open(&shared, &access)?;
            remote.check_writing(false)?;
            remote.on_this_machine()
        };
        Ok(run_detached(open).await??.map(|(_, path)| path))
    }

    /// Returns `true` if `object`, a path relative to `root`, belongs to another run, which may delete it.
    pub(super) fn is_foreign(&self, object: &str) -> bool {
        object.split('/').next() != self.directory.split('/').next()
    }

    /// Fetches the credentials for the datastore from the leader.
    ///
    /// The request is sent every time, even if no secret is needed, because the leader's refusal keeps a superseded
    /// attempt from writing.
    async fn access(&self, preparer: &Preparer, fence: Fence) -> Result<RemoteAccess, CheckpointError> {
        let names = self.root.store.secrets();
        let values = preparer.remote.fetch_secrets(fence, &names).await?;
        let secrets =
            names.into_iter().zip(values).filter_map(|(name, value)| Some((name, value?.0))).collect();
        let Self { allowed, rclone, timeout, user, .. } = self.clone();
        Ok(RemoteAccess { allowed, secrets, rclone, timeout, user })
    }

    /// Checks that the datastore is writable, so that a wrong key shows before the command has worked for hours.
    pub(super) async fn check(
        &self,
        preparer: &Preparer,
        fence: Fence,
    ) -> Result<Option<String>, CheckpointError> {
        let access = self.access(preparer, fence).await?;
        let root = self.root.clone();
        Ok(run_detached(move || Remote::open(&root, &access)?.check_writing(false)).await??)
    }

    pub(super) async fn upload(
        &self,
        preparer: &Preparer,
        fence: Fence,
        objects: PathBuf,
    ) -> Result<(), CheckpointError> {
        let access = self.access(preparer, fence).await?;
        let own = self.root.join(&self.directory);
        // Ignore the upload's notes: they are about lost execute bits, which the checkpoint's record preserves.
        Ok(run_detached(move || Remote::open(&own, &access)?.upload(&objects, &mut |_| ()).map(drop))
            .await??)
    }

    /// Deletes this instance's objects that the acknowledged `record` does not refer to, including those that lost
    /// attempts have left.
    ///
    /// Does the same for the departed ranks, and forgets those of which nothing is left.
    pub(super) async fn delete_unused(
        &mut self,
        preparer: &Preparer,
        fence: Fence,
        record: &CheckpointRecord,
    ) -> Result<(), CheckpointError> {
        // The controllers also acknowledge the record of a superseded attempt, without using it. Getting access proves that
        // this attempt was not superseded.
        let access = self.access(preparer, fence).await?;

        // The directory of a departed rank must be visited again as long as the record refers to anything in it.
        let used: BTreeSet<String> = record.entries().filter_map(|entry| entry.object.clone()).collect();
        let is_in_use = |directory: &&String| {
            used.iter().any(|object| object.rsplit_once('/').is_some_and(|(parent, _)| parent == *directory))
        };
        let remaining = self.departed.iter().filter(is_in_use).cloned().collect();

        let this = self.clone();
        let delete = move || -> Result<(), CheckpointError> {
            for directory in this.departed.iter().chain([&this.directory]) {
                let remote = Remote::open(&this.root.join(directory), &access)?;
                let listing = match remote.list(ListDepth::One) {
                    Err(error) if matches!(error.fault, RemoteFault::Missing) => continue,
                    listing => listing?,
                };

                let mut unused = Vec::from_iter(listing.files().map(|file| file.path.clone()));
                // `may_delete` spares the objects of later attempts.
                unused.retain(|name| this.may_delete(name) && !used.contains(&format!("{directory}/{name}")));
                remote.delete(&unused)?;
            }
            Ok(())
        };
        run_detached(delete).await??;

        self.departed = remaining;
        Ok(())
    }

    /// Returns `true` if `name` is that of a content which this attempt or an earlier one has stored.
    fn may_delete(&self, name: &str) -> bool {
        name.split_once('-').is_some_and(|(attempt, digest)| {
            attempt.parse::<u32>().is_ok_and(|attempt| attempt <= self.attempt)
                && Digest::from_hex(digest.as_bytes()).is_some()
        })
    }

    /// Downloads and verifies the contents of `save`. In the returned directory, each file is named by its digest.
    pub(super) async fn download(
        &self,
        preparer: &Preparer,
        fence: Fence,
        save: &CheckpointSave,
    ) -> Result<ScratchDirectory, CheckpointError> {
        let access = self.access(preparer, fence).await?;
        let root = self.root.clone();
        let restoring = preparer.node.restoring();

        // The contents may be in the directories of several ranks or runs. Each directory takes one download.
        let mut directories: BTreeMap<String, Vec<(String, Digest)>> = BTreeMap::new();
        for (digest, object) in save.objects() {
            let (directory, name) = object.rsplit_once('/').unwrap_or(("", &object));
            directories.entry(directory.to_owned()).or_default().push((name.to_owned(), digest));
        }

        let download = move || {
            fs::create_dir_all(&restoring)?;
            let scratch_name = format!("{}-{:08x}", fence.0, rand::random::<u32>());
            let scratch = ScratchDirectory::make(restoring.join(scratch_name))?;
            let arrived = scratch.0.join("arrived");

            for (directory, files) in directories {
                // Download only the needed files of the directory, which `is_part` asks for.
                let entries = files
                    .iter()
                    .map(|(name, _)| ListedFile { path: name.clone(), ..ListedFile::default() })
                    .collect();
                let listing = RemoteListing { is_file: false, is_part: true, entries };
                let from = root.join(&directory);
                Remote::open(&from, &access)?.download(&listing, &arrived, &mut |_| ())?;

                // A datastore verifies nothing, so a file gets its final name only once its digest is right.
                let paths: Vec<_> = files.iter().map(|(name, _)| arrived.join(name)).collect();
                // Files are hashed by `map_files`, which is told their total size.
                let bytes =
                    paths.iter().filter_map(|path| path.metadata().ok()).map(|found| found.len()).sum();
                let digests = map_files(&paths, bytes, &|path| hash_reader(&mut File::open(path)?))?;
                for ((name, expected), (digest, _)) in files.into_iter().zip(digests) {
                    if digest != expected {
                        return Err(CheckpointError::WrongContent(from.join(&name).address));
                    }
                    fs::rename(arrived.join(name), scratch.0.join(expected.hex()))?;
                }
            }
            Ok(scratch)
        };
        run_detached(download).await?
    }
}
