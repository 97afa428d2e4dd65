//! Finds runs by the data that they use and publish, and those that rebuild an environment. A job's properties record
//! this, and are indexed as rows among the tags.

use rusqlite::{OptionalExtension, params};
use tidegate_types::ids::RunId;
use tidegate_types::time::WallMicros;

use super::{HistoryError, RunHistory};
use tidegate_store::{DATA_PROPERTY, PUBLISHES_PROPERTY};

/// The property that `tidegate environment build --again` gives its job.
const REBUILD_PROPERTY: &str = "tidegate_build_again";
const REBUILD_TAG: &str = "tidegate.rebuilds";

/// Returns the tag by which lists find the runs that have used the data `version`, given as `NAME:VERSION`.
pub fn tag_of_use(version: &str) -> String {
    format!("{DATA_PROPERTY}{version}")
}

/// Returns the tag that the property `key` gives its run, if any.
pub(crate) fn derive_tag(key: &str, value: &str) -> Option<String> {
    if key.starts_with(DATA_PROPERTY) {
        return Some(tag_of_use(value));
    }
    if key == REBUILD_PROPERTY {
        return Some(REBUILD_TAG.to_owned());
    }
    key.starts_with(PUBLISHES_PROPERTY).then(|| PUBLISHES_PROPERTY.to_owned())
}

impl RunHistory {
    /// Returns the runs that were to rebuild an environment and have ended since `moment`, each with its end time, the
    /// latest first.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn rebuilds_since(&self, moment: WallMicros) -> Result<Vec<(RunId, WallMicros)>, HistoryError> {
        Ok(self.inner.readers.read(|db| {
            db.prepare_cached(
                "SELECT r.run, r.ended FROM tags t CROSS JOIN runs r ON r.run = t.run
                 WHERE t.key = ?1 AND r.ended >= ?2 ORDER BY r.ended DESC",
            )?
            .query_map(params![REBUILD_TAG, moment.0], |row| {
                Ok((RunId(row.get(0)?), WallMicros(row.get(1)?)))
            })?
            .collect()
        })?)
    }

    /// Returns the workspaces with runs that publish outputs, each with the log entry that last changed one of those
    /// runs.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn list_publishing_workspaces(&self) -> Result<Vec<(String, u64)>, HistoryError> {
        Ok(self.inner.readers.read(|db| {
            db.prepare_cached(
                "SELECT r.workspace, max(r.changed) FROM tags t CROSS JOIN runs r ON r.run = t.run WHERE t.key = ?1 GROUP BY 1",
            )?
            .query_map([PUBLISHES_PROPERTY], |row| Ok((row.get(0)?, row.get(1)?)))?
            .collect()
        })?)
    }

    /// Returns the first run of `workspace` that publishes outputs and has completed after `run`. Both runs are paired
    /// with the index of the log entry of their end.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn next_to_publish(
        &self,
        workspace: &str,
        (index, run): (u64, RunId),
    ) -> Result<Option<(u64, RunId)>, HistoryError> {
        Ok(self.inner.readers.read(|db| {
            db.prepare_cached(
                "SELECT at, run FROM (
                    SELECT (SELECT max(e.log_index) FROM elements e WHERE e.run = r.run) AS at, r.run AS run
                    FROM tags t CROSS JOIN runs r ON r.run = t.run
                    WHERE t.key = ?1 AND r.workspace = ?2 AND r.completed = r.elements AND r.changed >= ?3
                ) WHERE (at, run) > (?3, ?4) ORDER BY at, run LIMIT 1",
            )?
            .query_row(params![PUBLISHES_PROPERTY, workspace, index, run.0], |row| {
                Ok((row.get(0)?, RunId(row.get(1)?)))
            })
            .optional()
        })?)
    }
}
