//! Lists runs with filters, newest first.
//!
//! Every list reads the index `runs_by_state`, which has all columns that filters compare and is sorted by run within each
//! state. So a page reads only index entries of the requested states, and stops when it is full.

use std::collections::HashMap;

use rusqlite::types::Value;
use rusqlite::{Connection, OptionalExtension, params_from_iter};
use tidegate_scheduler::event::Ending;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::time::WallMicros;

use super::query::{HistoryCursor, HistoryPage, PAGE, QueryConditions, integer, page};
use super::rows::{self, RunRow, ending_name};
use super::{HistoryError, RunHistory};

/// A tag is rare if at most this many runs have it. Their numbers are read from the index of tags. For other tags, each run
/// of the list is checked, which finds enough runs soon.
const RARE: u32 = 5000;

/// Conditions for listing runs. Absent and empty ones match every run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunFilter {
    pub workspace: Option<String>,
    pub experiment: Option<String>,
    pub pool: Option<String>,
    /// Text in the name or the display name. The case of ASCII letters does not matter.
    pub text: Option<String>,
    /// How the run ended, in one of these ways; `None` matches runs that have not ended.
    pub endings: Vec<Option<Ending>>,
    /// A tag, with or without its value.
    pub tag: Option<(String, Option<String>)>,
    /// The earliest time of submission.
    pub submitted_from: Option<WallMicros>,
    /// The submission must be before this time.
    pub submitted_before: Option<WallMicros>,
}

impl RunHistory {
    /// Lists runs, the newest first: up to `limit` after `cursor`, and never more than 1000.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn runs(
        &self,
        filter: &RunFilter,
        cursor: Option<HistoryCursor>,
        limit: u32,
    ) -> Result<HistoryPage<RunRow>, HistoryError> {
        self.runs_except(|_| false, filter, cursor, limit)
    }

    /// As [`runs`](Self::runs), without the runs for which `except` holds.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn runs_except(
        &self,
        except: impl Fn(RunId) -> bool,
        filter: &RunFilter,
        cursor: Option<HistoryCursor>,
        limit: u32,
    ) -> Result<HistoryPage<RunRow>, HistoryError> {
        let limit = limit.clamp(1, PAGE);
        let items = self.inner.readers.read(|db| {
            // One transaction, so that all queries see the same state.
            let transaction = db.unchecked_transaction()?;
            let mut conditions = conditions(filter, has_rare_tag(&transaction, filter)?);
            if let Some(cursor) = cursor {
                conditions.compare("r.run <", integer(cursor.run().0));
            }
            let mut list = transaction.prepare_cached(&list_query(&filter.endings, &conditions.text))?;
            let mut one = transaction.prepare_cached(&run_query("WHERE r.run = ?1"))?;
            let mut found = list.query(params_from_iter(&conditions.values))?;
            let mut items = Vec::new();
            while items.len() <= limit as usize
                && let Some(row) = found.next()?
            {
                let run = RunId(row.get(0)?);
                if !except(run) {
                    items.push(one.query_row([run.0], rows::run)?);
                }
            }
            Ok(items)
        })?;
        Ok(page(items, limit, |row| HistoryCursor::after(row.run)))
    }

    /// The numbers of all runs that match the filter, the newest first.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn matching_runs(&self, filter: &RunFilter) -> Result<Vec<RunId>, HistoryError> {
        Ok(self.inner.readers.read(|db| {
            let conditions = conditions(filter, has_rare_tag(db, filter)?);
            let mut list = db.prepare_cached(&list_query(&filter.endings, &conditions.text))?;
            list.query_map(params_from_iter(&conditions.values), |row| row.get(0).map(RunId))?.collect()
        })?)
    }

    /// For each run that has ended: the microseconds from the start of its first command to its end.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn durations(&self) -> Result<HashMap<RunId, u64>, HistoryError> {
        let query = "SELECT run, max(ended - started, 0) FROM runs WHERE started NOTNULL AND ended NOTNULL";
        Ok(self.inner.readers.read(|db| {
            db.prepare_cached(query)?.query_map([], |row| Ok((RunId(row.get(0)?), row.get(1)?)))?.collect()
        })?)
    }

    /// The runs among `runs` that match the filter, in the same order: up to `limit`, and never more than 1000.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn runs_among(
        &self,
        runs: &[RunId],
        filter: &RunFilter,
        limit: u32,
    ) -> Result<HistoryPage<RunRow>, HistoryError> {
        let limit = limit.clamp(1, PAGE);
        let mut conditions = conditions(filter, false);
        if !filter.endings.is_empty() {
            let endings: Vec<String> = filter.endings.iter().map(ending_condition).collect();
            conditions.add(&format!("({})", endings.join(" OR ")));
        }
        let run = conditions.value(0);
        conditions.add(&format!("r.run = {run}"));
        let items = self.inner.readers.read(|db| {
            let mut one = db.prepare_cached(&run_query(&conditions.text))?;
            let mut items = Vec::new();
            for run in runs {
                if let Some(value) = conditions.values.last_mut() {
                    *value = Value::from(integer(run.0));
                }
                items.extend(one.query_row(params_from_iter(&conditions.values), rows::run).optional()?);
                if items.len() > limit as usize {
                    break;
                }
            }
            Ok(items)
        })?;
        Ok(page(items, limit, |row| HistoryCursor::after(row.run)))
    }
}

