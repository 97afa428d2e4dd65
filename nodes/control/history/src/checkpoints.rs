//! Queries of the newest checkpoint of each element.

use rusqlite::OptionalExtension;
use tidegate_types::ids::{RunId, Slot};
use tidegate_types::time::WallMicros;

use super::{HistoryError, RunHistory};
use tidegate_store::Digest;

/// The newest checkpoint of an element.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CheckpointRow {
    /// The time at which the checkpoint was accepted.
    pub wall: WallMicros,
    /// The folder tree with the checkpoint.
    pub tree: Digest,
}

/// The SQL condition that the element of a checkpoint `c` has not completed.
const NOT_COMPLETED: &str = "NOT EXISTS (SELECT 1 FROM elements e
    WHERE e.run = c.run AND e.element = c.element AND e.ending = 'Completed')";

/// The condition that a checkpoint of the run `?1` is that of a rank above its present size.
pub(crate) const OF_DEPARTED_RANKS: &str =
    "run = ?1 AND element >= (SELECT elements FROM runs WHERE run = ?1)";

impl RunHistory {
    /// Returns the newest checkpoint of the element `slot`, if it has one.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn checkpoint(&self, slot: Slot) -> Result<Option<CheckpointRow>, HistoryError> {
        let query = "SELECT wall, content FROM checkpoints WHERE run = ?1 AND element = ?2";
        Ok(self.inner.readers.read(|db| {
            let row = |row: &rusqlite::Row<'_>| {
                Ok(CheckpointRow { wall: WallMicros(row.get(0)?), tree: Digest::from_bytes(row.get(1)?) })
            };
            db.prepare_cached(query)?.query_row((slot.run.0, slot.element), row).optional()
        })?)
    }

    /// Returns the tree of the newest checkpoint of each element or rank of `run` that has one, in their order.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn list_checkpoints_by_element(&self, run: RunId) -> Result<Vec<(u32, Digest)>, HistoryError> {
        let query = "SELECT element, content FROM checkpoints WHERE run = ?1 ORDER BY element";
        Ok(self.inner.readers.read(|db| {
            let row = |row: &rusqlite::Row<'_>| Ok((row.get(0)?, Digest::from_bytes(row.get(1)?)));
            db.prepare_cached(query)?.query_map([run.0], row)?.collect()
        })?)
    }

    /// Lists the checkpoints of the ranks that an elastic run no longer has. The run's next checkpoint replaces them.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn list_departed_checkpoints(&self, run: RunId) -> Result<Vec<Digest>, HistoryError> {
        let query = format!("SELECT content FROM checkpoints WHERE {OF_DEPARTED_RANKS}");
        Ok(self.inner.readers.read(|db| {
            let content = |row: &rusqlite::Row<'_>| Ok(Digest::from_bytes(row.get(0)?));
            db.prepare_cached(&query)?.query_map([run.0], content)?.collect()
        })?)
    }

    /// Returns the checkpoints of the elements of `run`. Those of completed elements are included only if
    /// `with_completed` is set.
    pub(crate) fn list_checkpoints(
        &self,
        run: RunId,
        with_completed: bool,
    ) -> Result<Vec<Digest>, HistoryError> {
        let query = format!("SELECT content FROM checkpoints c WHERE run = ?1 AND (?2 OR {NOT_COMPLETED})");
        Ok(self.inner.readers.read(|db| {
            let content = |row: &rusqlite::Row<'_>| Ok(Digest::from_bytes(row.get(0)?));
            db.prepare_cached(&query)?.query_map((run.0, with_completed), content)?.collect()
        })?)
    }
}
