//! Lists runs with filters, newest first.
//!
//! Most lists read the index `runs_by_state`, which has all columns that filters compare and is sorted by run within each
//! state. So a page reads only index entries of the requested states, and stops when it is full.

use std::collections::HashMap;

use rusqlite::types::Value;
use rusqlite::{Connection, OptionalExtension, params_from_iter};
use tidegate_types::event::Ending;
use tidegate_types::ids::RunId;
use tidegate_types::time::WallMicros;

use super::query::{HistoryCursor, HistoryPage, PAGE, QueryConditions, integer, page};
use super::rows::{self, RunRow, ending_name};
use super::{HistoryError, RunHistory};

/// The maximum number of runs that a rare tag or experiment has. The numbers of these runs are read from its own index.
/// For one that is not rare, each run of the list is checked.
const RARE: u32 = 5000;

/// The SQL query for the names of all workspaces, with one index search for each. `SELECT DISTINCT` would read an entry
/// of every run.
const WORKSPACES: &str = "WITH RECURSIVE known (found) AS (
        SELECT min(workspace) FROM runs
        UNION ALL SELECT (SELECT min(workspace) FROM runs WHERE workspace > found) FROM known WHERE found NOTNULL
    ) SELECT found FROM known";

/// Conditions for listing runs. Absent and empty ones match every run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunFilter {
    pub workspace: Option<String>,
    pub experiment: Option<String>,
    pub pool: Option<String>,
    /// Text in the name or the display name. The case of ASCII letters does not matter.
    pub text: Option<String>,
    /// The ways in which a matching run may have ended. An entry `None` matches runs that have not ended.
    pub endings: Vec<Option<Ending>>,
    /// A tag that the run must have, with or without a required value.
    pub tag: Option<(String, Option<String>)>,
    /// The earliest time of submission.
    pub submitted_from: Option<WallMicros>,
    /// The time before which the run must have been submitted.
    pub submitted_before: Option<WallMicros>,
}