fn run_query(conditions: &str) -> String {
    format!("SELECT {} FROM {} {conditions}", rows::RUN_COLUMNS, rows::RUN_TABLES)
}

/// A query for the numbers of runs with these endings, newest first. SQLite merges one sorted list for each ending, and reads
/// no more of them than the caller takes.
pub(super) fn list_query(endings: &[Option<Ending>], conditions: &str) -> String {
    let all = [None, Some(Ending::Completed), Some(Ending::Failed), Some(Ending::Canceled)];
    let wanted = all.iter().filter(|ending| endings.is_empty() || endings.contains(ending));
    let before = if conditions.is_empty() { "WHERE" } else { "AND" };
    let lists = wanted.map(|ending| {
        format!(
            "SELECT r.run FROM runs AS r INDEXED BY runs_by_state {conditions} {before} {}",
            ending_condition(ending)
        )
    });
    format!("{} ORDER BY run DESC", lists.collect::<Vec<_>>().join(" UNION ALL "))
}

fn ending_condition(ending: &Option<Ending>) -> String {
    match ending {
        None => "r.ending IS NULL".to_owned(),
        Some(ending) => format!("r.ending = '{}'", ending_name(*ending)),
    }
}

/// The conditions of a filter, except for the endings.
fn conditions(filter: &RunFilter, has_rare_tag: bool) -> QueryConditions {
    let mut conditions = QueryConditions::default();
    for (column, wanted) in
        [("workspace", &filter.workspace), ("experiment", &filter.experiment), ("pool", &filter.pool)]
    {
        if let Some(wanted) = wanted {
            conditions.compare(&format!("r.{column} ="), wanted.clone());
        }
    }
    if let Some(text) = &filter.text {
        let text = conditions.value(text.to_ascii_lowercase());
        conditions.add(&format!("(instr(lower(r.name), {text}) OR instr(lower(r.display_name), {text}))"));
    }
    if let Some((key, value)) = &filter.tag {
        let key = conditions.value(key.clone());
        let value = value.as_ref().map(|value| conditions.value(value.clone()));
        let value = value.map_or(String::new(), |value| format!(" AND t.value = {value}"));
        conditions.add(&if has_rare_tag {
            format!("r.run IN (SELECT t.run FROM tags t WHERE t.key = {key}{value})")
        } else {
            format!("EXISTS (SELECT 1 FROM tags t WHERE t.run = r.run AND t.key = {key}{value})")
        });
    }
    if let Some(from) = filter.submitted_from {
        conditions.compare("r.submitted >=", integer(from.0));
    }
    if let Some(before) = filter.submitted_before {
        conditions.compare("r.submitted <", integer(before.0));
    }
    conditions
}

fn has_rare_tag(db: &Connection, filter: &RunFilter) -> rusqlite::Result<bool> {
    let Some((key, value)) = &filter.tag else { return Ok(false) };
    let value_is = if value.is_some() { "value = ?2" } else { "?2 IS NULL" };
    let query =
        format!("SELECT count(*) FROM (SELECT 1 FROM tags WHERE key = ?1 AND {value_is} LIMIT {})", RARE + 1);
    let runs: u32 = db.prepare_cached(&query)?.query_row((key, value), |row| row.get(0))?;
    Ok(runs <= RARE)
}
