//! Validates the requests of a batch, and writes those that are accepted. All checks of a change precede its first
//! write.

use rusqlite::{Connection, OptionalExtension, params};
use serde::Deserialize;
use serde_json::Value;
use tidegate_types::access::principal;
use tidegate_types::event::Event;
use tidegate_types::ids::{Fence, RunId};
use tidegate_types::stored;

use super::item::{self, job_location};
use super::retention::{KEPT, purge};
use super::values::ValueStamp;
use super::{
    DEFAULT_EXPERIMENT, ItemKind, JudgedBatch, NewItem, RUN_NAME_TAG, StoredFile, TextValue, TrackedItem,
    TrackedJob, TrackingAuthor, TrackingChange, TrackingRefusal, TrackingRequest, ValueKind, audit,
    job_of_run_id, job_run_id, points, values,
};
use crate::query::integer;
use tidegate_store::tracking::ATTEMPT_TAG;

/// The tag in which clients before MLflow 3 look for the models of a run.
const MODELS_TAG: &str = "mlflow.log-model.history";

/// The maximum size of the tag `MODELS_TAG` in bytes. A row must fit into one chunk of a history copy.
const MAX_MODELS_TAG: usize = 500_000;

/// The tag of a logged model in which a client records that it has registered the model.
const VERSIONS_TAG: &str = "mlflow.modelVersions";

/// The tag with the name of the job that a run belongs to.
const JOB_TAG: &str = "tidegate.run";

