//! Lists what can be searched: the experiments of a workspace, and the keys that their runs have logged.

use std::collections::BTreeMap;

use super::{ItemValues, TrackedItem, ValueKind, listing};
use crate::{HistoryError, RunHistory};
use tidegate_store::cancellation;

/// The maximum number of keys of one kind that are collected.
const MAX_KEYS: usize = 5000;

/// The query that lists the experiments of a workspace. An experiment is found from its row, or from jobs that name it
/// and have logged nothing.
const EXPERIMENTS: &str = "
    SELECT name, max(id), sum(runs), max(newest) FROM (
        SELECT x.name AS name, x.key AS id, count(t.id) AS runs, max(t.started) AS newest FROM tracked x
        LEFT JOIN tracked t ON t.workspace = x.workspace AND t.kind = 1 AND t.experiment = x.key AND NOT t.deleted
        WHERE x.workspace = ?1 AND x.kind = 0 AND NOT x.deleted GROUP BY x.id
        UNION ALL
        SELECT r.experiment, NULL, count(*), max(coalesce(r.started, r.submitted)) / 1000 FROM runs r
        WHERE r.workspace = ?1 AND NOT EXISTS (SELECT 1 FROM tracked t WHERE t.job = r.run AND t.fence IS NULL)
        GROUP BY r.experiment
    ) GROUP BY name ORDER BY max(newest) DESC, name";

/// An experiment with the number of its jobs and tracked runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExperimentRow {
    pub name: String,
    /// The experiment's id in MLflow's API. `None` if only jobs name the experiment and none of them has logged
    /// anything.
    pub id: Option<String>,
    pub runs: u64,
    /// The start of the experiment's newest run, in milliseconds since 1970. `None` if it has no runs.
    pub newest: Option<i64>,
}

/// The usage of one metric, parameter or tag by a set of runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyUse {
    /// The number of runs that have logged the key.
    pub runs: u64,
    /// The value that all these runs share; `None` if their values differ.
    pub common_value: Option<String>,
}

/// The keys of the metrics, parameters and tags that a set of runs has logged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoggedKeys {
    pub metrics: BTreeMap<String, KeyUse>,
    pub params: BTreeMap<String, KeyUse>,
    pub tags: BTreeMap<String, KeyUse>,
}

/// These queries fail only when the database cannot be read.
impl RunHistory {
    /// Returns the experiments of `workspace`, the one with the newest run first.
    pub fn list_experiments(&self, workspace: &str) -> Result<Vec<ExperimentRow>, HistoryError> {
        let indexed = self.use_index(|history, index| listing::read_experiments(history, index, workspace));
        indexed.map_or_else(|| self.scan_experiments(workspace), Ok)
    }

    /// Lists the experiments by reading all runs of `workspace`.
    pub(crate) fn scan_experiments(&self, workspace: &str) -> Result<Vec<ExperimentRow>, HistoryError> {
        self.read_at_once(|db| {
            db.prepare_cached(EXPERIMENTS)?
                .query_map([workspace], |row| {
                    Ok(ExperimentRow {
                        name: row.get(0)?,
                        id: row.get(1)?,
                        runs: row.get(2)?,
                        newest: row.get(3)?,
                    })
                })?
                .collect()
        })
    }

    /// Returns the keys that `runs` have logged, up to 5,000 of each kind.
    pub fn list_logged_keys(&self, runs: &[TrackedItem]) -> Result<LoggedKeys, HistoryError> {
        self.read_at_once(|db| {
            let mut keys = LoggedKeys::default();
            for run in runs {
                cancellation::check()?;
                let values = ItemValues::read(db, run)?;
                for (key, summary) in &values.metrics {
                    count_use(&mut keys.metrics, key, &summary.last.value.to_string());
                }
                for (key, value) in values.texts(ValueKind::Param) {
                    count_use(&mut keys.params, key, value);
                }
                for (key, value) in values.texts(ValueKind::Tag) {
                    count_use(&mut keys.tags, key, value);
                }
            }
            Ok(keys)
        })
    }
}

fn count_use(keys: &mut BTreeMap<String, KeyUse>, key: &str, value: &str) {
    if let Some(known) = keys.get_mut(key) {
        known.runs += 1;
        if known.common_value.as_deref() != Some(value) {
            known.common_value = None;
        }
    } else if keys.len() < MAX_KEYS {
        keys.insert(key.to_owned(), KeyUse { runs: 1, common_value: Some(value.to_owned()) });
    }
}
