//! Loads the checkpoint of a run as its next attempt would find it, for downloads, models and retries.

mod objects;

pub(crate) use objects::DatastoreObjects;

use super::credentials::find_credentials;
use super::sessions;
use crate::error::{ReconcileFault, ReconcileResult, internal, invalid, not_found};
use crate::runs::history;
use crate::runs::live::LiveRun;
use crate::services::{Services, run_blocking};
use std::collections::BTreeMap;
use std::ops::Range;
use tidegate_admission::{RequestScope, may_read_private};
use tidegate_api::{
    MetricValue, OutputView, ResumePoint, RunState, SaveList, SaveView, Timestamp, format_wall,
};
use tidegate_history::RunHistory;
use tidegate_history::tracking::is_loss;
use tidegate_scheduler::access::{Requester, SERVER_USER};
use tidegate_scheduler::ids::{RunId, Slot};
use tidegate_scheduler::time::WallMicros;
use tidegate_spec::CommandJob;
use tidegate_store::checkpoint::{
    CheckpointRecord, CheckpointSave, Resumable, SaveStatus, SavedEntry, find_save, resumable,
};
use tidegate_store::{ContentAddress, Digest, FolderTree, SuspectFiles};

/// The name of the checkpoint among the outputs of a run, unless its job has an output of that name.
pub(crate) const NAME: &str = "checkpoint";
/// File times come from a coarse clock, so a metric that was logged just before a save may seem this much later.
const FILE_CLOCK_LAG_MS: i64 = 10;
const SHIFTING_NUMBERS: &str = "an agent of an earlier release has stored these saves, so their numbers can change while the \
    run executes; take the latest checkpoint without a number, or choose a save once the run has stopped";

/// The saves from which an element can resume.
#[derive(Default)]
pub struct RunCheckpoints {
    /// The latest checkpoint and the kept saves before it.
    pub saves: Vec<CheckpointSave>,
    /// The address of the datastore that holds the content of the saves, if there is one.
    store: Option<String>,
    notes: Vec<String>,
    /// Whether the next save can renumber the others. Records of earlier releases have no numbers, so their saves are
    /// counted from the oldest one that is still kept.
    has_shifting_numbers: bool,
    /// The user for whom the saves were read, who alone gets access to what is exported of them.
    reader: Option<String>,
    /// Whether the files are those of a session or a home.
    is_private: bool,
    /// Whether the saves may still have credentials that are not the reader's.
    has_foreign_credentials: bool,
    /// Whether a save before the latest one was selected.
    pub(super) is_earlier: bool,
}

impl RunCheckpoints {
    /// Reads the saves for the user of the current request. Outside a request, nobody gets the files of a session.
    pub async fn of(app: &Services, run: &LiveRun, element: u32) -> ReconcileResult<RunCheckpoints> {
        let user = RequestScope::current().and_then(|scope| scope.user);
        Self::read_as(app, user.as_deref(), run, element).await
    }

    /// Wraps the files of a home, which `user` may read.
    pub(crate) fn from_private(files: CheckpointSave, user: &str) -> RunCheckpoints {
        let reader = Some(user.to_owned());
        RunCheckpoints { saves: vec![files], reader, is_private: true, ..RunCheckpoints::default() }
    }