/// The reason why a request was not written.
#[derive(Debug, thiserror::Error)]
enum NotWritten {
    #[error(transparent)]
    Refused(#[from] TrackingRefusal),
    #[error(transparent)]
    Database(#[from] rusqlite::Error),
}

type Written<T = ()> = Result<T, NotWritten>;

/// Applies the `batch` of tracking requests in `event`, which is at `position` in its log entry, and returns the
/// verdicts. Returns `None` instead of an error if the batch cannot be decoded, because history must accept every
/// event.
pub(crate) fn write_batch(
    db: &Connection,
    position: u64,
    event: &Event,
    batch: &[u8],
) -> rusqlite::Result<Option<JudgedBatch>> {
    let index = event.index;
    let now = integer(event.wall.0 / 1000);
    let Some((number, mut rest)) = batch.split_first_chunk() else { return Ok(None) };
    let mut verdicts = Vec::new();
    while !rest.is_empty() {
        let request = match TrackingRequest::deserialize(&mut rmp_serde::Deserializer::new(&mut rest)) {
            Ok(request) => request,
            Err(error) => {
                tracing::error!(%error, index, "metrics of this log entry cannot be read and are left out");
                return Ok(None);
            }
        };
        let fence = request.author.attempt;
        let attempt = fence.map(|fence| find_attempt(db, &request.workspace, fence)).transpose()?.flatten();
        let writer = RequestWriter { db, index, now, request: &request, attempt };
        // Number audit entries above the positions of the log entry's own events, so that they cannot collide.
        let audit_position = ((position + 1) << 32) + verdicts.len() as u64;
        verdicts.push(match writer.write(event, audit_position) {
            Ok(key) => Ok(key),
            Err(NotWritten::Refused(refusal)) => Err(refusal),
            Err(NotWritten::Database(error)) => return Err(error),
        });
    }
    Ok(Some((u64::from_le_bytes(*number), verdicts)))
}

/// Copies everything that was logged to the own run of `original` to the own run of `job`. Because it is a copy,
/// searches find it, and it outlasts the original.
pub(crate) fn copy_job(
    db: &Connection,
    event: &Event,
    original: RunId,
    job: RunId,
    owner: &str,
) -> rusqlite::Result<()> {
    let mut query =
        db.prepare_cached("SELECT id, workspace FROM tracked WHERE job = ?1 AND kind = 1 AND key = ?2")?;
    let found = query.query_row((original.0, job_run_id(original, 0)), |row| <(i64, String)>::try_from(row));
    let Some((from, workspace)) = found.optional()? else { return Ok(()) };
    let author =
        TrackingAuthor { user: owner.to_owned(), from: String::new(), is_operator: false, attempt: None };
    let kind = ItemKind::Run;
    let key = job_run_id(job, 0);
    let change = TrackingChange::Open;
    let request = TrackingRequest { workspace, author, kind, key, job_owner: None, change, version: None };
    let index = event.index;
    let now = integer(event.wall.0 / 1000);
    let to =
        match (RequestWriter { db, index, now, request: &request, attempt: None }).open(kind, &request.key) {
            Ok(item) => item.id,
            Err(NotWritten::Database(error)) => return Err(error),
            // The job is missing from history, so there is nothing to copy to.
            Err(NotWritten::Refused(_)) => return Ok(()),
        };
    db.prepare_cached(
        "INSERT OR IGNORE INTO tracked_values (item, kind, key, attempt, changed, data)
         SELECT ?2, kind, key, attempt, ?3, data FROM tracked_values
         WHERE item = ?1 AND data IS NOT NULL AND (kind, key) != (?4, ?5) ORDER BY id",
    )?
    .execute((from, to, index, ValueKind::Attribute as u8, KEPT))?;
    db.prepare_cached(
        "INSERT INTO tracked_points (item, metric, attempt, first_step, last_step, first_time, last_time, changed, data)
         SELECT ?2, new.id, p.attempt, first_step, last_step, first_time, last_time, ?3, p.data FROM tracked_points p
         JOIN tracked_values old ON old.id = p.metric
         JOIN tracked_values new ON new.item = ?2 AND new.kind = old.kind AND new.key = old.key
         WHERE p.item = ?1 ORDER BY p.id",
    )?
    .execute((from, to, index))?;
    Ok(())
}

/// Returns the job of the attempt `fence` and the attempt's number, or `None` if `workspace` has no such attempt. The
/// instances of a gang share both.
pub(super) fn find_attempt(
    db: &Connection,
    workspace: &str,
    fence: Fence,
) -> rusqlite::Result<Option<(TrackedJob, u32)>> {
    let found: Option<(u64, u32, u64, String)> = db
        .prepare_cached(
            "SELECT run, a.element, a.log_index, r.name FROM attempts a JOIN runs r USING (run)
             WHERE a.fence = ?1 AND r.workspace = ?2",
        )?
        .query_row((integer(fence.0), workspace), |row| row.try_into())
        .optional()?;
    let Some((run, element, placed, name)) = found else { return Ok(None) };
    let element = item::find_own_element(db, RunId(run), element)?.flatten();
    let number = db
        .prepare_cached("SELECT count(*) FROM attempts WHERE run = ?1 AND element = ?2 AND log_index <= ?3")?
        .query_row((run, element.unwrap_or(0), placed), |row| row.get(0))?;
    Ok(Some((TrackedJob { run: RunId(run), name, element, fence: Some(fence) }, number)))
}

/// One request, with the log entry and time at which it is written.
struct RequestWriter<'a> {
    db: &'a Connection,
    index: u64,
    now: i64,
    request: &'a TrackingRequest,
    attempt: Option<(TrackedJob, u32)>,
}

impl RequestWriter<'_> {
    fn write(&self, event: &Event, audit_position: u64) -> Written<String> {
        let TrackingRequest { kind, key, change, author, .. } = self.request;
        if author.attempt.is_some() && self.attempt.is_none() {
            return Err(TrackingRefusal::NotYours(*kind, key.clone()).into());
        }
        if let TrackingChange::Create(new) = change {
            return if *kind == ItemKind::Experiment {
                self.create_experiment(new)
            } else {
                self.create(new)
            };
        }
        let item = self.open(*kind, key)?;
        self.check(&item)?;
        match change {
            TrackingChange::Create(_) | TrackingChange::Open => {}
            TrackingChange::Log { metrics, texts } => {
                self.put_texts(&item, texts)?;
                let adds_stepless = self.request.has_lasting_results();
                for (key, points) in metrics {
                    points::add(self.db, item.id, key, self.stamp(&item), points, adds_stepless)?;
                }
            }
            TrackingChange::Update { name, status, ended } => self.update(&item, name, status, *ended)?,
            TrackingChange::SetDeleted(is_deleted) => self.set_deleted(&item, *is_deleted)?,
            TrackingChange::DeleteTag(tag) => {
                let unknown =
                    || TrackingRefusal::UnknownTag { tag: tag.clone(), kind: *kind, key: key.clone() };
                self.load_text(&item, ValueKind::Tag, tag)?.ok_or_else(unknown)?;
                self.put(&item, ValueKind::Tag, tag, None)?;
            }
            TrackingChange::NoteModel(json) => self.note_model(&item, json)?,
            TrackingChange::PutFile(file) => self.put_file(&item, file)?,
            TrackingChange::DeleteFiles(path) => {
                for file in values::list_files(self.db, item.id, path, u32::MAX)? {
                    self.put(&item, ValueKind::File, &file.path, None)?;
                }
            }
            TrackingChange::Move(name) => self.move_to(&item, &self.experiment_named(name)?.key)?,
            TrackingChange::Keep => self.put(&item, ValueKind::Attribute, KEPT, Some(b"true"))?,
            TrackingChange::Purge => self.purge_run(&item)?,
            TrackingChange::Withdraw(key) => {
                // Record the removal only once the cluster is upgraded, because an earlier release would reject a
                // history copy with such a record.
                let records_removal = self.request.has_lasting_results();
                points::withdraw(self.db, item.id, key, self.stamp(&item), records_removal)?;
            }
        }
        audit::note(self.db, event, audit_position, self.request, &item)?;
        Ok(item.key)
    }

