//! Chooses and fetches the files with which an attempt resumes.
//!
//! Each instance stores a *record*, which lists its last snapshots. The *ledger* holds this attempt's record and settings. A
//! *session* is an interactive run. The *shared directory* is a checkpoint directory in a datastore, which all instances use
//! in place.

mod arguments;
mod home;
mod install;
mod session;

use std::{collections::BTreeMap, io, path::PathBuf};

use futures_util::future::try_join_all;
use tidegate_os::locked;
use tidegate_remote::RemoteFault;
use tidegate_spec::{RemoteStore, RestartMode};
use tidegate_store::{
    BlobStore, Digest, FolderTree, MAX_TREE_BYTES, StoreError,
    checkpoint::{
        CheckpointRecord, CheckpointSave, EntryOrigin, OTHER_RUN, Resumable, SavedEntry, find_save, resumable,
    },
};
use tidegate_types::{
    job::ResumeFrom,
    message::{Assignment, End},
};
use tidegate_wire::note::Note;

use super::{
    CheckpointError, datastore::CheckpointDatastore, fork, ledger::CheckpointLedger, newest_save::SaveSearch,
    rank, snapshot::ScratchDirectory,
};
use crate::{
    environments::PreparationLog,
    job::JobPlan,
    link::{BlobTransferError, UploadContents},
    prepare::Preparer,
};

/// The checkpoint of an attempt, with its contents on this node.
#[derive(Debug, Default)]
pub(crate) struct FetchedCheckpoint {
    ledger: Box<CheckpointLedger>,
    /// The cache that holds the files fetched from the controllers.
    cache: Option<BlobStore>,
    /// The directory that holds the files downloaded from the datastore.
    downloaded: Option<ScratchDirectory>,
    /// The directory that all instances share, if the job requests one.
    shared: Option<PathBuf>,
    /// Whether the contents are kept only by another run, so that this one must store them as its own.
    is_borrowed: bool,
    /// Whether the files are those of an interrupted run of the same program.
    is_repetition: bool,
    /// Whether the attempt is a session that works in the home directory of its Unix user, so that nothing is stored.
    uses_unix_home: bool,
    search: SaveSearch,
    /// The path in the snapshot of the save that the command is told to resume from.
    resumed_save: Option<String>,
    /// The name of an output that has lost files which the checkpoint counts as written.
    lost_output: Option<String>,
    notes: Vec<Note>,
}

impl FetchedCheckpoint {
    /// Chooses the save from which the attempt resumes, and fetches its contents. The error is how the attempt ends instead.
    pub(crate) async fn fetch(
        preparer: &Preparer,
        job: &JobPlan,
        assignment: &Assignment,
    ) -> Result<Self, End> {
        let has_other_user = false;
        let log = PreparationLog::new(preparer.node.new_attempt(assignment.fence, has_other_user).stderr());
        let mut fetched = Self::default();

        // A session that works in its owner's home gets that, and no checkpoint.
        if job.spec.uses_home() {
            fetched.ledger.record.is_session = true;
            Box::pin(fetched.check_out_home(preparer, assignment)).await?;
            for note in &fetched.notes {
                log.line(&note.text);
            }
            return Ok(fetched);
        }

        // Test the datastore now, so that a wrong key shows before the command has worked for hours.
        if let Some(datastore) = CheckpointDatastore::of(preparer, &job.spec, assignment, &log).await? {
            let checked = datastore.check(preparer, assignment.fence).await;
            let warning =
                checked.map_err(|error| classify_error("cannot write to the `checkpoint_store`", &error))?;
            fetched.notes.extend(warning.map(Note::detail));
            fetched.ledger.record.store = Some(datastore.root.address.clone());
            fetched.ledger.datastore = Some(datastore);
        }

        fetched.ledger.record.keep = job.spec.tidegate.keep_saves;
        fetched.ledger.project_directory.clone_from(&job.spec.tidegate.checkpoint_dir);

        // `is_session` makes the node copy each file on its own, without the rules for saves. A session in a shared directory
        // needs no such copies, since its files stay there.
        let is_shared = job.spec.tidegate.checkpoint_shared == Some(true);
        if job.spec.program.is_session() && !is_shared {
            fetched.ledger.record.is_session = true;
        }
        if is_shared {
            fetched.open_shared_directory(preparer, assignment).await?;
        } else if job.spec.elasticity().is_some() {
            // An elastic run changes its size, so each stored file notes which rank wrote it at which size.
            fetched.ledger.origin = Some(EntryOrigin { rank: rank(assignment), instances: assignment.count });
        }

        // Choose a snapshot, and the save in it that `tidegate.on_resume` passes to the program. Refuse to resume if output
        // files were lost that the program would not write again.
        fetched.prepare_search(job)?;
        let chosen = fetched.choose(preparer, job, assignment).await;
        chosen.map_err(|error| classify_fetch_error(assignment, &error))?;
        fetched.check_outputs(&assignment.run)?;

        // If the snapshot is damaged, use the one before, in which the save must be found anew.
        if let Err(error) = fetched.fetch_contents(preparer, assignment).await {
            fetched.fall_back(preparer, assignment, &error).await?;
            fetched.find_resumed_save(job);
        }

        fetched.note_arguments(job);
        for note in &fetched.notes {
            log.line(&note.text);
        }
        Ok(fetched)
    }

