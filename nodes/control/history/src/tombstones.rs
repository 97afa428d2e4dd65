//! Records of removed rows in the table `gone`, so that copies of this history can remove them too.

use rusqlite::{Connection, OptionalExtension};
use tidegate_types::ids::RunId;

/// The maximum number of removal records to keep. A controller that would need older ones must copy the whole history.
pub(crate) const MAX_RECORDS: u64 = 1_000_000;

/// The rows that one record in the table `gone` marks as removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RemovedRows {
    /// The result of one element, which was retried.
    Element(u32),
    /// The results of all elements that did not complete, which were retried.
    NotCompleted,
    /// All rows of the run, which was forgotten.
    Run,
    /// All rows of a tracked item. The record has the item's row id in place of a run's number.
    Tracked,
    /// One row of a metric's points, which were withdrawn. The record has the row's id in place of a run's number.
    Points,
    /// The checkpoints of the ranks from this one on, which an elastic run no longer has.
    CheckpointsFrom(u32),
}

/// The value of `gone.element` for the checkpoints from rank 0 on. Those of higher ranks count down from it.
const CHECKPOINTS_FROM_ZERO: i64 = -1000;

impl RemovedRows {
    /// Returns the value that represents these rows in the column `gone.element`.
    pub(crate) fn column(self) -> i64 {
        match self {
            Self::Element(element) => element.into(),
            Self::NotCompleted => -1,
            Self::Run => -2,
            Self::Tracked => -3,
            Self::Points => -4,
            Self::CheckpointsFrom(rank) => CHECKPOINTS_FROM_ZERO - i64::from(rank),
        }
    }

    /// Parses a value of the column `gone.element`. Returns `None` if the value is unknown.
    pub(crate) fn from_column(column: i64) -> Option<Self> {
        match column {
            -1 => Some(Self::NotCompleted),
            -2 => Some(Self::Run),
            -3 => Some(Self::Tracked),
            -4 => Some(Self::Points),
            ..=CHECKPOINTS_FROM_ZERO => {
                u32::try_from(CHECKPOINTS_FROM_ZERO - column).ok().map(Self::CheckpointsFrom)
            }
            element => u32::try_from(element).ok().map(Self::Element),
        }
    }
}

/// Records that the log entry `index` removed rows.
pub(crate) fn record(db: &Connection, index: u64, run: RunId, rows: RemovedRows) -> rusqlite::Result<()> {
    db.prepare_cached("INSERT OR REPLACE INTO gone (changed, run, element) VALUES (?1, ?2, ?3)")?
        .execute((index, run.0, rows.column()))?;
    Ok(())
}

/// Removes `rows` in a copy of history, as the log entry `index` did in the original. This also removes rows that the
/// same entry wrote; the original sends them after the removal record. If one element of a range is removed, the rest
/// of the range is sent again.
pub(crate) fn replay(db: &Connection, index: i64, run: i64, rows: RemovedRows) -> rusqlite::Result<()> {
    match rows {
        RemovedRows::Element(element) => {
            db.prepare_cached("DELETE FROM elements WHERE run = ?1 AND element = ?2 AND log_index <= ?3")?
                .execute((run, element, index))?;
            db.prepare_cached(
                "DELETE FROM canceled WHERE run = ?1 AND first <= ?2 AND past > ?2 AND changed <= ?3",
            )?
            .execute((run, element, index))?;
        }
        RemovedRows::NotCompleted => {
            db.prepare_cached(
                "DELETE FROM elements WHERE run = ?1 AND ending <> 'Completed' AND log_index <= ?2",
            )?
            .execute((run, index))?;
            db.prepare_cached("DELETE FROM canceled WHERE run = ?1 AND changed <= ?2")?
                .execute((run, index))?;
        }
        RemovedRows::CheckpointsFrom(rank) => {
            db.prepare_cached(
                "DELETE FROM checkpoints WHERE run = ?1 AND element >= ?2 AND log_index <= ?3",
            )?
            .execute((run, rank, index))?;
        }
        RemovedRows::Run => drop_run(db, run)?,
        RemovedRows::Tracked => drop_tracked(db, run)?,
        RemovedRows::Points => {
            db.prepare_cached("DELETE FROM tracked_points WHERE id = ?1 AND changed <= ?2")?
                .execute((run, index))?;
        }
    }
    Ok(())
}

/// Removes all rows of a run.
pub(crate) fn drop_run(db: &Connection, run: i64) -> rusqlite::Result<()> {
    for delete in [
        "DELETE FROM runs WHERE run = ?1",
        "DELETE FROM tags WHERE run = ?1",
        "DELETE FROM attempts WHERE run = ?1",
        "DELETE FROM elements WHERE run = ?1",
        "DELETE FROM canceled WHERE run = ?1",
        "DELETE FROM checkpoints WHERE run = ?1",
        "DELETE FROM events WHERE (log_index, position) IN
             (SELECT log_index, position FROM events WHERE run = ?1)",
    ] {
        db.prepare_cached(delete)?.execute([run])?;
    }
    Ok(())
}

/// Removes all rows of a tracked item.
pub(crate) fn drop_tracked(db: &Connection, item: i64) -> rusqlite::Result<()> {
    for delete in [
        "DELETE FROM tracked WHERE id = ?1",
        "DELETE FROM tracked_values WHERE item = ?1",
        "DELETE FROM tracked_points WHERE item = ?1",
    ] {
        db.prepare_cached(delete)?.execute([item])?;
    }
    Ok(())
}

/// Removes all but the newest `keep` removal records, and sets the column `applied.floor` to the newest log entry whose
/// records are missing.
pub(crate) fn prune(db: &Connection, keep: u64) -> rusqlite::Result<()> {
    let oldest: Option<i64> = db
        .prepare_cached("SELECT changed FROM gone ORDER BY changed DESC LIMIT 1 OFFSET ?1")?
        .query_row([keep], |row| row.get(0))
        .optional()?;
    if let Some(oldest) = oldest {
        let transaction = db.unchecked_transaction()?;
        transaction.execute("DELETE FROM gone WHERE changed <= ?1", [oldest])?;
        transaction.execute("UPDATE applied SET floor = max(floor, ?1)", [oldest])?;
        transaction.commit()?;
    }
    Ok(())
}