    /// Reads the saves for `user`. Fails if they are the files of another person's session.
    pub(crate) async fn read_as(
        app: &Services,
        user: Option<&str>,
        run: &LiveRun,
        element: u32,
    ) -> ReconcileResult<RunCheckpoints> {
        let mut records = Self::read_records(app, run, element).await?;
        let is_trusted = user
            .is_some_and(|user| may_read_private(&app.controller.users(), user, &run.workspace, &run.owner));
        let is_private = !records.is_empty() && sessions::load_job(app, run.id).await?.is_some();
        if is_private {
            if !is_trusted {
                let what = format!("session {}", run.name);
                return Err(ReconcileFault::PrivateFiles { what, owner: run.owner.clone() }.into());
            }
            // Agents of earlier releases did not mark the records of sessions.
            for record in records.values_mut() {
                record.is_session = true;
            }
        }
        let rank = if run.gang.is_some() { element } else { 0 };
        let is_on_node = run.elements.running > 0;
        let store = records.values().find_map(|record| record.store.clone());
        let last_attempt = records.values().map(|record| record.attempt).max();
        let mut current = records.values().filter(|record| Some(record.attempt) == last_attempt);
        let has_shifting_numbers = is_on_node && current.any(|record| record.last_number.is_none());
        let found = RunCheckpoints {
            store,
            has_shifting_numbers,
            reader: user.map(str::to_owned),
            is_private,
            has_foreign_credentials: !is_trusted,
            ..RunCheckpoints::default()
        };
        if records.is_empty() {
            return Ok(found);
        }
        run_blocking(move || {
            let Resumable { checkpoints: saves, notes, .. } = resumable(&records, rank);
            ReconcileResult::Ok(RunCheckpoints { saves, notes, ..found })
        })
        .await
    }

    /// Reads the records that make up the checkpoint of `element`, by rank. There are none if one has expired.
    async fn read_records(
        app: &Services,
        run: &LiveRun,
        element: u32,
    ) -> ReconcileResult<BTreeMap<u32, CheckpointRecord>> {
        let elements = if run.gang.is_some() { 0..run.max_count() } else { element..element + 1 };
        let has_no_pool = run.pool.is_empty();
        let run = run.id;
        let rows = history::query(app, move |history| {
            let elements = if has_no_pool { find_reused_ranks(history, run)? } else { elements };
            Ok(elements
                .map(|element| history.checkpoint(Slot { run, element }))
                .collect::<Result<Vec<_>, _>>()?)
        });
        let mut records = BTreeMap::new();
        for (rank, row) in (0..).zip(rows.await?) {
            let Some(row) = row else { continue };
            let Some(record) = read_record(app, row.tree, rank).await? else {
                return Ok(BTreeMap::new());
            };
            records.insert(rank, record);
        }
        Ok(records)
    }

    /// Makes the save `number` of `run` the latest one. Fails if it is not kept, or if the number may have meant another save.
    pub fn select(mut self, run: &str, number: u32) -> ReconcileResult<RunCheckpoints> {
        if self.has_shifting_numbers {
            return Err(invalid(format!("cannot choose save {number} of run {run}: {SHIFTING_NUMBERS}")));
        }
        let Some(position) = find_save(&self.saves, number) else {
            let mut kept: Vec<String> =
                self.saves.iter().filter_map(|save| Some(save.number()?.to_string())).collect();
            kept.dedup();
            let kept = if kept.is_empty() { "none".to_owned() } else { kept.join(", ") };
            return Err(not_found(format!(
                "run {run} has no save {number}; it keeps {kept}, and `tidegate.keep_saves` in a job keeps more"
            )));
        };
        self.saves.drain(..position);
        self.is_earlier = position > 0;
        Ok(self)
    }

