//! Tells whether a run has left a file or a metric.

use rusqlite::Connection;
use tidegate_types::ids::RunId;
use tidegate_wire::artifacts::Artifacts;

use super::tracking::{ItemKind, ValueKind};
use super::{HistoryError, RunHistory, rows};
use tidegate_store::FolderTree;

impl RunHistory {
    /// Returns `true` if `run` has a checkpoint, an output, a metric, or a logged file or model. Its logs do not count. A
    /// run that history cannot vouch for counts as having results.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn has_results(&self, run: RunId) -> Result<bool, HistoryError> {
        Ok(self.inner.readers.read(|db| Ok(has_recorded_results(db, run)? || has_outputs(db, run)?))?)
    }
}

fn has_recorded_results(db: &Connection, run: RunId) -> rusqlite::Result<bool> {
    let query = "SELECT NOT EXISTS (SELECT 1 FROM runs WHERE run = ?1)
        OR EXISTS (SELECT 1 FROM checkpoints WHERE run = ?1)
        OR EXISTS (SELECT 1 FROM tracked t WHERE t.job = ?1 AND (t.kind = ?2 OR EXISTS (
            SELECT 1 FROM tracked_values v WHERE v.item = t.id AND v.kind IN (?3, ?4) AND v.data IS NOT NULL)))";
    let values = (run.0, ItemKind::Model as u8, ValueKind::Metric as u8, ValueKind::File as u8);
    db.prepare_cached(query)?.query_row(values, |row| row.get(0))
}

fn has_outputs(db: &Connection, run: RunId) -> rusqlite::Result<bool> {
    let empty = FolderTree::default().digest();
    let has_files = |artifacts: Artifacts| {
        artifacts.trees().any(|tree| tree != empty)
            || artifacts.workdir.is_some_and(|workdir| workdir.is_in_store)
    };
    let mut query =
        db.prepare_cached(&format!("SELECT {} FROM attempts WHERE run = ?1", rows::ATTEMPT_COLUMNS))?;
    for attempt in query.query_map([run.0], rows::attempt)? {
        if attempt?
            .report
            .is_some_and(|report| Artifacts::decode(&report.artifacts).ok().is_none_or(has_files))
        {
            return Ok(true);
        }
    }
    Ok(false)
}