    /// Refuses a change of a deleted item, or of one that is not the author's.
    fn check(&self, item: &TrackedItem) -> Written {
        use TrackingChange::{DeleteFiles, DeleteTag, Keep, Log, Open, Purge, PutFile, SetDeleted};
        let author = &self.request.author;
        let change = &self.request.change;
        let is_shared = match (item.kind, change) {
            (_, Open | Keep)
            | (ItemKind::Experiment, Log { .. } | DeleteTag(_) | PutFile(_) | DeleteFiles(_)) => true,
            // Any job may log metrics and registered versions to a model, because later jobs evaluate and register it.
            (ItemKind::Model, Log { texts, .. }) => {
                texts.iter().all(|(kind, key, _)| *kind == ValueKind::ModelMetric || key == VERSIONS_TAG)
            }
            _ => false,
        };
        let is_own = match (&self.attempt, &item.job) {
            (Some(_), Some(job)) => self.own_attempt(item).is_some() || self.continues(item, job)?,
            // A job never owns an experiment, because the experiment also contains the runs of other jobs.
            (Some(_), None) => {
                principal::covers(&author.user, &item.owner) && item.kind != ItemKind::Experiment
            }
            (None, _) => principal::covers(&author.user, &item.owner) || author.is_operator,
        };
        if !is_shared && !is_own {
            return Err(TrackingRefusal::NotYours(item.kind, item.key.clone()).into());
        }
        if item.is_deleted && !matches!(change, Open | Keep | SetDeleted(_) | Purge | DeleteFiles(_)) {
            return Err(TrackingRefusal::Deleted(item.kind, item.key.clone()).into());
        }
        Ok(())
    }

    /// Returns `true` if the request logs to an item of an ended job of the same user, as a resumed training or an
    /// evaluation does.
    fn continues(&self, item: &TrackedItem, job: &TrackedJob) -> rusqlite::Result<bool> {
        use TrackingChange::{DeleteTag, Log, NoteModel, PutFile, Update};
        let TrackingRequest { workspace, author, change, .. } = self.request;
        let logs = matches!(change, Log { .. } | Update { .. } | DeleteTag(_) | NoteModel(_) | PutFile(_));
        if !logs || !principal::covers(&author.user, &item.owner) || !self.request.has_lasting_results() {
            return Ok(false);
        }
        let own =
            item::find(self.db, workspace, ItemKind::Run, &job_run_id(job.run, job.element.unwrap_or(0)))?;
        Ok(own.is_some_and(|own| own.ended.is_some()))
    }

    /// Returns the number of the author's attempt if `item` belongs to the same job and element.
    fn own_attempt(&self, item: &TrackedItem) -> Option<u32> {
        let ((own, number), job) = self.attempt.as_ref().zip(item.job.as_ref())?;
        ((own.run, own.element) == (job.run, job.element)).then_some(*number)
    }

    fn stamp(&self, item: &TrackedItem) -> ValueStamp {
        ValueStamp { index: self.index, attempt: self.own_attempt(item).unwrap_or(0) }
    }

    /// Finds an item, and inserts a row for it if it has none yet.
    fn open(&self, kind: ItemKind, key: &str) -> Written<TrackedItem> {
        let found = item::find(self.db, &self.request.workspace, kind, key)?;
        let mut item = found.ok_or_else(|| TrackingRefusal::Unknown(kind, key.to_owned()))?;
        if item.is_stored() {
            return Ok(item);
        }
        let Some(job) = item.job.as_ref().map(|job| job.run) else {
            return self.insert(item, &[]);
        };
        item.experiment = self.experiment_named(&item.experiment_name)?.key;
        item.owner = self.request.job_owner.as_ref().unwrap_or(&self.request.author.user).clone();
        item.user = item.owner.clone();
        let tags = values::load_job_tags(self.db, job)?.into_iter();
        self.insert(item, &tags.map(|(key, value)| (ValueKind::Tag, key, value)).collect::<Vec<_>>())
    }

