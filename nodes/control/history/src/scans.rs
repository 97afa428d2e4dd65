//! Queries that read many rows, for summaries.

use std::collections::BTreeMap;

use rusqlite::params_from_iter;
use tidegate_types::event::Event;
use tidegate_types::ids::RunId;
use tidegate_types::time::WallMicros;

use super::query::{EventFilter, HistoryCursor, QueryConditions, integer};
use super::rows::{self, AttemptRow};
use super::{HistoryError, RunHistory};
use tidegate_store::cancellation;

impl RunHistory {
    /// Calls `visit` for each event, the newest first, until it returns `false`, and then returns the position after
    /// that event. Here [`EventFilter::All`] means the events of all runs and nodes.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn scan_events(
        &self,
        filter: EventFilter,
        cursor: Option<HistoryCursor>,
        mut visit: impl FnMut(Event) -> bool,
    ) -> Result<Option<HistoryCursor>, HistoryError> {
        let mut conditions = QueryConditions::default();
        match filter {
            EventFilter::All => conditions.add("coalesce(run, node) IS NOT NULL"),
            EventFilter::Cluster => conditions.add("run IS NULL AND node IS NULL"),
            EventFilter::Run(run) => conditions.compare("run =", integer(run.0)),
            EventFilter::Node(node) => conditions.compare("node =", integer(node.0)),
        }
        if let Some(HistoryCursor(index, position)) = cursor {
            let index = conditions.bind(integer(index));
            let position = conditions.bind(integer(position));
            conditions.add(&format!("(log_index, position) < ({index}, {position})"));
        }
        let columns = rows::EVENT_COLUMNS;
        let text = &conditions.text;
        // Without the index hint, SQLite scans the whole table, which has an audit entry for every submission.
        let index =
            if matches!(filter, EventFilter::All) { "INDEXED BY events_of_runs_and_nodes" } else { "" };
        let query =
            format!("SELECT {columns} FROM events {index} {text} ORDER BY log_index DESC, position DESC");
        Ok(self.inner.readers.read(|db| {
            let mut query = db.prepare_cached(&query)?;
            for row in query.query_map(params_from_iter(&conditions.values), rows::read_event)? {
                let (position, event) = row?;
                let after = HistoryCursor(event.index, position);
                if !visit(event) {
                    return Ok(Some(after));
                }
            }
            Ok(None)
        })?)
    }

    /// Returns the runs that have or had an attempt.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn list_attempted_runs(&self) -> Result<Vec<RunId>, HistoryError> {
        Ok(self.inner.readers.read(|db| {
            db.prepare_cached("SELECT DISTINCT run FROM attempts")?
                .query_map([], |row| row.get(0).map(RunId))?
                .collect()
        })?)
    }

    /// Calls `visit` for each attempt of `run`, sorted by element, and then the oldest first.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn scan_attempts(&self, run: RunId, visit: &mut dyn FnMut(AttemptRow)) -> Result<(), HistoryError> {
        let query =
            format!("SELECT {} FROM attempts WHERE run = ?1 ORDER BY element, fence", rows::ATTEMPT_COLUMNS);
        Ok(self.inner.readers.read(|db| {
            let mut query = db.prepare_cached(&query)?;
            for row in query.query_map([run.0], rows::attempt)? {
                cancellation::check()?;
                visit(row?);
            }
            Ok(())
        })?)
    }

    /// Counts the instances of each attempt of a distributed run, by the attempt's number.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn count_instances(&self, run: RunId) -> Result<BTreeMap<u32, u32>, HistoryError> {
        Ok(self.inner.readers.read(|db| {
            db.prepare_cached(
                "SELECT attempt, max(element) + 1 FROM attempts WHERE run = ?1 GROUP BY attempt",
            )?
            .query_map([run.0], |row| Ok((row.get(0)?, row.get(1)?)))?
            .collect()
        })?)
    }

    /// Returns the newest `limit` attempts of the runs in a pool. Only those whose result was not accepted have their
    /// reports.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn list_newest_attempts(
        &self,
        workspace: &str,
        pool: &str,
        limit: u32,
    ) -> Result<Vec<AttemptRow>, HistoryError> {
        let query =
            "SELECT a.fence, a.log_index, a.run, a.element, a.attempt, a.node, a.placed, a.ended, a.reason,
                iif(a.reason IS NULL, NULL, a.report)
            FROM attempts a CROSS JOIN runs r ON r.run = a.run
            WHERE r.workspace = ?1 AND r.pool = ?2 ORDER BY a.fence DESC LIMIT ?3";
        let values = (workspace, pool, limit);
        Ok(self
            .inner
            .readers
            .read(|db| db.prepare_cached(query)?.query_map(values, rows::attempt)?.collect())?)
    }

    /// Returns the latest `limit` attempts that ended at `since` or later.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn list_attempts_ended_since(
        &self,
        since: WallMicros,
        limit: usize,
    ) -> Result<Vec<AttemptRow>, HistoryError> {
        let query = format!(
            "SELECT {} FROM attempts WHERE ended IS NOT NULL ORDER BY changed DESC",
            rows::ATTEMPT_COLUMNS
        );
        Ok(self.inner.readers.read(|db| {
            let mut query = db.prepare_cached(&query)?;
            let mut found = Vec::new();
            for row in query.query_map([], rows::attempt)? {
                let row = row?;
                let is_older = row.ended < Some(since);
                // An accepted attempt last changed when it ended, so all further rows are older still.
                if found.len() == limit || (is_older && row.accepted()) {
                    break;
                }
                if !is_older {
                    found.push(row);
                }
            }
            Ok(found)
        })?)
    }

    /// Returns the last attempt of each failed element of `run`: up to `limit`, sorted by element.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn list_failed_attempts(&self, run: RunId, limit: u32) -> Result<Vec<AttemptRow>, HistoryError> {
        let query = format!(
            "SELECT {} FROM attempts WHERE fence IN (
                 SELECT (SELECT max(a.fence) FROM attempts a WHERE a.run = e.run AND a.element = e.element)
                 FROM elements e WHERE e.run = ?1 AND e.ending = 'Failed' ORDER BY e.element LIMIT ?2
             ) ORDER BY element",
            rows::ATTEMPT_COLUMNS
        );
        Ok(self
            .inner
            .readers
            .read(|db| db.prepare_cached(&query)?.query_map((run.0, limit), rows::attempt)?.collect())?)
    }

    /// Returns the attempts that ended without a result in the log entry `from_entry` or later, without their reports.
    /// Each comes with the time of its element's latest checkpoint.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn list_lost_attempts(
        &self,
        from_entry: u64,
    ) -> Result<Vec<(AttemptRow, Option<WallMicros>)>, HistoryError> {
        let query = "SELECT fence, log_index, run, element, attempt, node, placed, ended, reason, NULL,
                (SELECT wall FROM checkpoints c WHERE c.run = a.run AND c.element = a.element)
            FROM attempts a WHERE changed >= ?1 AND reason IS NOT NULL";
        let row = |row: &rusqlite::Row<'_>| {
            Ok((rows::attempt(row)?, row.get::<_, Option<u64>>(10)?.map(WallMicros)))
        };
        Ok(self.inner.readers.read(|db| db.prepare_cached(query)?.query_map([from_entry], row)?.collect())?)
    }
}
