//! The values of a tracked item: parameters, tags, files, and the summaries of its metrics.

use std::collections::BTreeMap;

use rusqlite::{Connection, OptionalExtension, Row};
use serde::{Deserialize, Serialize};
use tidegate_types::ids::RunId;

use super::{ItemKind, PointSummary, TrackedItem};
use crate::inputs::{IS_INPUT, load_inputs};
use crate::rows::unpack;
use tidegate_store::Digest;

/// The tag that repeats the name of a run.
pub const RUN_NAME_TAG: &str = "mlflow.runName";

/// The kind of a tracked value. The discriminants are stored in the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ValueKind {
    Param = 0,
    Tag = 1,
    Metric = 2,
    File = 3,
    /// A dataset that a run has read, in MLflow's JSON. The first value for a key is never replaced.
    Dataset = 4,
    /// A model that a run has read, in MLflow's JSON.
    ModelInput = 5,
    /// A model that a run has produced, in MLflow's JSON.
    ModelOutput = 6,
    /// A metric point that a run has measured for a model. The key is the point's JSON.
    ModelMetric = 7,
    /// A further attribute of a model.
    Attribute = 8,
}

/// An artifact of a run or model.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    pub path: String,
    pub digest: Digest,
    pub size: u64,
}

/// All values of an item except its files.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ItemValues {
    texts: BTreeMap<u8, Vec<(String, String)>>,
    pub metrics: Vec<(String, PointSummary)>,
    /// The names of the parameters that were not logged, but are literal inputs of the run's job.
    pub input_params: Vec<String>,
}

impl ItemValues {
    /// Returns the keys and values of one `kind`, sorted by key.
    pub fn texts(&self, kind: ValueKind) -> &[(String, String)] {
        self.texts.get(&(kind as u8)).map_or(&[], Vec::as_slice)
    }

    /// Returns the value of `key` among the values of one `kind`, if there is one.
    pub fn text(&self, kind: ValueKind, key: &str) -> Option<&str> {
        self.texts(kind).iter().find(|(own, _)| own == key).map(|(_, value)| value.as_str())
    }

    /// Returns the name, digest and context of each dataset that the run has read.
    pub fn datasets(&self) -> impl Iterator<Item = [Option<String>; 3]> + '_ {
        self.texts(ValueKind::Dataset).iter().filter_map(|(_, json)| {
            let input: serde_json::Value = json.parse().ok()?;
            let context = input["tags"].as_array()?.iter().find(|tag| tag["key"] == "mlflow.data.context");
            let fields = [
                Some(&input["dataset"]["name"]),
                Some(&input["dataset"]["digest"]),
                context.map(|tag| &tag["value"]),
            ];
            Some(fields.map(|field| field?.as_str().map(str::to_owned)))
        })
    }

    pub(super) fn read(db: &Connection, item: &TrackedItem) -> rusqlite::Result<ItemValues> {
        let mut values = ItemValues::default();
        // Query two index ranges that skip the file entries, so that a run with many files is read as fast as any
        // other.
        let mut query = db.prepare_cached(
            "SELECT kind, key, data FROM tracked_values WHERE item = ?1 AND kind BETWEEN ?2 AND ?3 AND data IS NOT NULL
             ORDER BY kind, key",
        )?;
        let file = ValueKind::File as u8;
        for (from, to) in [(0, file - 1), (file + 1, u8::MAX)] {
            let mut rows = query.query((item.id, from, to))?;
            while let Some(row) = rows.next()? {
                let kind: u8 = row.get(0)?;
                let key: String = row.get(1)?;
                if kind == ValueKind::Metric as u8 {
                    values.metrics.push((key, unpack(row, 2)?));
                } else {
                    values.texts.entry(kind).or_default().push((key, text(row, 2)?));
                }
            }
        }
        if let Some(job) = item.job.as_ref().filter(|job| item.kind == ItemKind::Run && job.fence.is_none()) {
            values.add_inputs(load_inputs(db, job.run)?);
        }
        Ok(values)
    }

    /// Adds a job's `inputs` as parameters. A logged parameter takes precedence over an input of the same name.
    fn add_inputs(&mut self, mut inputs: Vec<(String, String)>) {
        inputs.retain(|(name, _)| self.text(ValueKind::Param, name).is_none());
        if inputs.is_empty() {
            return;
        }
        self.input_params = inputs.iter().map(|(name, _)| name.clone()).collect();
        let params = self.texts.entry(ValueKind::Param as u8).or_default();
        params.extend(inputs);
        params.sort_unstable();
    }
}

