//! Removes old entries of the audit log.

use rusqlite::Connection;
use tidegate_types::event::What;
use tidegate_types::time::WallMicros;

use super::{HistoryError, RunHistory, rows};

/// The number of events per transaction, which is small so that other writes need not wait long.
const BATCH: u32 = 1000;

/// An event's log entry, and its position there.
type EventKey = (i64, i64);

impl RunHistory {
    /// Removes the entries of the audit log from before `cutoff`, and returns their number. Copies of history keep theirs, so
    /// every controller has to call this.
    ///
    /// # Errors
    /// When the database cannot be read or written.
    pub fn prune_audit_log(&self, cutoff: WallMicros) -> Result<u64, HistoryError> {
        let mut removed = 0;
        let mut next = Some((-1, 0));
        while let Some(after) = next {
            let pruned = prune_batch(&self.writer().db, after, cutoff, &mut removed);
            next = pruned.map_err(|error| self.inner.readers.wrap_error(error))?;
        }
        Ok(removed)
    }
}

/// Deletes the audit entries from before `cutoff` in the batch of events after `after`, and counts them in `removed`.
/// Returns the last event of the batch, or `None` if no old event is left.
fn prune_batch(
    db: &Connection,
    after: EventKey,
    cutoff: WallMicros,
    removed: &mut u64,
) -> rusqlite::Result<Option<EventKey>> {
    let transaction = db.unchecked_transaction()?;
    let events: Vec<(EventKey, u64, What)> = transaction
        .prepare_cached(
            "SELECT log_index, position, wall, what FROM events
             WHERE run IS NULL AND node IS NULL AND (log_index, position) > (?1, ?2) ORDER BY log_index, position LIMIT ?3",
        )?
        .query_map((after.0, after.1, BATCH), |row| Ok(((row.get(0)?, row.get(1)?), row.get(2)?, rows::unpack(row, 3)?)))?
        .collect::<Result<_, _>>()?;
    let mut last = None;
    for (key, _, what) in events.into_iter().filter(|(_, wall, _)| *wall < cutoff.0) {
        // Delete only audit entries. The cluster's other events describe its pools and quotas, which historical reports
        // still need.
        if matches!(what, What::Requested { .. }) {
            transaction
                .prepare_cached("DELETE FROM events WHERE log_index = ?1 AND position = ?2")?
                .execute(key)?;
            *removed += 1;
        }
        last = Some(key);
    }
    transaction.commit().map(|()| last)
}