impl RunHistory {
    /// Lists runs, the newest first: up to `limit` after `cursor`, and never more than 1000.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn list_runs(
        &self,
        filter: &RunFilter,
        cursor: Option<HistoryCursor>,
        limit: u32,
    ) -> Result<HistoryPage<RunRow>, HistoryError> {
        self.list_runs_except(|_| false, filter, cursor, limit)
    }

    /// Lists runs like [`list_runs`](Self::list_runs), without the runs for which `except` holds.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn list_runs_except(
        &self,
        except: impl Fn(RunId) -> bool,
        filter: &RunFilter,
        cursor: Option<HistoryCursor>,
        limit: u32,
    ) -> Result<HistoryPage<RunRow>, HistoryError> {
        let limit = limit.clamp(1, PAGE);
        let items = self.inner.readers.read(|db| {
            // Use one transaction, so that all queries see the same state.
            let transaction = db.unchecked_transaction()?;
            let (query, values) = list_query(&transaction, filter, cursor)?;
            let mut list = transaction.prepare_cached(&query)?;
            let mut one = transaction.prepare_cached(&run_query("WHERE r.run = ?1"))?;
            let mut found = list.query(params_from_iter(values))?;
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

    /// Returns the numbers of all runs that match `filter`, the newest first.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn find_matching_runs(&self, filter: &RunFilter) -> Result<Vec<RunId>, HistoryError> {
        Ok(self.inner.readers.read(|db| {
            let (query, values) = list_query(db, filter, None)?;
            db.prepare_cached(&query)?
                .query_map(params_from_iter(values), |row| row.get(0).map(RunId))?
                .collect()
        })?)
    }

    /// Returns, for each run that has ended, the microseconds from the start of its first command to its end.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn load_durations(&self) -> Result<HashMap<RunId, u64>, HistoryError> {
        let query = "SELECT run, max(ended - started, 0) FROM runs WHERE started NOTNULL AND ended NOTNULL";
        Ok(self.inner.readers.read(|db| {
            db.prepare_cached(query)?.query_map([], |row| Ok((RunId(row.get(0)?), row.get(1)?)))?.collect()
        })?)
    }

    /// Returns the runs among `runs` that match `filter`, in the same order: up to `limit`, and never more than 1000.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn filter_runs(
        &self,
        runs: &[RunId],
        filter: &RunFilter,
        limit: u32,
    ) -> Result<HistoryPage<RunRow>, HistoryError> {
        let limit = limit.clamp(1, PAGE);
        let mut conditions = conditions(filter);
        add_endings(&mut conditions, &filter.endings);
        let run = conditions.bind(0);
        conditions.add(&format!("r.run = {run}"));
        let items = self.inner.readers.read(|db| {
            // Without a transaction, each query would lock the database anew.
            let transaction = db.unchecked_transaction()?;
            let mut one = transaction.prepare_cached(&run_query(&conditions.text))?;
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

/// Builds an SQL query for the numbers of the matching runs, newest first, and returns it with its parameters.
pub(crate) fn list_query(
    db: &Connection,
    filter: &RunFilter,
    cursor: Option<HistoryCursor>,
) -> rusqlite::Result<(String, Vec<Value>)> {
    let mut conditions = conditions(filter);
    if let Some(cursor) = cursor {
        conditions.compare("r.run <", integer(cursor.run().0));
    }
    for subquery in [build_tag_query, build_experiment_query] {
        if is_rare(db, filter, subquery)?
            && let Some(runs) = subquery(filter, &mut conditions)
        {
            conditions.add(&format!("r.run IN ({runs})"));
            add_endings(&mut conditions, &filter.endings);
            // Without `NOT INDEXED`, SQLite may scan an index instead of looking up these few runs.
            let query =
                format!("SELECT r.run FROM runs AS r NOT INDEXED {} ORDER BY r.run DESC", conditions.text);
            return Ok((query, conditions.values));
        }
    }
    Ok((build_endings_query(&filter.endings, &conditions.text), conditions.values))
}

/// Builds an SQL query for the numbers of runs with these `endings`, newest first. SQLite merges one sorted list for
/// each ending, and reads no more of them than the caller takes.
fn build_endings_query(endings: &[Option<Ending>], conditions: &str) -> String {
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

fn add_endings(conditions: &mut QueryConditions, endings: &[Option<Ending>]) {
    if !endings.is_empty() {
        let endings: Vec<String> = endings.iter().map(ending_condition).collect();
        conditions.add(&format!("({})", endings.join(" OR ")));
    }
}

fn ending_condition(ending: &Option<Ending>) -> String {
    match ending {
        None => "r.ending IS NULL".to_owned(),
        Some(ending) => format!("r.ending = '{}'", ending_name(*ending)),
    }
}

/// Returns the SQL conditions of `filter`, except for the endings.
fn conditions(filter: &RunFilter) -> QueryConditions {
    let mut conditions = QueryConditions::default();
    for (column, wanted) in
        [("workspace", &filter.workspace), ("experiment", &filter.experiment), ("pool", &filter.pool)]
    {
        if let Some(wanted) = wanted {
            conditions.compare(&format!("r.{column} ="), wanted.clone());
        }
    }
    if let Some(text) = &filter.text {
        let text = conditions.bind(text.to_ascii_lowercase());
        conditions.add(&format!("(instr(lower(r.name), {text}) OR instr(lower(r.display_name), {text}))"));
    }
    if let Some(tagged) = build_tag_query(filter, &mut conditions) {
        conditions.add(&format!("EXISTS ({tagged} AND t.run = r.run)"));
    }
    if let Some(from) = filter.submitted_from {
        conditions.compare("r.submitted >=", integer(from.0));
    }
    if let Some(before) = filter.submitted_before {
        conditions.compare("r.submitted <", integer(before.0));
    }
    conditions
}

/// A function that builds a query for the runs that meet one condition, and adds its parameters. It returns `None` if
/// the filter does not have that condition.
type RunSubquery = fn(&RunFilter, &mut QueryConditions) -> Option<String>;

fn build_tag_query(filter: &RunFilter, parameters: &mut QueryConditions) -> Option<String> {
    let (key, value) = filter.tag.clone()?;
    let key = parameters.bind(key);
    let value = value.map(|value| format!(" AND t.value = {}", parameters.bind(value))).unwrap_or_default();
    Some(format!("SELECT t.run FROM tags t WHERE t.key = {key}{value}"))
}

fn build_experiment_query(filter: &RunFilter, parameters: &mut QueryConditions) -> Option<String> {
    let experiment = parameters.bind(filter.experiment.clone()?);
    let workspaces = filter.workspace.clone().map_or(WORKSPACES.to_owned(), |name| parameters.bind(name));
    Some(format!(
        "SELECT e.run FROM runs e WHERE e.workspace IN ({workspaces}) AND e.experiment = {experiment}"
    ))
}

fn is_rare(db: &Connection, filter: &RunFilter, subquery: RunSubquery) -> rusqlite::Result<bool> {
    let mut parameters = QueryConditions::default();
    let Some(runs) = subquery(filter, &mut parameters) else { return Ok(false) };
    let mut beyond = db.prepare_cached(&format!("{runs} LIMIT 1 OFFSET {RARE}"))?;
    Ok(!beyond.exists(params_from_iter(parameters.values))?)
}