    /// Makes the attempt use the directory that all instances share, in place of a checkpoint directory of its own.
    async fn open_shared_directory(
        &mut self,
        preparer: &Preparer,
        assignment: &Assignment,
    ) -> Result<(), End> {
        let no_directory = || {
            let reason = "`tidegate.checkpoint_shared` needs a `checkpoint_store`, in the job or its pool, that is a directory which \
                          all nodes have mounted";
            End::CannotStart { reason: reason.to_owned() }
        };
        let datastore = match &self.ledger.datastore {
            Some(datastore) if matches!(datastore.root.store, RemoteStore::Folder { .. }) => datastore,
            _ => return Err(no_directory()),
        };

        let opened = datastore.open_shared_directory(preparer, assignment.fence).await;
        let opened =
            opened.map_err(|error| classify_error("cannot open the shared checkpoint directory", &error))?;
        let directory = opened.ok_or_else(no_directory)?;

        // The user has asked for an earlier checkpoint, or for none.
        if !assignment.resume.from.is_latest() {
            let reason = format!(
                "a shared checkpoint directory has no earlier versions; delete what the run must not use in {}, and retry it \
                 with `--checkpoint latest`",
                directory.display()
            );
            return Err(End::CannotStart { reason });
        }

        // All instances see the same files, so only the first records them.
        self.ledger.is_shared = true;
        // The job's `checkpoint_dir` becomes a mere link to the shared directory.
        self.ledger.project_directory = None;
        self.ledger.shared_directory = if rank(assignment) == 0 { Some(directory.clone()) } else { None };
        self.shared = Some(directory);
        Ok(())
    }

    /// Falls back to the previous checkpoint, if the latest cannot be fetched because it is damaged.
    ///
    /// `error` is why the fetch has failed. A gang's member does not go on: it returns `End::GivenBack`, which restarts the
    /// gang without using up a retry.
    async fn fall_back(
        &mut self,
        preparer: &Preparer,
        assignment: &Assignment,
        error: &CheckpointError,
    ) -> Result<(), End> {
        // `earlier` has the checkpoints to resume from, the latest first, so a fallback needs two.
        if !is_damage(error) || self.ledger.record.earlier.len() < 2 {
            return Err(classify_fetch_error(assignment, error));
        }

        self.ledger.record.earlier.remove(0);
        let fetched = self.fetch_contents(preparer, assignment).await;
        fetched.map_err(|error| classify_fetch_error(assignment, &error))?;

        let reason =
            format!("the latest checkpoint is damaged, so the run resumes from the one before: {error}");
        if assignment.gang.is_none() {
            self.notes.push(Note::incomplete(reason));
            return Ok(());
        }

        // Other instances may have the damaged file cached, so restart all of them from a record that omits this
        // checkpoint.
        let mut contents = UploadContents::default();
        let stored = async {
            self.ledger.seal(assignment, &mut contents)?;
            Ok::<_, CheckpointError>(preparer.remote.put(&contents).await?)
        };
        stored.await.map_err(|error| classify_error("cannot change to the previous checkpoint", &error))?;

        // The leader is told of this record when the attempt ends.
        *locked(&preparer.checkpoints.attempt(assignment.fence).prepared_record) = self.ledger.content;
        Err(End::GivenBack { reason })
    }

