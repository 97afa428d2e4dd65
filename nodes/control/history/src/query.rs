//! Queries of the run history: single rows, and the list of events.

use std::fmt;
use std::str::FromStr;

use rusqlite::types::Value;
use rusqlite::{OptionalExtension, params_from_iter};
use tidegate_types::event::Event;
use tidegate_types::ids::{Fence, NodeId, RunId, Slot};
use tidegate_wire::note::NoteKind;

use super::rows::{self, AttemptRow, RunRow};
use super::{HistoryError, RunHistory};

/// The maximum number of rows in a page, even if the caller requests more.
pub(crate) const PAGE: u32 = 1000;

/// Conditions for listing events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventFilter {
    All,
    /// Events of no run and no node: changes of pools, quotas and workspaces, and the audit log.
    Cluster,
    Run(RunId),
    Node(NodeId),
}

/// A page of a list.
#[derive(Debug, Clone, PartialEq)]
pub struct HistoryPage<T> {
    pub items: Vec<T>,
    /// The cursor for the next page, if there is one.
    pub next: Option<HistoryCursor>,
}

/// A position in a list, for requesting the next page. It stays valid when rows are added or removed. Opaque to clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryCursor(pub(crate) u64, pub(crate) u64);

impl HistoryCursor {
    /// Returns the position after `run` in a list of runs.
    pub fn after(run: RunId) -> Self {
        Self(run.0, 0)
    }

    /// Returns the run after which a list of runs continues.
    pub fn run(self) -> RunId {
        RunId(self.0)
    }
}

/// The error for an invalid cursor.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid cursor; use the one from the previous page, or none to start from the beginning")]
pub struct NotACursor;

impl fmt::Display for HistoryCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}.{:x}", self.0, self.1)
    }
}

impl FromStr for HistoryCursor {
    type Err = NotACursor;

    fn from_str(text: &str) -> Result<Self, NotACursor> {
        let number = |part| u64::from_str_radix(part, 16).ok().filter(|number| *number <= i64::MAX as u64);
        let (first, second) = text.split_once('.').ok_or(NotACursor)?;
        number(first).zip(number(second)).map(|(first, second)| Self(first, second)).ok_or(NotACursor)
    }
}

/// The `WHERE` clause of a query, with its parameters.
#[derive(Default)]
pub(crate) struct QueryConditions {
    pub(crate) text: String,
    pub(crate) values: Vec<Value>,
}

impl QueryConditions {
    /// Adds a parameter. Returns its placeholder.
    pub(crate) fn bind(&mut self, value: impl Into<Value>) -> String {
        self.values.push(value.into());
        format!("?{}", self.values.len())
    }

    pub(crate) fn add(&mut self, condition: &str) {
        self.text.push_str(if self.text.is_empty() { "WHERE " } else { " AND " });
        self.text.push_str(condition);
    }

    /// Adds `left value`, as in `r.run < 7`.
    pub(crate) fn compare(&mut self, left: &str, value: impl Into<Value>) {
        let value = self.bind(value);
        self.add(&format!("{left} {value}"));
    }
}