    fn insert(&self, mut item: TrackedItem, texts: &[TextValue]) -> Written<TrackedItem> {
        let TrackedItem {
            kind,
            key,
            experiment,
            name,
            user,
            owner,
            status,
            started,
            ended,
            location,
            job,
            ..
        } = &item;
        let (run, element, fence) = job
            .as_ref()
            .map_or((None, None, None), |job| (Some(job.run.0), job.element, job.fence.map(|fence| fence.0)));
        let workspace = &self.request.workspace;
        let kind = *kind as u8;
        let index = self.index;
        self.db
            .prepare_cached(
                "INSERT OR FAIL INTO tracked (workspace, kind, key, experiment, name, user, owner, status, started, ended,
                    deleted, location, job, element, fence, changed)
                 VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, 0, ?11, ?12, ?13, ?14, ?15)",
            )?
            .execute(params![
                workspace, kind, key, experiment, name, user, owner, status, started, ended, location, run, element,
                fence, index
            ])?;
        item.id = self.db.last_insert_rowid();
        if item.kind == ItemKind::Run {
            self.put(&item, ValueKind::Tag, RUN_NAME_TAG, Some(item.name.as_bytes()))?;
        }
        if let Some(job) = &item.job {
            self.put(&item, ValueKind::Tag, JOB_TAG, Some(job.name.as_bytes()))?;
        }
        self.put_texts(&item, texts)?;
        Ok(item)
    }

    /// Returns the experiment called `name`, after creating or restoring it if necessary.
    fn experiment_named(&self, name: &str) -> Written<TrackedItem> {
        let Some(found) = item::find_experiment(self.db, &self.request.workspace, name)? else {
            return self.add_experiment(&NewItem { name: name.to_owned(), ..NewItem::default() });
        };
        if found.is_deleted {
            let mut restore =
                self.db.prepare_cached("UPDATE tracked SET deleted = 0, changed = ?2 WHERE id = ?1")?;
            restore.execute((found.id, self.index))?;
        }
        self.open(ItemKind::Experiment, &found.key)
    }

    fn create_experiment(&self, new: &NewItem) -> Written<String> {
        match item::find_experiment(self.db, &self.request.workspace, &new.name)? {
            None => Ok(self.add_experiment(new)?.key),
            // Return the existing experiment to a job, because jobs that start together all try to create the same one.
            Some(found) if self.attempt.is_some() && !found.is_deleted => Ok(found.key),
            Some(_) => Err(TrackingRefusal::NameTaken(new.name.clone()).into()),
        }
    }

    fn add_experiment(&self, new: &NewItem) -> Written<TrackedItem> {
        self.open(ItemKind::Experiment, DEFAULT_EXPERIMENT)?;
        let number: i64 = self
            .db
            .prepare_cached("SELECT count(*) FROM tracked WHERE workspace = ?1 AND kind = 0")?
            .query_row([&self.request.workspace], |row| row.get(0))?;
        let experiment = TrackedItem {
            key: number.to_string(),
            experiment: number.to_string(),
            name: new.name.clone(),
            owner: self.request.job_owner.as_ref().unwrap_or(&self.request.author.user).clone(),
            started: self.now,
            ended: Some(self.now),
            location: new.location.clone().unwrap_or_else(|| format!("mlflow-artifacts:/{number}")),
            ..TrackedItem::default()
        };
        self.insert(experiment, &new.texts)
    }

    /// Creates a run or a model, and returns its id. If the item exists already, as a job's own run does, sets its
    /// experiment, name and tags instead.
    fn create(&self, new: &NewItem) -> Written<String> {
        let TrackingRequest { workspace, kind, key, author, .. } = self.request;
        let job = self.attempt.as_ref().map(|(job, _)| job);
        let job_run = job
            .map(|job| self.open(ItemKind::Run, &job_run_id(job.run, job.element.unwrap_or(0))))
            .transpose()?;
        // A client without a configured experiment requests `Default`, so use the job's experiment instead.
        let of_job =
            job_run.filter(|_| new.experiment == DEFAULT_EXPERIMENT).map(|job_run| job_run.experiment);
        let experiment = self.open(ItemKind::Experiment, of_job.as_ref().unwrap_or(&new.experiment))?;
        if experiment.is_deleted {
            return Err(TrackingRefusal::Deleted(ItemKind::Experiment, experiment.key).into());
        }
        if item::find(self.db, workspace, *kind, key)?.is_some() {
            let item = self.open(*kind, key)?;
            self.check(&item)?;
            self.put_texts(&item, &new.texts)?;
            self.move_to(&item, &experiment.key)?;
            return Ok(item.key);
        }
        // Reject IDs in the format of job runs, or this run could take the ID of a future job.
        if job_of_run_id(key).is_some() {
            return Err(TrackingRefusal::Unknown(*kind, key.clone()).into());
        }
        let location = &experiment.location;
        let (folder, query) = location.split_at(location.find('?').unwrap_or(location.len()));
        let folder = folder.trim_end_matches('/');
        let (status, ended, location) = match (kind, job) {
            (ItemKind::Model, _) => {
                ("LOGGED_MODEL_PENDING", Some(self.now), format!("{folder}/models/{key}/artifacts{query}"))
            }
            (_, Some(_)) => ("RUNNING", None, job_location(key)),
            (_, None) => ("RUNNING", None, format!("{folder}/{key}/artifacts{query}")),
        };
        let item = TrackedItem {
            kind: *kind,
            key: key.clone(),
            experiment: experiment.key.clone(),
            name: new.name.clone(),
            user: new.user.as_ref().unwrap_or(&author.user).clone(),
            owner: author.user.clone(),
            status: status.to_owned(),
            started: new.started.unwrap_or(self.now),
            ended,
            location,
            job: job.cloned(),
            ..TrackedItem::default()
        };
        let later = self.attempt.iter().filter(|(_, number)| *number > 1);
        let later = later.map(|(_, number)| (ValueKind::Tag, ATTEMPT_TAG.to_owned(), number.to_string()));
        Ok(self.insert(item, &new.texts.iter().cloned().chain(later).collect::<Vec<_>>())?.key)
    }

    fn update(
        &self,
        item: &TrackedItem,
        name: &Option<String>,
        status: &Option<String>,
        ended: Option<i64>,
    ) -> Written {
        match (item.kind, name) {
            (ItemKind::Run, Some(name)) => {
                self.put(item, ValueKind::Tag, RUN_NAME_TAG, Some(name.as_bytes()))?
            }
            (ItemKind::Experiment, Some(name)) => {
                let other = item::find_experiment(self.db, &self.request.workspace, name)?;
                if other.is_some_and(|other| other.key != item.key) {
                    return Err(TrackingRefusal::NameTaken(name.clone()).into());
                }
            }
            _ => {}
        }
        let ended = if item.kind == ItemKind::Run { ended } else { Some(self.now) };
        self.db
            .prepare_cached(
                "UPDATE OR FAIL tracked SET name = coalesce(?2, name), status = coalesce(?3, status),
                    ended = coalesce(?4, ended), changed = ?5 WHERE id = ?1",
            )?
            .execute((item.id, name, status, ended, self.index))?;
        Ok(())
    }

    fn set_deleted(&self, item: &TrackedItem, is_deleted: bool) -> Written {
        if item.kind != ItemKind::Experiment {
            let mut one =
                self.db.prepare_cached("UPDATE tracked SET deleted = ?2, changed = ?3 WHERE id = ?1")?;
            return Ok(one.execute((item.id, is_deleted, self.index)).map(drop)?);
        }
        if item.is_deleted == is_deleted {
            return Err(TrackingRefusal::Unknown(item.kind, item.key.clone()).into());
        }
        let TrackingRequest { workspace, author, .. } = self.request;
        if !author.is_operator {
            let mut query = self.db.prepare_cached(
                "SELECT key, owner FROM tracked WHERE workspace = ?1 AND kind = 1 AND experiment = ?2 AND deleted = 0",
            )?;
            let mut runs = query.query((workspace, &item.key))?;
            while let Some(run) = runs.next()? {
                let owner: String = run.get(1)?;
                if !principal::covers(&author.user, &owner) {
                    return Err(TrackingRefusal::NotYours(ItemKind::Run, run.get(0)?).into());
                }
            }
        }
        // For a model, the second bit of `deleted` tracks its experiment. Restoring the experiment thus does not
        // restore a model that was deleted separately, as in MLflow.
        self.db
            .prepare_cached(
                "UPDATE tracked SET deleted = iif(kind = 2, (deleted & 1) + 2 * ?3, ?3), changed = ?4
                 WHERE workspace = ?1 AND kind IN (0, 1, 2) AND experiment = ?2",
            )?
            .execute((workspace, &item.key, is_deleted, self.index))?;
        self.update(item, &None, &None, None)
    }

    fn purge_run(&self, run: &TrackedItem) -> rusqlite::Result<()> {
        let mut query = self.db.prepare_cached(
            "SELECT t.id FROM tracked t CROSS JOIN tracked_values v ON v.item = t.id AND v.kind = 8 AND v.key = 'source_run_id'
             WHERE t.workspace = ?1 AND t.kind = 2 AND t.owner = ?2 AND v.data = ?3",
        )?;
        let models =
            query.query_map((&self.request.workspace, &run.owner, run.key.as_bytes()), |row| row.get(0))?;
        let models: Vec<i64> = models.collect::<Result<_, _>>()?;
        models.into_iter().chain([run.id]).try_for_each(|item| purge(self.db, self.index, item))
    }

    fn move_to(&self, item: &TrackedItem, experiment: &str) -> Written {
        let mut update =
            self.db.prepare_cached("UPDATE tracked SET experiment = ?2, changed = ?3 WHERE id = ?1")?;
        Ok(update.execute((item.id, experiment, self.index)).map(drop)?)
    }

    fn load_text(
        &self,
        item: &TrackedItem,
        kind: ValueKind,
        key: &str,
    ) -> rusqlite::Result<Option<(String, u32)>> {
        values::get(self.db, (item.id, kind, key), |row| Ok((values::text(row, 0)?, row.get(1)?)))
    }

    fn put(
        &self,
        item: &TrackedItem,
        kind: ValueKind,
        key: &str,
        data: Option<&[u8]>,
    ) -> rusqlite::Result<()> {
        values::put(self.db, (item.id, kind, key), self.stamp(item), data)
    }

    /// Writes the parameters, tags and other `texts` of `item`. A parameter keeps its value within an attempt. A later
    /// attempt may change the value, and an earlier attempt changes nothing.
    fn put_texts(&self, item: &TrackedItem, texts: &[TextValue]) -> Written {
        let attempt = self.stamp(item).attempt;
        let mut new = Vec::new();
        for text @ (kind, key, value) in texts {
            match self.load_text(item, *kind, key)? {
                Some((_, later)) if attempt != 0 && later > attempt => {}
                Some(_) if *kind == ValueKind::Dataset => {}
                Some((old, by)) if *kind == ValueKind::Param && attempt <= by => {
                    if old != *value {
                        let key = key.clone();
                        let new = value.clone();
                        let run = item.key.clone();
                        return Err(TrackingRefusal::ParamChanged { key, old, new, run }.into());
                    }
                }
                _ => new.push(text),
            }
        }
        for (kind, key, value) in new {
            if (item.kind, *kind, key.as_str()) == (ItemKind::Run, ValueKind::Tag, RUN_NAME_TAG) {
                self.update(item, &Some(value.clone()), &None, None)?;
            } else {
                self.put(item, *kind, key, Some(value.as_bytes()))?;
            }
        }
        Ok(())
    }

    fn note_model(&self, item: &TrackedItem, json: &str) -> Written {
        let before = self.load_text(item, ValueKind::Tag, MODELS_TAG)?;
        // Tolerate invalid JSON, because a user may have set the tag to anything.
        let mut models: Vec<Value> =
            before.and_then(|(list, _)| serde_json::from_str(&list).ok()).unwrap_or_default();
        let model = serde_json::from_str(json).ok().filter(|model| !models.contains(model));
        models.extend(model);
        let list = Value::from(models).to_string();
        if list.len() > MAX_MODELS_TAG {
            return Err(TrackingRefusal::ModelsFull.into());
        }
        Ok(self.put(item, ValueKind::Tag, MODELS_TAG, Some(list.as_bytes()))?)
    }

    fn put_file(&self, item: &TrackedItem, file: &StoredFile) -> Written {
        let path = &file.path;
        let mut other = values::list_files(self.db, item.id, path, 1)?.pop().map(|other| other.path);
        for folder in path.match_indices('/').map(|(at, _)| &path[..at]) {
            other = other
                .or(values::get(self.db, (item.id, ValueKind::File, folder), |_| Ok(folder.to_owned()))?);
        }
        match other.filter(|other| other != path) {
            Some(other) => Err(TrackingRefusal::FileOrFolder(path.clone(), other).into()),
            None => Ok(self.put(item, ValueKind::File, path, Some(&stored::write(file)))?),
        }
    }
}