/// Returns the tags of `job`, without its inputs. The job's tracked run starts with these tags.
pub(super) fn load_job_tags(db: &Connection, job: RunId) -> rusqlite::Result<BTreeMap<String, String>> {
    db.prepare_cached(&format!(
        "SELECT key, coalesce(value, '') FROM tags WHERE run = ?1 AND NOT {IS_INPUT}"
    ))?
    .query_map([job.0], |row| <(String, String)>::try_from(row))?
    .collect()
}

pub(super) fn text(row: &Row<'_>, column: usize) -> rusqlite::Result<String> {
    Ok(String::from_utf8_lossy(row.get_ref(column)?.as_blob()?).into_owned())
}

/// Loads one value by calling `read` with a row of the columns `data`, `attempt` and `id`. Returns `None` if the value
/// does not exist or was removed.
pub(super) fn get<T>(
    db: &Connection,
    (item, kind, key): (i64, ValueKind, &str),
    read: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
) -> rusqlite::Result<Option<T>> {
    db.prepare_cached(
        "SELECT data, attempt, id FROM tracked_values WHERE item = ?1 AND kind = ?2 AND key = ?3 AND data IS NOT NULL",
    )?
    .query_row((item, kind as u8, key), read)
    .optional()
}

/// The log entry and the attempt that write a value.
pub(super) struct ValueStamp {
    /// The index of the log entry.
    pub(super) index: u64,
    /// The number of the attempt; 0 for a user.
    pub(super) attempt: u32,
}

/// Writes one value, or removes it if `data` is `None`.
pub(super) fn put(
    db: &Connection,
    (item, kind, key): (i64, ValueKind, &str),
    ValueStamp { index, attempt }: ValueStamp,
    data: Option<&[u8]>,
) -> rusqlite::Result<()> {
    db.prepare_cached(
        "INSERT OR FAIL INTO tracked_values (item, kind, key, attempt, changed, data) VALUES (?1, ?2, ?3, ?4, ?5, ?6)
         ON CONFLICT (item, kind, key) DO UPDATE SET attempt = ?4, changed = ?5, data = ?6",
    )?
    .execute((item, kind as u8, key, attempt, index, data))?;
    Ok(())
}

/// Returns the file of `item` at `path`, or at most `limit` files below `path`, sorted. The empty path is the top
/// folder.
pub(super) fn list_files(
    db: &Connection,
    item: i64,
    path: &str,
    limit: u32,
) -> rusqlite::Result<Vec<StoredFile>> {
    if let Some(file) = get(db, (item, ValueKind::File, path), |row| unpack(row, 0))? {
        return Ok(vec![file]);
    }
    // `0` is the character after `/`, so this range covers exactly the paths below `path`.
    let (from, to) = if path.is_empty() {
        (String::new(), char::MAX.to_string())
    } else {
        (format!("{path}/"), format!("{path}0"))
    };
    db.prepare_cached(
        "SELECT data FROM tracked_values INDEXED BY tracked_values_by_key
         WHERE item = ?1 AND kind = 3 AND key >= ?2 AND key < ?3 AND data IS NOT NULL ORDER BY key LIMIT ?4",
    )?
    .query_map((item, from, to, limit), |row| unpack(row, 0))?
    .collect()
}