    pub(crate) fn notes(&self) -> &[Note] {
        &self.notes
    }

    /// Finds the saves from which the attempt can resume, and puts them into its record with the chosen one first.
    async fn choose(
        &mut self,
        preparer: &Preparer,
        job: &JobPlan,
        assignment: &Assignment,
    ) -> Result<(), CheckpointError> {
        let own_rank = rank(assignment);
        let records = self.read_earlier_records(preparer, assignment).await?;

        // Continue where the earlier attempts have left off.
        self.ledger.record.startup_millis = records.get(&own_rank).and_then(|own| own.startup_millis);
        self.ledger.record.last_number = records.values().map(CheckpointRecord::find_last_number).max();
        self.inherit_findings(&records);
        // Rank 0 cleans up the stored contents of the ranks that an elastic run no longer has.
        if own_rank == 0
            && let Some(datastore) = &mut self.ledger.datastore
        {
            datastore.take_over_departed(&records, assignment.count);
        }

        // `starts_clean` means that the program has seemed unable to resume, so that its working directory is not restored.
        // That finding may date from before its first save. Drop it if there now is a save, and the job has arguments to load
        // it.
        let mut found = resumable(&records, own_rank);
        if job.spec.find_resume_arguments().is_some()
            && found.checkpoints.first().is_some_and(|snapshot| self.search.find(snapshot).is_some())
        {
            self.ledger.record.starts_clean = false;
        }
        if self.ledger.record.starts_clean || job.spec.tidegate.restart == Some(RestartMode::Clean) {
            remove_working_copies(&mut found);
        }

        // Omit the notes for a shared directory: the program sees it as it is, whichever save is chosen for its outputs.
        if self.shared.is_none() {
            for note in &found.notes {
                self.notes.push(Note::incomplete(format!("in the last checkpoint, {note}")));
            }
        }
        // A retry may have asked for an earlier save.
        self.skip_newer_saves(&mut found, assignment.resume.from)?;

        // Only a run without saves of its own starts from those of another run.
        if !found.checkpoints.is_empty() {
            self.lost_output = find_unsent_output(&records);
        } else if let Some(given) = fork::find_source(preparer, job, assignment, &mut self.notes).await? {
            self.is_repetition = fork::is_repetition(preparer, job, assignment).await?;
            // A repetition takes up an interrupted run of the same command. That run's files are like those of an earlier
            // attempt, so a clean start omits them too.
            if !(self.is_repetition && self.ledger.record.starts_clean) {
                found = self.open_fork(read_record(preparer, given, OTHER_RUN).await?)?;
                // With `fork`, only the other run keeps the contents, so this one must store them again.
                self.is_borrowed = job.spec.fork.is_some();
            }
        }

        // Adopt the choice. `set_aside` is a newer checkpoint from which the run has gone back after a failure.
        self.note_missing_files(&found);
        self.ledger.record.earlier = found.checkpoints;
        self.ledger.record.set_aside = found.set_aside;
        // Files that an elastic run wrote at another size no longer belong to any rank.
        self.ledger.record.adopt_other_sizes(assignment.count);
        self.find_resumed_save(job);
        // Only rank 0 records the files of a shared directory.
        if self.shared.is_some() {
            self.assign_shared_entries(own_rank);
        }
        Ok(())
    }

    /// Reads the records that the instances of earlier attempts have stored, by rank.
    async fn read_earlier_records(
        &self,
        preparer: &Preparer,
        assignment: &Assignment,
    ) -> Result<BTreeMap<u32, CheckpointRecord>, CheckpointError> {
        let stored = match (assignment.resume.from, &assignment.resume.members[..]) {
            (ResumeFrom::Nothing, _) => Vec::new(),
            (_, []) => assignment.checkpoint.map(|content| (rank(assignment), content)).into_iter().collect(),
            (_, members) => members.to_vec(),
        };
        let records = try_join_all(
            stored.iter().map(|(rank, content)| read_record(preparer, (*content).into(), *rank)),
        )
        .await?;
        let mut records: BTreeMap<u32, CheckpointRecord> =
            stored.iter().map(|(rank, _)| *rank).zip(records).collect();

        // Agents of earlier releases did not mark the records of sessions.
        for record in records.values_mut() {
            record.is_session |= self.ledger.record.is_session;
        }
        Ok(records)
    }

