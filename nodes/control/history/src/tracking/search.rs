//! Finds tracked runs by a filter, and sorts them. Reads only the values that the filter and the order name, and no
//! points.

use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, OptionalExtension, Row, params_from_iter};
use tidegate_types::ids::RunId;

use super::item::{self, JOBS};
use super::listing::{self, IndexedOrder};
use super::{
    ItemValues, KeyKind, PointSummary, SearchFilter, SearchKey, SearchOrder, SearchValue, TrackedItem,
    ValueKind, values,
};
use crate::inputs::{INPUT_PREFIX, IS_INPUT};
use crate::rows::unpack;
use crate::{HistoryError, RunHistory};
use tidegate_store::cancellation;

/// The set of runs that a search covers. A condition that is `None` matches every run.
#[derive(Clone, Debug, Default)]
pub struct RunScope {
    pub workspace: String,
    /// The ids of the experiments to search.
    pub experiments: Option<Vec<String>>,
    pub experiment_name: Option<String>,
    /// The jobs whose runs are searched.
    pub jobs: Option<Vec<RunId>>,
    pub is_deleted: Option<bool>,
    /// Whether to include the jobs to which nothing was logged.
    pub with_silent_jobs: bool,
    /// A text that the run's name or its job's name must contain, ignoring case.
    pub text: Option<String>,
}

impl RunScope {
    fn admits_name(&self, name: &str) -> bool {
        self.text.as_ref().is_none_or(|text| name.to_lowercase().contains(&text.to_lowercase()))
    }

    fn admits_names_of(&self, run: &TrackedItem) -> bool {
        self.admits_name(&run.name) || run.job.as_ref().is_some_and(|job| self.admits_name(&job.name))
    }
}

/// The SQL conditions of a query, and the values of their parameters.
#[derive(Default)]
struct ScopeConditions(String, Vec<Value>);

impl ScopeConditions {
    fn and(mut self, column: &str, value: Option<impl Into<Value>>) -> ScopeConditions {
        if let Some(value) = value {
            self.0 += &format!(" AND {column} = ?");
            self.1.push(value.into());
        }
        self
    }

    /// Adds the condition that `column` is one of `jobs`, unless `jobs` is `None`. The jobs are passed as one JSON
    /// array, because a sweep can have more trials than a statement has variables.
    fn and_among(mut self, column: &str, jobs: Option<&[RunId]>) -> ScopeConditions {
        if let Some(jobs) = jobs {
            self.0 += &format!(" AND {column} IN (SELECT value FROM json_each(?))");
            self.1.push(serde_json::Value::from_iter(jobs.iter().map(|job| job.0)).to_string().into());
        }
        self
    }
}

/// A candidate run of a search. Most candidates are not on the requested page, so the whole item is read only if the
/// search needs it.
struct SearchedRun {
    row: i64,
    started: i64,
    key: String,
    item: Option<Box<TrackedItem>>,
    /// The values of the order's keys, followed by those of the filter's other keys.
    values: Vec<Option<SearchValue>>,
}

impl SearchedRun {
    fn job(&self) -> Option<RunId> {
        Some(self.item.as_ref()?.job.as_ref()?.run)
    }

    fn whole(item: TrackedItem, values: Vec<Option<SearchValue>>) -> SearchedRun {
        let row = item.id;
        let started = item.started;
        let key = item.key.clone();
        SearchedRun { row, started, key, item: Some(Box::new(item)), values }
    }
}

