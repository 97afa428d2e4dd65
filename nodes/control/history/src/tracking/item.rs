//! Reads experiments, tracked runs and logged models from their rows. The state and times of a job's runs come from the
//! job.

use std::fmt;
use std::sync::LazyLock;

use rusqlite::{Connection, OptionalExtension, Params, Row};
use serde::{Deserialize, Serialize};
use tidegate_types::ids::{Fence, RunId};

use super::{job_of_run_id, job_run_id};
use crate::query::integer;

/// The id of the experiment `Default`, which every workspace has.
pub const DEFAULT_EXPERIMENT: &str = "0";

/// The kind of a tracked item. The discriminants are stored in the database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemKind {
    #[default]
    Experiment = 0,
    Run = 1,
    Model = 2,
}

impl fmt::Display for ItemKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(["experiment", "run", "model"][*self as usize])
    }
}

/// An experiment, a tracked run or a logged model, without its values. Times are milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrackedItem {
    /// The row id, or 0 while the item has no row: the experiment `Default` and the run of a job exist before anything
    /// is logged to them.
    pub(super) id: i64,
    pub kind: ItemKind,
    /// The id that clients use for the item.
    pub key: String,
    /// The id of the item's experiment. Empty for a job's run that has no row.
    pub experiment: String,
    pub experiment_name: String,
    pub name: String,
    /// The user who created the item, as stated by the client.
    pub user: String,
    /// The user whose token created the item.
    pub owner: String,
    /// The status in MLflow's terms, such as `FINISHED`.
    pub status: String,
    pub started: i64,
    /// Whether the item's job has no recorded start. `started` is then the time of submission, because MLflow's clients
    /// expect a time there.
    pub is_start_missing: bool,
    /// The time at which a run ended, if it has. For experiments and models, the time of the last change.
    pub ended: Option<i64>,
    pub is_deleted: bool,
    /// The URI of the item's artifacts.
    pub location: String,
    pub job: Option<TrackedJob>,
}

/// The job that a tracked item belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrackedJob {
    pub run: RunId,
    pub name: String,
    /// The element, if the job is an array.
    pub element: Option<u32>,
    /// The attempt that created the item. `None` for the job's own run.
    pub fence: Option<Fence>,
}

impl TrackedItem {
    /// Returns `true` if the item has a row, that is, if anything was ever logged to it.
    pub fn is_stored(&self) -> bool {
        self.id != 0
    }

    pub(super) fn default_experiment() -> TrackedItem {
        TrackedItem {
            key: DEFAULT_EXPERIMENT.to_owned(),
            experiment: DEFAULT_EXPERIMENT.to_owned(),
            experiment_name: "Default".to_owned(),
            name: "Default".to_owned(),
            location: format!("mlflow-artifacts:/{DEFAULT_EXPERIMENT}"),
            ended: Some(0),
            ..TrackedItem::default()
        }
    }
}

/// Returns the artifact URI of the job's run with the id `key`. The URI depends only on the id, so that a node can
/// compute it without a request to a controller.
pub(super) fn job_location(key: &str) -> String {
    format!("mlflow-artifacts:/runs/{key}/artifacts")
}

/// The start of a query for [`read_stored`]: `t` is the item, `x` its experiment and `r` its job.
pub(super) const STORED: &str = "SELECT r.name, r.submitted, r.started, r.ended, r.ending, t.id, t.key, t.experiment, x.name,
        t.name, t.user, t.owner, t.status, t.started, t.ended, t.deleted, t.location, t.job, t.element, t.fence
    FROM tracked t
    LEFT JOIN tracked x ON x.workspace = t.workspace AND x.kind = 0 AND x.key = t.experiment
    LEFT JOIN runs r ON r.run = t.job";

/// The start of a query for [`read_unopened`].
pub(super) const JOBS: &str = "SELECT r.name, r.submitted, r.started, r.ended, r.ending, r.run, r.experiment, r.display_name FROM runs r";