pub(crate) fn integer(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// The condition that an attempt of the run `?1` was accepted, and is not that of a rank which an elastic run has given up since.
const IS_RESULT: &str =
    "ended IS NOT NULL AND reason IS NULL AND element < (SELECT elements FROM runs WHERE run = ?1)";

impl RunHistory {
    /// Reads one run.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn run(&self, run: RunId) -> Result<Option<RunRow>, HistoryError> {
        self.find_run_where("r.run = ?1", vec![integer(run.0).into()])
    }

    /// Returns the run called `name` in `workspace`, if there is one.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn find_run(&self, workspace: &str, name: &str) -> Result<Option<RunRow>, HistoryError> {
        let values = vec![workspace.to_owned().into(), name.to_owned().into()];
        self.find_run_where("r.workspace = ?1 AND r.name = ?2 ORDER BY r.run DESC LIMIT 1", values)
    }

    fn find_run_where(&self, condition: &str, values: Vec<Value>) -> Result<Option<RunRow>, HistoryError> {
        let query = format!("SELECT {} FROM {} WHERE {condition}", rows::RUN_COLUMNS, rows::RUN_TABLES);
        Ok(self.inner.readers.read(|db| {
            db.prepare_cached(&query)?.query_row(params_from_iter(values), rows::run).optional()
        })?)
    }

    /// Returns the specification of `run` as submitted, or `None` if the run or its blob is missing.
    ///
    /// # Errors
    /// When the database or the blob store cannot be read.
    pub fn load_body(&self, run: RunId) -> Result<Option<Vec<u8>>, HistoryError> {
        let Some(row) = self.run(run)? else { return Ok(None) };
        self.load_body_of(&row)
    }

    /// Like [`load_body`](Self::load_body), for a run that was already read.
    ///
    /// # Errors
    /// When the blob store cannot be read.
    pub fn load_body_of(&self, row: &RunRow) -> Result<Option<Vec<u8>>, HistoryError> {
        Ok(self.inner.blobs.get(&row.submit.digest.into())?)
    }

    /// Returns the tags of `run`, sorted by key.
    #[cfg(test)]
    pub(crate) fn list_tags(&self, run: RunId) -> Result<Vec<(String, Option<String>)>, HistoryError> {
        Ok(self.inner.readers.read(|db| {
            db.prepare_cached("SELECT key, value FROM tags WHERE run = ?1 ORDER BY key")?
                .query_map([run.0], |row| Ok((row.get(0)?, row.get(1)?)))?
                .collect()
        })?)
    }

    /// Returns the attempts of the element `slot`, the oldest first.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn list_attempts(&self, slot: Slot) -> Result<Vec<AttemptRow>, HistoryError> {
        let query = format!(
            "SELECT {} FROM attempts WHERE run = ?1 AND element = ?2 ORDER BY fence",
            rows::ATTEMPT_COLUMNS
        );
        Ok(self.inner.readers.read(|db| {
            db.prepare_cached(&query)?.query_map((slot.run.0, slot.element), rows::attempt)?.collect()
        })?)
    }

    /// Lists up to `limit` elements of `run`, from `from` on, that have had an attempt or have a checkpoint.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn list_attempted_elements(
        &self,
        run: RunId,
        from: u32,
        limit: usize,
    ) -> Result<Vec<u32>, HistoryError> {
        let query = "SELECT element FROM attempts WHERE run = ?1 AND element >= ?2 \
            UNION SELECT element FROM checkpoints WHERE run = ?1 AND element >= ?2 ORDER BY element";
        Ok(self.inner.readers.read(|db| {
            db.prepare_cached(query)?.query_map((run.0, from), |row| row.get(0))?.take(limit).collect()
        })?)
    }

    /// Returns, for each element of `run`, its last attempt with `number`, or its accepted attempt if `number` is
    /// `None`. The result is sorted by element.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn attempt_of_each_element(
        &self,
        run: RunId,
        number: Option<u32>,
    ) -> Result<Vec<AttemptRow>, HistoryError> {
        let query = format!(
            "SELECT {} FROM attempts WHERE fence IN (SELECT max(fence) FROM attempts WHERE run = ?1 \
             AND (attempt = ?2 OR ?2 IS NULL AND {IS_RESULT}) GROUP BY element) ORDER BY element",
            rows::ATTEMPT_COLUMNS
        );
        Ok(self
            .inner
            .readers
            .read(|db| db.prepare_cached(&query)?.query_map((run.0, number), rows::attempt)?.collect())?)
    }

    /// Reads one attempt.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn attempt(&self, fence: Fence) -> Result<Option<AttemptRow>, HistoryError> {
        let query = format!("SELECT {} FROM attempts WHERE fence = ?1", rows::ATTEMPT_COLUMNS);
        Ok(self
            .inner
            .readers
            .read(|db| db.prepare_cached(&query)?.query_row([fence.0], rows::attempt).optional())?)
    }

    /// Lists the accepted attempts of a run that may have a note which concerns the whole run: up to `limit`, sorted by element.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn list_attempts_with_run_notes(
        &self,
        run: RunId,
        limit: u32,
    ) -> Result<Vec<AttemptRow>, HistoryError> {
        // A byte search works because MessagePack, in which reports are stored, keeps strings and variant names as
        // plain bytes.
        let matches: Vec<String> = NoteKind::search_patterns()
            .map(|pattern| format!("instr(report, CAST('{pattern}' AS BLOB)) > 0"))
            .collect();
        let query = format!(
            "SELECT {} FROM attempts WHERE run = ?1 AND {IS_RESULT} AND ({}) ORDER BY element LIMIT ?2",
            rows::ATTEMPT_COLUMNS,
            matches.join(" OR ")
        );
        Ok(self
            .inner
            .readers
            .read(|db| db.prepare_cached(&query)?.query_map((run.0, limit), rows::attempt)?.collect())?)
    }

    /// Lists events, the newest first: up to `limit` after `cursor`. Submissions, attempts and ends are not included, because
    /// they have their own rows.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn list_events(
        &self,
        filter: EventFilter,
        cursor: Option<HistoryCursor>,
        limit: u32,
    ) -> Result<HistoryPage<Event>, HistoryError> {
        let mut conditions = QueryConditions::default();
        match filter {
            EventFilter::All => {}
            EventFilter::Cluster => conditions.add("run IS NULL AND node IS NULL"),
            EventFilter::Run(run) => conditions.compare("run =", integer(run.0)),
            EventFilter::Node(node) => conditions.compare("node =", integer(node.0)),
        }
        if let Some(HistoryCursor(index, position)) = cursor {
            let index = conditions.bind(integer(index));
            let position = conditions.bind(integer(position));
            conditions.add(&format!("(log_index, position) < ({index}, {position})"));
        }
        let limit = limit.clamp(1, PAGE);
        let query = format!(
            "SELECT {} FROM events {} ORDER BY log_index DESC, position DESC LIMIT {}",
            rows::EVENT_COLUMNS,
            conditions.text,
            limit + 1
        );
        let found: Vec<(u64, Event)> = self.inner.readers.read(|db| {
            db.prepare_cached(&query)?
                .query_map(params_from_iter(&conditions.values), rows::read_event)?
                .collect()
        })?;
        let found = page(found, limit, |(position, event)| HistoryCursor(event.index, *position));
        Ok(HistoryPage { items: found.items.into_iter().map(|(_, event)| event).collect(), next: found.next })
    }
}

/// Makes a page of up to `limit` rows. `items` has one row more if there is a next page.
pub(crate) fn page<T>(mut items: Vec<T>, limit: u32, cursor: impl Fn(&T) -> HistoryCursor) -> HistoryPage<T> {
    let more = items.len() > limit as usize;
    items.truncate(limit as usize);
    let next = items.last().filter(|_| more).map(cursor);
    HistoryPage { items, next }
}