impl RunHistory {
    /// Returns one page of the runs in `scope` that match `filter`, sorted by `order` and then newest first. Also
    /// returns the offset of the next page, if there is one.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn search_runs(
        &self,
        scope: &RunScope,
        filter: &SearchFilter,
        order: &SearchOrder,
        (offset, size): (usize, usize),
    ) -> Result<(Vec<TrackedItem>, Option<usize>), HistoryError> {
        let (runs, count) = self.search_and_count_runs(scope, filter, order, (offset, size))?;
        let end = offset.saturating_add(size);
        Ok((runs, (count > end).then_some(end)))
    }

    /// Returns the same page as [`search_runs`](Self::search_runs), and the total number of matching runs.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn search_and_count_runs(
        &self,
        scope: &RunScope,
        filter: &SearchFilter,
        order: &SearchOrder,
        page: (usize, usize),
    ) -> Result<(Vec<TrackedItem>, usize), HistoryError> {
        self.search_index(scope, filter, order, page)
            .map_or_else(|| self.scan_runs(scope, filter, order, page), Ok)
    }

    /// Answers a search from the index. Returns `None` if the index has no such list, or cannot be used.
    pub(crate) fn search_index(
        &self,
        scope: &RunScope,
        filter: &SearchFilter,
        order: &SearchOrder,
        page: (usize, usize),
    ) -> Option<(Vec<TrackedItem>, usize)> {
        let order = IndexedOrder::find(scope, filter, order)?;
        self.use_index(|history, index| listing::read_page(history, index, scope, order, page))
    }

    /// Answers a search by reading all runs in `scope`.
    pub(crate) fn scan_runs(
        &self,
        scope: &RunScope,
        filter: &SearchFilter,
        order: &SearchOrder,
        (offset, size): (usize, usize),
    ) -> Result<(Vec<TrackedItem>, usize), HistoryError> {
        let mut keys = order.keys();
        let end = offset.saturating_add(size);
        keys.extend(filter.keys().into_iter().filter(|key| !order.keys().contains(key)));
        // Jobs submitted in one batch share a start time. Job lists break the tie by newest job first, whereas MLflow
        // sorts by ID.
        let job = |run: &SearchedRun| run.job().filter(|_| scope.with_silent_jobs);
        let compare = |a: &SearchedRun, b: &SearchedRun| {
            order
                .compare(&a.values, &b.values)
                .then(b.started.cmp(&a.started))
                .then_with(|| job(b).cmp(&job(a)))
                .then_with(|| a.key.cmp(&b.key))
        };
        let sorted_by = order.keys().len();
        let mut found = Vec::new();
        let mut count = 0;
        self.read_at_once(|db| {
            let mut visit = |mut run: SearchedRun| {
                if filter.matches(&|key| run.values[keys.iter().position(|known| *known == key)?].clone()) {
                    count += 1;
                    run.values.truncate(sorted_by);
                    found.push(run);
                }
                if found.len() / 2 > end {
                    found.select_nth_unstable_by(end, compare);
                    found.truncate(end);
                }
            };
            visit_stored(db, scope, &keys, &mut visit)?;
            if let Some(candidates) = select_silent_jobs(filter).filter(|_| scope.with_silent_jobs) {
                visit_silent_jobs(db, scope, &candidates, &keys, &mut visit)?;
            }
            found.sort_unstable_by(compare);
            let page = found.drain(..).skip(offset).take(size);
            let page =
                page.map(|run| run.item.map_or_else(|| item::run_in_row(db, run.row), |item| Ok(*item)));
            Ok((page.collect::<Result<_, _>>()?, count))
        })
    }
}

/// Calls `visit` for each run in `scope` that has a row, with its values for `keys`. One query reads the values of all
/// keys, each in a column from the fifth on.
fn visit_stored(
    db: &Connection,
    scope: &RunScope,
    keys: &[&SearchKey],
    visit: &mut impl FnMut(SearchedRun),
) -> rusqlite::Result<()> {
    let column = |(key, number): (&&SearchKey, u32)| {
        let kind = match key.kind {
            KeyKind::Param => ValueKind::Param,
            KeyKind::Tag => ValueKind::Tag,
            _ => ValueKind::Metric,
        };
        let logged = format!(
            "(SELECT data FROM tracked_values WHERE item = t.id AND kind = {} AND key = ?{number})",
            kind as u8
        );
        if kind != ValueKind::Param {
            return format!(", {logged}");
        }
        format!(
            ", coalesce({logged}, (SELECT CAST(value AS BLOB) FROM tags
                 WHERE t.fence IS NULL AND run = t.job AND key = '{INPUT_PREFIX}' || ?{number}))"
        )
    };
    let columns: String = keys.iter().zip(1..).map(column).collect();
    let needs_item = scope.text.is_some()
        || keys.iter().any(|key| matches!(key.kind, KeyKind::Attribute | KeyKind::Dataset));
    // Force the index, because the index on IDs would access the tables in random order.
    let index = if scope.jobs.is_some() { "tracked_by_job" } else { "tracked_by_experiment" };
    let experiments =
        scope.experiments.as_ref().map_or(vec![None], |ids| ids.iter().cloned().map(Some).collect());
    for experiment in experiments {
        cancellation::check()?;
        let names = keys.iter().map(|key| key.name.clone().into()).collect();
        let ScopeConditions(conditions, values) = ScopeConditions(String::new(), names)
            .and("workspace", Some(scope.workspace.clone()))
            .and("experiment", experiment)
            .and(
                "(SELECT name FROM tracked WHERE workspace = t.workspace AND kind = 0 AND key = t.experiment)",
                scope.experiment_name.clone(),
            )
            .and_among("job", scope.jobs.as_deref())
            .and("deleted", scope.is_deleted);
        let mut query = db.prepare(&format!(
            "SELECT id, started, key, job IS NOT NULL {columns} FROM tracked t INDEXED BY {index} WHERE kind = 1 {conditions}"
        ))?;
        let mut rows = query.query(params_from_iter(values))?;
        while let Some(row) = rows.next()? {
            cancellation::check()?;
            let id = row.get(0)?;
            // Load the whole item for a run that belongs to a job, because its start time comes from the job.
            let item =
                (needs_item || row.get::<_, bool>(3)?).then(|| item::run_in_row(db, id)).transpose()?;
            if item.as_ref().is_some_and(|item| !scope.admits_names_of(item)) {
                continue;
            }
            let values = keys.iter().zip(4..).map(|(key, at)| read_value(db, item.as_ref(), key, row, at));
            let values = values.collect::<Result<_, _>>()?;
            visit(match item {
                Some(item) => SearchedRun::whole(item, values),
                None => SearchedRun { row: id, started: row.get(1)?, key: row.get(2)?, item: None, values },
            });
        }
    }
    Ok(())
}