    /// Drops the saves that are newer than the one which a retry has asked for, and tells the user if the latest is not used.
    fn skip_newer_saves(&mut self, found: &mut Resumable, from: ResumeFrom) -> Result<(), CheckpointError> {
        if from == ResumeFrom::Previous && found.checkpoints.len() > 1 {
            found.checkpoints.remove(0);
            self.notes.push(Note::detail("it resumes from the previous checkpoint, as its retry has asked"));
        }

        if let ResumeFrom::Save(number) = from {
            let position =
                find_save(&found.checkpoints, number).ok_or(CheckpointError::UnknownSave(number))?;
            found.checkpoints.drain(..position);
            self.notes.push(Note::detail(format!("it resumes from save {number}, as its retry has asked")));
        } else if found.set_aside.is_some() {
            let text = "it resumes from the previous checkpoint, because an attempt failed soon after it resumed from the latest";
            self.notes.push(Note::incomplete(text));
        }
        Ok(())
    }

    fn note_missing_files(&mut self, found: &Resumable) {
        self.ledger.missing = found.checkpoints.first().map(|save| save.omitted.clone()).unwrap_or_default();
        if !self.ledger.missing.is_empty() {
            let names = tidegate_remote::some_names(&self.ledger.missing);
            self.notes.push(Note::detail(format!(
                "it starts without {names}, which an earlier attempt could not store"
            )));
        }
    }

    /// Refuses to resume if the run would then complete without some of its files. Starting over is left to the user,
    /// because that discards the checkpoint.
    fn check_outputs(&self, run: &str) -> Result<(), End> {
        let Some(name) = &self.lost_output else { return Ok(()) };
        let again = match self.shared {
            Some(_) => "submit it again to start from the beginning".to_owned(),
            None => format!("`tidegate run retry {run} --checkpoint none` starts from the beginning"),
        };
        let reason = format!(
            "the run cannot resume, because files of its output `{name}` were not uploaded before an attempt ended; {again}, \
             and `tidegate continue {run}` goes on without those files. A directory with `mode: rw_mount`, on nodes that can \
             mount, is uploaded while the command runs"
        );
        Err(End::CannotStart { reason })
    }

    /// Takes over what the last attempts have found out about the program.
    fn inherit_findings(&mut self, records: &BTreeMap<u32, CheckpointRecord>) {
        let own = &mut self.ledger.record;
        own.diverged_at = records.values().filter_map(|record| record.diverged_at).min();
        own.starts_clean = records.values().any(|record| record.starts_clean);
        own.has_requeued_itself = records.values().any(|record| record.has_requeued_itself);
        own.restarted_at =
            records.values().next().map(|first| first.restarted_at.clone()).unwrap_or_default();
    }

    /// Turns the checkpoint of another run into the one that this run starts from.
    fn open_fork(&mut self, mut given: CheckpointRecord) -> Result<Resumable, CheckpointError> {
        let own = self.ledger.record.store.as_deref().map(|own| own.trim_end_matches('/'));
        if let Some(store) = given.store.take()
            && Some(store.trim_end_matches('/')) != own
        {
            return Err(CheckpointError::OtherStore(store));
        }

        given.is_final = true;
        given.is_session = self.ledger.record.is_session;
        let mut found = resumable(&BTreeMap::from([(0, given)]), 0);
        for save in &mut found.checkpoints {
            save.mark = None;
        }

        let has_checkpoint =
            found.checkpoints.iter().flat_map(|save| &save.entries).any(SavedEntry::is_in_directory);
        if self.ledger.record.is_session || !has_checkpoint {
            return Ok(found);
        }
        self.notes.push(Note::detail(
            "the checkpoint is from another run, so its directory has moved: absolute paths recorded in it, such as \
             that of the last or best checkpoint, are no longer valid",
        ));
        Ok(found)
    }

    /// Assigns the entries of the shared directory to rank 0 alone, and marks them as not inherited. Inherited entries
    /// would count as deleted by the other ranks.
    fn assign_shared_entries(&mut self, rank: u32) {
        for save in &mut self.ledger.record.earlier {
            save.entries.retain(|entry| rank == 0 || !entry.is_in_directory());
            for entry in save.entries.iter_mut().filter(|entry| entry.is_in_directory()) {
                entry.is_inherited = false;
            }
        }
    }