/// Reads an item from `row` as clients have logged it, without applying the state of its job.
fn as_logged(kind: ItemKind, row: &Row<'_>) -> rusqlite::Result<TrackedItem> {
    let name: Option<String> = row.get(0)?;
    let element = row.get(18)?;
    let fence: Option<u64> = row.get(19)?;
    let job = row.get::<_, Option<u64>>(17)?.map(RunId).zip(name);
    Ok(TrackedItem {
        id: row.get(5)?,
        kind,
        key: row.get(6)?,
        experiment: row.get(7)?,
        experiment_name: row.get::<_, Option<String>>(8)?.unwrap_or_default(),
        name: row.get(9)?,
        user: row.get(10)?,
        owner: row.get(11)?,
        status: row.get(12)?,
        started: row.get(13)?,
        is_start_missing: false,
        ended: row.get(14)?,
        is_deleted: row.get(15)?,
        location: row.get(16)?,
        job: job.map(|(run, name)| TrackedJob { run, name, element, fence: fence.map(Fence) }),
    })
}

/// Reads an item from `row` as it is shown: the status and times of a run are adjusted to its job or attempt.
pub(super) fn read_stored(db: &Connection, kind: ItemKind, row: &Row<'_>) -> rusqlite::Result<TrackedItem> {
    let mut item = as_logged(kind, row)?;
    match item.job.as_ref().filter(|_| kind == ItemKind::Run).map(|job| (job.run, job.element, job.fence)) {
        Some((run, element, None)) => follow_job(db, row, run, element, &mut item)?,
        Some((_, _, Some(fence))) => end_with_attempt(db, fence, &mut item)?,
        None => {}
    }
    Ok(item)
}

/// Builds the own tracked run of the job in `row`, to which nothing was logged.
pub(super) fn read_unopened(
    db: &Connection,
    row: &Row<'_>,
    element: Option<u32>,
) -> rusqlite::Result<TrackedItem> {
    let job: String = row.get(0)?;
    let run = RunId(row.get(5)?);
    let key = job_run_id(run, element.unwrap_or(0));
    let name = row.get::<_, Option<String>>(7)?.unwrap_or_else(|| job.clone());
    let mut item = TrackedItem {
        kind: ItemKind::Run,
        experiment_name: row.get(6)?,
        name: element.map_or_else(|| name.clone(), |element| format!("{name}[{element}]")),
        location: job_location(&key),
        key,
        job: Some(TrackedJob { run, name: job, element, fence: None }),
        ..TrackedItem::default()
    };
    follow_job(db, row, run, element, &mut item)?;
    Ok(item)
}

fn ending_to_status(ending: Option<&str>) -> &'static str {
    match ending {
        Some("Completed") => "FINISHED",
        Some("Failed") => "FAILED",
        _ => "KILLED",
    }
}

/// Sets the status and times of `item` from its job. The client's status is unreliable: a client reports `FINISHED` at
/// exit, even after a crash, and nothing when it is killed.
fn follow_job(
    db: &Connection,
    job: &Row<'_>,
    run: RunId,
    element: Option<u32>,
    item: &mut TrackedItem,
) -> rusqlite::Result<()> {
    let submitted: i64 = job.get(1)?;
    let mut started: Option<i64> = job.get(2)?;
    let mut end: Option<(i64, String)> = job.get::<_, Option<i64>>(3)?.zip(job.get(4)?);
    let mut is_placed = false;
    if end.is_none() || element.is_some() {
        let slot = (run.0, element.unwrap_or(0));
        let (placed, open): (Option<i64>, i64) = db
            .prepare_cached(
                "SELECT min(placed), count(*) - count(ended) FROM attempts WHERE run = ?1 AND element = ?2",
            )?
            .query_row(slot, |row| row.try_into())?;
        started = started.filter(|_| element.is_none()).or(placed);
        is_placed = open > 0;
        if element.is_some() {
            let mut element_query =
                db.prepare_cached("SELECT ended, ending FROM elements WHERE run = ?1 AND element = ?2")?;
            // An element without a row was canceled while it was queued.
            let canceled = end.map(|(ended, _)| (ended, "Canceled".to_owned()));
            end = element_query.query_row(slot, |row| row.try_into()).optional()?.or(canceled);
        }
    }
    let open = if is_placed { "RUNNING" } else { "SCHEDULED" };
    item.status = end.as_ref().map_or(open, |(_, ending)| ending_to_status(Some(ending))).to_owned();
    item.is_start_missing = started.is_none();
    item.started = started.unwrap_or(submitted) / 1000;
    item.ended = end.map(|(ended, _)| ended / 1000);
    Ok(())
}

