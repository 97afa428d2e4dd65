//! Fills the checkpoint directory and the named outputs of an attempt that resumes.

use std::{
    collections::BTreeMap,
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use futures_util::future::try_join_all;
use tidegate_scheduler::{
    job::ResumeFrom,
    message::{Assignment, End},
};
use tidegate_spec::OutputMode;
use tidegate_store::{
    BlobStore, Digest, FileMode, FolderTree, MAX_TREE_BYTES, TreeEntry, TreeKind,
    checkpoint::{CheckpointRecord, OTHER_RUN, resumable},
};
use tidegate_wire::note::Note;

use super::{
    CheckpointError,
    datastore::CheckpointDatastore,
    ledger::CheckpointLedger,
    rank,
    snapshot::{ScratchDirectory, scan},
    working_copy::{WorkingCopy, remove_replaced_files},
};
use crate::{
    environments::PreparationLog,
    folder::AttemptFolder,
    job::JobPlan,
    prepare::{FolderFailure, Preparer, folder_failure, write_tree},
};

/// The checkpoint of an attempt, with its contents on this node.
#[derive(Debug, Default)]
pub(crate) struct FetchedCheckpoint {
    ledger: Box<CheckpointLedger>,
    /// The cache that holds the files fetched from the controllers.
    cache: Option<BlobStore>,
    /// The directory that holds the files downloaded from the datastore.
    downloaded: Option<ScratchDirectory>,
    notes: Vec<Note>,
}

impl FetchedCheckpoint {
    pub(crate) async fn fetch(
        preparer: &Preparer,
        job: &JobPlan,
        assignment: &Assignment,
    ) -> Result<Self, End> {
        let log = PreparationLog::new(preparer.node.new_attempt(assignment.fence, false).stderr());
        let mut fetched = Self::default();
        if let Some(datastore) = CheckpointDatastore::of(preparer, &job.spec, assignment, &log).await? {
            let checked = datastore.check(preparer, assignment.fence).await;
            fetched.notes.extend(
                checked
                    .map_err(|error| classify_error("cannot write to the `checkpoint_store`", &error))?
                    .map(Note::detail),
            );
            fetched.ledger.record.store = Some(datastore.root.address.clone());
            fetched.ledger.datastore = Some(datastore);
        }
        let fetching = async {
            fetched.choose(preparer, job, assignment).await?;
            fetched.fetch_contents(preparer, assignment).await
        };
        fetching.await.map_err(|error| classify_error("cannot fetch the run's checkpoint", &error))?;
        fetched.notes.iter().for_each(|note| log.line(&note.text));
        Ok(fetched)
    }

    pub(crate) fn notes(&self) -> &[Note] {
        &self.notes
    }

    async fn choose(
        &mut self,
        preparer: &Preparer,
        job: &JobPlan,
        assignment: &Assignment,
    ) -> Result<(), CheckpointError> {
        let stored = match (assignment.resume.from, &assignment.resume.members[..]) {
            (ResumeFrom::Nothing, _) => Vec::new(),
            (_, []) => assignment.checkpoint.map(|content| (rank(assignment), content)).into_iter().collect(),
            (_, members) => members.to_vec(),
        };
        let records = try_join_all(
            stored.iter().map(|(rank, content)| read_record(preparer, (*content).into(), *rank)),
        )
        .await?;
        let mut found =
            resumable(&stored.iter().map(|(rank, _)| *rank).zip(records).collect(), rank(assignment));
        self.notes.extend(
            found.notes.iter().map(|note| Note::incomplete(format!("in the last checkpoint, {note}"))),
        );
        if assignment.resume.from == ResumeFrom::Previous && found.checkpoints.len() > 1 {
            found.checkpoints.remove(0);
            self.notes.push(Note::detail("it resumes from the previous checkpoint, as its retry has asked"));
        }
        if !found.checkpoints.is_empty() {
            let is_uploaded = |name: &String| {
                job.spec.outputs.get(name).is_some_and(|output| output.mode == Some(OutputMode::Upload))
            };
            let empty = job.outputs.iter().filter(|output| output.is_remote && is_uploaded(&output.name));
            self.notes.extend(empty.map(|output| {
                Note::detail(format!("output `{}` starts empty, and lacks what a lost node has not uploaded; `mode: rw_mount` avoids that", output.name))
            }));
        } else if let Some(given) = job.checkpoint(assignment) {
            let mut given = read_record(preparer, given, OTHER_RUN).await?;
            let own = self.ledger.record.store.as_deref().map(|own| own.trim_end_matches('/'));
            if let Some(store) = given.store.take().filter(|store| Some(store.trim_end_matches('/')) != own) {
                return Err(CheckpointError::OtherStore(store));
            }
            given.is_final = true;
            found = resumable(&BTreeMap::from([(0, given)]), 0);
        }
        self.ledger.record.earlier = found.checkpoints;
        Ok(())
    }

    async fn fetch_contents(
        &mut self,
        preparer: &Preparer,
        assignment: &Assignment,
    ) -> Result<(), CheckpointError> {
        let Some(save) = self.ledger.record.earlier.first() else { return Ok(()) };
        tracing::debug!(
            entries = save.entries.len(),
            "fetching the checkpoint from which the attempt resumes"
        );
        let stored = save.entries.iter().filter(|entry| entry.object.is_none());
        let mut contents: Vec<Digest> = stored.filter_map(|entry| Some(entry.content()?.0)).collect();
        contents.sort_unstable();
        contents.dedup();
        let cache = self.cache.insert(preparer.cache.open().await?);
        preparer.remote.fetch(cache, contents).await?;
        if !save.objects().is_empty() {
            let datastore = self
                .ledger
                .datastore
                .as_ref()
                .ok_or_else(|| CheckpointError::OtherStore("a datastore".to_owned()))?;
            self.downloaded = Some(datastore.download(preparer, assignment.fence, save).await?);
        }
        Ok(())
    }

    /// Writes the files into the attempt's folder, which has its code already. Blocks.
    pub(crate) fn write(
        &self,
        job: &JobPlan,
        assignment: &Assignment,
        folder: &AttemptFolder,
    ) -> Result<(), FolderFailure> {
        let in_folder = |error: io::Error| folder_failure(folder.root(), &error);
        let working_copy = WorkingCopy::of(job, assignment, folder).map_err(in_folder)?;
        let ledger = CheckpointLedger { working_copy, ..(*self.ledger).clone() };
        let (Some(save), Some(cache)) = (self.ledger.record.earlier.first(), &self.cache) else {
            // There is nothing to restore, but the saver must know what to store and where.
            if ledger.datastore.is_some() || ledger.working_copy.is_some() {
                ledger.write(folder).map_err(in_folder)?;
            }
            return Ok(());
        };
        let outputs: Vec<String> =
            job.outputs.iter().filter(|output| !output.is_remote).map(|output| output.name.clone()).collect();
        let parts = outputs.iter().map(|name| (save.output(name), folder.output(name)));
        let objects = save.objects();
        let mut placed = BTreeMap::new();
        for (part, place) in parts
            .chain([(save.directory_tree(), folder.checkpoint()), (save.working_copy_tree(), folder.work())])
        {
            let damaged =
                |error: tidegate_store::TreeError| classify_error("the checkpoint is damaged", &error.into());
            let (tree, times) = part.map_err(damaged)?;
            remove_replaced_files(&tree, &place).map_err(in_folder)?;
            let is_downloaded = |entry: &TreeEntry| matches!(&entry.kind, TreeKind::File { digest, .. } if objects.contains_key(digest));
            let (downloaded, cached): (Vec<_>, Vec<_>) =
                tree.entries().iter().cloned().partition(is_downloaded);
            write_tree(&FolderTree::new(cached).map_err(damaged)?, &place, cache, FileMode::Copy)?;
            downloaded
                .iter()
                .try_for_each(|entry| self.move_in(entry, &place, &mut placed))
                .map_err(in_folder)?;
            times.apply(&tree, &place).map_err(in_folder)?;
        }
        if let Some(copy) = &ledger.working_copy {
            copy.disown_others(save, rank(assignment), folder).map_err(in_folder)?;
        }
        let mut stamps = scan(folder, &outputs, &ledger, &mut Vec::new()).map_err(in_folder)?;
        // Without their stamps, the files of another run are stored again, as this run's own.
        for entry in &save.entries {
            if let (Some(datastore), Some(object)) = (&self.ledger.datastore, &entry.object)
                && datastore.is_foreign(object)
            {
                stamps.remove(&entry.path);
            }
        }
        CheckpointLedger { times: super::timing::at_start(&stamps), stamps, ..ledger }
            .write(folder)
            .map_err(in_folder)
    }

    /// Moves a downloaded file into place, so that it takes disk space only once. Further files with the same content are
    /// copies.
    fn move_in(
        &self,
        entry: &TreeEntry,
        root: &Path,
        placed: &mut BTreeMap<Digest, PathBuf>,
    ) -> io::Result<()> {
        let (TreeKind::File { digest, executable, .. }, Some(downloaded)) = (&entry.kind, &self.downloaded)
        else {
            return Ok(());
        };
        let place = root.join(&entry.path);
        match placed.insert(*digest, place.clone()) {
            Some(first) => fs::copy(first, &place).map(drop)?,
            None => fs::rename(downloaded.0.join(digest.hex()), &place)?,
        }
        fs::set_permissions(place, Permissions::from_mode(if *executable { 0o755 } else { 0o644 }))
    }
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