    /// Returns the part of the checkpoint that is written to the node before the command starts, or `None` if there is
    /// no checkpoint.
    fn select_restored(&self) -> Option<CheckpointSave> {
        let mut save = self.ledger.record.earlier.first()?.clone();
        save.entries.retain(|entry| self.shared.is_none() || !entry.is_in_directory());
        Some(save)
    }

    /// Fetches the contents of the chosen save: those with the controllers into the cache, and the others from the datastore.
    async fn fetch_contents(
        &mut self,
        preparer: &Preparer,
        assignment: &Assignment,
    ) -> Result<(), CheckpointError> {
        let Some(save) = self.select_restored() else { return Ok(()) };
        tracing::debug!(
            entries = save.entries.len(),
            "fetching the checkpoint from which the attempt resumes"
        );

        let stored = save.entries.iter().filter(|entry| entry.object.is_none());
        let mut contents: Vec<Digest> = stored.filter_map(|entry| Some(entry.content()?.0)).collect();
        contents.sort_unstable();
        contents.dedup();
        let cache = self.cache.insert(preparer.cache.open().await?);
        preparer.fetch_blobs(assignment.fence, cache, contents, 0).await?;

        if !save.objects().is_empty() {
            let Some(datastore) = &self.ledger.datastore else {
                return Err(CheckpointError::OtherStore("a datastore".to_owned()));
            };
            self.downloaded = Some(datastore.download(preparer, assignment.fence, &save).await?);
        }
        Ok(())
    }
}

/// Returns the name of an output that an instance of the last attempt has not uploaded.
fn find_unsent_output(records: &BTreeMap<u32, CheckpointRecord>) -> Option<String> {
    let last = records.values().map(|record| record.attempt).max()?;
    records.values().filter(|record| record.attempt == last).find_map(|record| record.unsent_output.clone())
}

/// Leaves only the checkpoint directory and the named outputs in the saves.
fn remove_working_copies(found: &mut Resumable) {
    for save in found.checkpoints.iter_mut().chain(&mut found.set_aside) {
        save.remove_working_copy();
    }
    found.checkpoints.retain(CheckpointSave::has_files);
}

async fn read_record(
    preparer: &Preparer,
    tree: Digest,
    rank: u32,
) -> Result<CheckpointRecord, CheckpointError> {
    let get = |digest| preparer.remote.get(digest, MAX_TREE_BYTES as u64);
    let tree = FolderTree::decode(&get(tree).await?)?;
    let description = match CheckpointRecord::find_description(&tree)? {
        Some(digest) => Some(get(digest).await?),
        None => None,
    };
    Ok(CheckpointRecord::decode(&tree, description.as_deref(), rank)?)
}

/// Returns `true` if `error` means that a content of a checkpoint is missing or corrupt, so that a retry would not
/// help.
fn is_damage(error: &CheckpointError) -> bool {
    use BlobTransferError::{Lost, Missing, Store, WrongContent};
    match error {
        CheckpointError::WrongContent(_)
        | CheckpointError::Transfer(
            Lost(_) | Missing(_) | WrongContent { .. } | Store(StoreError::Mismatch { .. }),
        ) => true,
        CheckpointError::Datastore(error) => match &error.fault {
            RemoteFault::File { error, .. } => error.kind() == io::ErrorKind::NotFound,
            fault => matches!(fault, RemoteFault::Missing),
        },
        _ => false,
    }
}

fn classify_fetch_error(assignment: &Assignment, error: &CheckpointError) -> End {
    // A missing blob is not fatal, because the controller may still fetch it from another controller.
    if !is_damage(error) || matches!(error, CheckpointError::Transfer(BlobTransferError::Missing(_))) {
        return classify_error("cannot fetch the run's checkpoint", error);
    }
    let reason = format!(
        "cannot fetch the run's checkpoint: {error}; `tidegate run retry {} --checkpoint none` starts from the beginning",
        assignment.run
    );
    End::CannotStart { reason }
}

fn classify_error(what: &str, error: &CheckpointError) -> End {
    let reason = format!("{what}: {error}");
    match error {
        CheckpointError::Datastore(error) if !error.is_lasting() => End::System { reason },
        CheckpointError::Transfer(_) | CheckpointError::Cache(_) | CheckpointError::Io(_) => {
            End::System { reason }
        }
        _ => End::CannotStart { reason },
    }
}