/// Marks the run `item` as ended if the attempt `fence` has ended and left the run open.
fn end_with_attempt(db: &Connection, fence: Fence, item: &mut TrackedItem) -> rusqlite::Result<()> {
    if !matches!(item.status.as_str(), "RUNNING" | "SCHEDULED") {
        return Ok(());
    }
    let mut query = db.prepare_cached(
        "SELECT a.ended, e.ending FROM attempts a
         LEFT JOIN elements e ON e.run = a.run AND e.element = a.element AND e.fence = a.fence
         WHERE a.fence = ?1 AND a.ended IS NOT NULL",
    )?;
    let end: Option<(i64, Option<String>)> =
        query.query_row([integer(fence.0)], |row| row.try_into()).optional()?;
    if let Some((ended, ending)) = end {
        item.status = ending_to_status(ending.as_deref()).to_owned();
        item.ended = Some(ended / 1000);
    }
    Ok(())
}

/// Finds which tracked run an element of a job belongs to.
///
/// - `Some(Some(element))`: its own, because the job is an array.
/// - `Some(None)`: that of the whole job, which is a gang or has one element.
/// - `None`: the job or the element does not exist.
pub(super) fn find_own_element(
    db: &Connection,
    run: RunId,
    element: u32,
) -> rusqlite::Result<Option<Option<u32>>> {
    let mut query = db.prepare_cached("SELECT submit FROM runs WHERE run = ?1 AND ?2 < elements")?;
    let submit: Option<tidegate_types::job::Submit> =
        query.query_row((integer(run.0), element), |row| crate::rows::unpack(row, 0)).optional()?;
    Ok(submit.map(|submit| (submit.count > 1 && submit.scheduling.gang.is_none()).then_some(element)))
}

fn find_one(
    db: &Connection,
    kind: ItemKind,
    condition: &str,
    values: impl Params,
) -> rusqlite::Result<Option<TrackedItem>> {
    let mut query = db.prepare_cached(&format!("{STORED} WHERE t.workspace = ?1 AND {condition}"))?;
    query.query_row(values, |row| read_stored(db, kind, row)).optional()
}

/// Loads the tracked run with the row id `id`.
pub(super) fn run_in_row(db: &Connection, id: i64) -> rusqlite::Result<TrackedItem> {
    static QUERY: LazyLock<String> = LazyLock::new(|| format!("{STORED} WHERE t.id = ?1"));
    db.prepare_cached(&QUERY)?.query_row([id], |row| read_stored(db, ItemKind::Run, row))
}

/// Finds an item by its id `key`, including an item that has no row yet.
pub(super) fn find(
    db: &Connection,
    workspace: &str,
    kind: ItemKind,
    key: &str,
) -> rusqlite::Result<Option<TrackedItem>> {
    if let Some(item) = find_one(db, kind, "t.kind = ?2 AND t.key = ?3", (workspace, kind as u8, key))? {
        return Ok(Some(item));
    }
    let (ItemKind::Run, Some((run, number))) = (kind, job_of_run_id(key)) else {
        return Ok(
            (kind == ItemKind::Experiment && key == DEFAULT_EXPERIMENT).then(TrackedItem::default_experiment)
        );
    };
    let element = find_own_element(db, run, number)?.filter(|element| element.unwrap_or(0) == number);
    let Some(element) = element else { return Ok(None) };
    let mut query = db.prepare_cached(&format!("{JOBS} WHERE r.run = ?1 AND r.workspace = ?2"))?;
    query.query_row((run.0, workspace), |row| read_unopened(db, row, element)).optional()
}

/// Finds an experiment by its name, including a deleted one.
pub(super) fn find_experiment(
    db: &Connection,
    workspace: &str,
    name: &str,
) -> rusqlite::Result<Option<TrackedItem>> {
    match find_one(db, ItemKind::Experiment, "t.kind = 0 AND t.name = ?2", (workspace, name))? {
        None => {
            Ok(find(db, workspace, ItemKind::Experiment, DEFAULT_EXPERIMENT)?
                .filter(|item| item.name == name))
        }
        found => Ok(found),
    }
}