    /// Describes the saves for users.
    pub async fn list(self, app: &Services, run: &LiveRun, element: u32) -> ReconcileResult<SaveList> {
        let mut found: Vec<(SaveView, i64)> = Vec::new();
        for (position, save) in self.saves.iter().enumerate() {
            let mark =
                save.mark.as_ref().filter(|mark| find_save(&self.saves, mark.number) == Some(position));
            let Some(mark) = mark else { continue };
            let files = || {
                save.entries.iter().filter(|entry| entry.is_in_directory()).filter_map(SavedEntry::content)
            };
            let view = SaveView {
                number: mark.number,
                attempt: mark.attempt,
                saved_at: Timestamp(format_wall(WallMicros(mark.written.max(0).cast_unsigned() / 1000))),
                step: None,
                files: files().count() as u64,
                bytes: files().map(|(_, size)| size).fold(0, u64::saturating_add),
                declared: matches!(save.status, SaveStatus::Declared(_)),
                metrics: BTreeMap::new(),
                diverged: false,
            };
            // A program may log the step of a save between writing and declaring it.
            let completed = mark.written.max(mark.declared.unwrap_or(0));
            found.push((view, completed / 1_000_000 + FILE_CLOCK_LAG_MS));
        }
        let slot = run.find_logging_slot(element);
        let workspace = run.workspace.clone();
        let (id, element) = (run.id, (run.count > 1 && run.gang.is_none()).then_some(element));
        let items = history::query(app, move |history| {
            let mut items = Vec::new();
            for saves in found.chunk_by(|one, next| one.0.attempt == next.0.attempt) {
                let times: Vec<i64> = saves.iter().map(|(_, time)| *time).collect();
                let steps = history.find_steps_at(id, element, saves[0].0.attempt, &times)?;
                let metrics = history.find_metrics_at(&workspace, slot, saves[0].0.attempt, &times)?;
                for (((view, _), step), metrics) in saves.iter().zip(steps).zip(metrics) {
                    let diverged = metrics.iter().any(|(key, value)| !value.is_finite() && is_loss(key));
                    let metrics = metrics.into_iter().map(|(key, value)| (key, MetricValue(value))).collect();
                    items.push(SaveView { step, metrics, diverged, ..view.clone() });
                }
            }
            Ok(items)
        });
        // While the command runs, what is missing is normally still being written or uploaded.
        let is_storing = run.state == RunState::Running || self.is_private && run.elements.running > 0;
        let mut notes = if is_storing { Vec::new() } else { self.notes };
        notes.extend(self.has_shifting_numbers.then(|| SHIFTING_NUMBERS.to_owned()));
        Ok(SaveList { items: items.await?, notes })
    }

    /// Stores the latest save as a tree that clients can fetch. Returns `None` if there is no save, or its checkpoint
    /// directory is empty.
    pub async fn store_latest(
        mut self,
        app: &Services,
        workspace: &str,
    ) -> ReconcileResult<Option<OutputView>> {
        self.hide_credentials(app).await?;
        let Some(save) = self.saves.first().cloned() else { return Ok(None) };
        let (directory, _) = save.directory_tree().map_err(internal)?;
        // The save may contain only the rest of the working directory.
        if directory.entries().is_empty() {
            return Ok(None);
        }
        let (tree, blobs) = CheckpointRecord::export(save, self.store.clone()).map_err(internal)?;
        // Only warn, so that the other outputs can still be listed and fetched when the disk is full.
        if let Err(error) = self.store_export(app, workspace, &tree, blobs).await {
            tracing::warn!(%error, "the list of a checkpoint cannot be stored, so its download will fail");
        }
        let files = directory.files().count() as u64;
        let bytes = directory.total_bytes();
        Ok(Some(OutputView { name: NAME.to_owned(), tree: tree.digest().to_string(), files, bytes }))
    }

    /// Stores all that the next attempt would find of the latest save, as a tree from which a new run can start.
    pub(crate) async fn store_resume_point(
        mut self,
        app: &Services,
        workspace: &str,
    ) -> ReconcileResult<ResumePoint> {
        self.hide_credentials(app).await?;
        let Some(mut save) = self.saves.first().cloned() else { return Ok(ResumePoint::default()) };
        // A new session gets only the files of an earlier one, and its named outputs begin empty.
        if self.is_private {
            save.entries.retain(SavedEntry::is_in_directory);
        }
        let number = save.number();
        let (tree, blobs) = CheckpointRecord::export_whole(save, self.store.clone()).map_err(internal)?;
        self.store_export(app, workspace, &tree, blobs).await?;
        Ok(ResumePoint { checkpoint: Some(ContentAddress::Tree(tree.digest()).to_string()), save: number })
    }

    /// Stores the `tree` of an exported save with its further `blobs`, and lets new jobs refer to them.
    async fn store_export(
        &self,
        app: &Services,
        workspace: &str,
        tree: &FolderTree,
        mut blobs: Vec<Vec<u8>>,
    ) -> ReconcileResult<()> {
        blobs.push(tree.encode());
        let digests = app.controller.blobs().put_many(blobs).await?;
        let digests = [digests, tree.contents()].concat();
        match &self.reader {
            Some(user) => app.admission.note_private_access(user, workspace, digests).await?,
            None => app.admission.note_upload(SERVER_USER, Some(workspace), digests).await?,
        }
        Ok(())
    }