/// Returns an SQL condition for the jobs that may match `filter` although nothing was logged to them. Returns `None` if
/// no such job can match.
fn select_silent_jobs(filter: &SearchFilter) -> Option<String> {
    let compares = |kind| filter.keys().iter().any(|key| key.kind == kind);
    if compares(KeyKind::Attribute) || compares(KeyKind::Tag) || filter.matches(&|_| None) {
        return Some("TRUE".to_owned());
    }
    compares(KeyKind::Param).then(|| format!("EXISTS (SELECT 1 FROM tags WHERE run = r.run AND {IS_INPUT})"))
}

/// Calls `visit` for each job in `scope` that meets the SQL condition `candidates` and to which nothing was logged. The
/// only values of these jobs are their attributes, and the tags and inputs of their specifications.
fn visit_silent_jobs(
    db: &Connection,
    scope: &RunScope,
    candidates: &str,
    keys: &[&SearchKey],
    visit: &mut impl FnMut(SearchedRun),
) -> rusqlite::Result<()> {
    let ScopeConditions(conditions, values) = ScopeConditions::default()
        .and("r.workspace", Some(scope.workspace.clone()))
        .and("r.experiment", scope.experiment_name.clone())
        .and_among("r.run", scope.jobs.as_deref());
    let mut query = db.prepare_cached(&format!(
        "{JOBS} WHERE {candidates}
         AND NOT EXISTS (SELECT 1 FROM tracked t WHERE t.job = r.run AND t.fence IS NULL) {conditions}"
    ))?;
    let mut tag = db.prepare_cached("SELECT coalesce(value, '') FROM tags WHERE run = ?1 AND key = ?2")?;
    let mut rows = query.query(params_from_iter(values))?;
    while let Some(row) = rows.next()? {
        cancellation::check()?;
        // Check the names first, because reading a job's state takes another query.
        let name: String = row.get(0)?;
        let display_name: Option<String> = row.get(7)?;
        if !scope.admits_name(&name) && !display_name.is_some_and(|name| scope.admits_name(&name)) {
            continue;
        }
        let run = item::read_unopened(db, row, None)?;
        let job = run.job.as_ref().map(|job| job.run.0);
        let mut load_tag =
            |key: &str| tag.query_row((job, key), |row| row.get(0).map(SearchValue::Text)).optional();
        let values = keys.iter().map(|key| match key.kind {
            KeyKind::Attribute => Ok(attribute(&run, &key.name)),
            KeyKind::Tag => load_tag(&key.name),
            KeyKind::Param => load_tag(&format!("{INPUT_PREFIX}{}", key.name)),
            _ => Ok(None),
        });
        let values = values.collect::<Result<_, _>>()?;
        visit(SearchedRun::whole(run, values));
    }
    Ok(())
}

fn read_value(
    db: &Connection,
    run: Option<&TrackedItem>,
    key: &SearchKey,
    row: &Row<'_>,
    column: usize,
) -> rusqlite::Result<Option<SearchValue>> {
    let metric = || unpack::<PointSummary>(row, column);
    Ok(Some(match (key.kind, run) {
        (KeyKind::Attribute, Some(run)) => return Ok(attribute(run, &key.name)),
        (KeyKind::Dataset, Some(run)) => {
            let all = ItemValues::read(db, run)?;
            let fields = all.datasets().filter_map(|[name, digest, context]| match key.name.as_str() {
                "name" => name,
                "digest" => digest,
                _ => context,
            });
            SearchValue::AnyOf(fields.collect())
        }
        _ if row.get_ref(column)? == ValueRef::Null => return Ok(None),
        (KeyKind::Metric, _) => SearchValue::Number(metric()?.last.value),
        (KeyKind::MetricMin, _) => SearchValue::Number(metric()?.min),
        (KeyKind::MetricMax, _) => SearchValue::Number(metric()?.max),
        _ => SearchValue::Text(values::text(row, column)?),
    }))
}

fn attribute(run: &TrackedItem, name: &str) -> Option<SearchValue> {
    let text = match name {
        "start_time" => return Some(SearchValue::Number(run.started as f64)),
        "end_time" => return run.ended.map(|ended| SearchValue::Number(ended as f64)),
        "duration" => {
            return run.ended.map(|ended| SearchValue::Number((ended as f64 - run.started as f64) / 1000.0));
        }
        "run_id" => &run.key,
        "run_name" => &run.name,
        "status" => &run.status,
        "user_id" => &run.user,
        "artifact_uri" => &run.location,
        "experiment" => &run.experiment_name,
        _ => return None,
    };
    Some(SearchValue::Text(text.clone()))
}