    /// Copies the files of `part`, a part of the latest save, from their datastore to the controllers, where registered
    /// assets are stored.
    pub(crate) async fn import(
        &self,
        app: &Services,
        caller: &Requester,
        workspace: &str,
        part: &FolderTree,
    ) -> ReconcileResult<()> {
        self.list_objects().import(app, caller, workspace, part).await
    }

    /// Returns where the datastore has the contents of the latest save.
    pub(crate) fn list_objects(&self) -> DatastoreObjects {
        let paths = self.saves.first().map(CheckpointSave::objects).unwrap_or_default();
        DatastoreObjects { store: self.store.clone(), paths }
    }

    /// Removes the credentials from the latest save, unless the reader may have them.
    pub(crate) async fn hide_credentials(&mut self, app: &Services) -> ReconcileResult<()> {
        let Some(save) = self.saves.first_mut() else { return Ok(()) };
        if std::mem::take(&mut self.has_foreign_credentials) {
            let files = save.entries.iter().filter_map(|entry| {
                let (digest, size) = entry.content()?;
                Some((entry.path.as_str(), digest, size))
            });
            let suspects = SuspectFiles::among(files);
            let private = find_credentials(app, suspects).await?;
            save.entries.retain(|entry| !private.contains(&entry.path));
        }
        Ok(())
    }
}

/// Returns how many saves an element has made, or `None` if its record has expired or is from an earlier release.
pub async fn count_saves(app: &Services, run: &LiveRun, element: u32) -> ReconcileResult<Option<u32>> {
    let slot = Slot { run: run.id, element };
    let Some(row) = history::query(app, move |history| Ok(history.checkpoint(slot)?)).await? else {
        return Ok(Some(0));
    };
    let record = read_record(app, row.tree, if run.gang.is_some() { element } else { 0 }).await?;
    Ok(record.filter(|record| record.last_number.is_some()).map(|record| record.find_last_number()))
}

/// Returns the ranks whose checkpoints a reused run has from its original. It is a single run even if the original was
/// distributed. A reused array has no elements, and so no checkpoint of one.
fn find_reused_ranks(history: &RunHistory, run: RunId) -> ReconcileResult<Range<u32>> {
    let Some((last_rank, _)) = history.list_checkpoints_by_element(run)?.pop() else { return Ok(0..0) };
    let job = history.load_body(run)?.and_then(|body| CommandJob::from_json_bytes(&body).ok());
    Ok(if job.is_some_and(|job| job.tidegate.array.is_none()) { 0..last_rank + 1 } else { 0..0 })
}

/// Returns the file for which the yields and resizes of an element wait, if its node has reported one.
pub async fn find_awaited_file(
    app: &Services,
    run: &LiveRun,
    element: u32,
) -> ReconcileResult<Option<String>> {
    let slot = Slot { run: run.id, element };
    let Some(row) = history::query(app, move |history| Ok(history.checkpoint(slot)?)).await? else {
        return Ok(None);
    };
    let record = read_record(app, row.tree, if run.gang.is_some() { element } else { 0 }).await?;
    Ok(record.filter(|record| !record.has_ended).and_then(|record| record.awaited_file))
}

/// Reads the checkpoint record that is stored as `tree`. Returns `None` if it has expired with the run's outputs.
pub(crate) async fn read_record(
    app: &Services,
    tree: Digest,
    rank: u32,
) -> ReconcileResult<Option<CheckpointRecord>> {
    let Some((tree, _memory)) = app.admission.read_tree(tree).await? else { return Ok(None) };
    let mut description = None;
    if let Some(digest) = CheckpointRecord::find_description(&tree).map_err(internal)? {
        let Some(bytes) = app.controller.blobs().get(digest).await? else { return Ok(None) };
        description = Some(bytes);
    }
    run_blocking(move || {
        CheckpointRecord::decode(&tree, description.as_deref(), rank).map(Some).map_err(internal)
    })
    .await
}
