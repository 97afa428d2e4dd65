//! Finds tracked runs by a filter, and sorts them. Only the values that these name are read, and no point.

use rusqlite::types::Value;
use rusqlite::{Connection, params_from_iter};
use tidegate_scheduler::ids::RunId;

use super::item::{self, JOBS, STORED};
use super::{
    ItemKind, ItemValues, KeyKind, PointSummary, SearchFilter, SearchKey, SearchOrder, SearchSchema,
    SearchValue, TrackedItem, ValueKind, values,
};
use crate::history::query::integer;
use crate::history::rows::unpack;
use crate::history::{HistoryError, RunHistory};

/// What filters and orders of runs may name.
pub const RUN_SCHEMA: SearchSchema = SearchSchema {
    texts: &["run_id", "run_name", "status", "user_id", "artifact_uri", "experiment"],
    numbers: &["start_time", "end_time"],
    aliases: &[
        ("created", "start_time"),
        ("Created", "start_time"),
        ("name", "run_name"),
        ("run name", "run_name"),
        ("Run name", "run_name"),
        ("Run Name", "run_name"),
    ],
    kinds: &[
        KeyKind::Metric,
        KeyKind::MetricMin,
        KeyKind::MetricMax,
        KeyKind::Param,
        KeyKind::Tag,
        KeyKind::Dataset,
    ],
};

/// Which runs are searched. Absent conditions match every run.
#[derive(Clone, Debug, Default)]
pub struct RunScope {
    pub workspace: Option<String>,
    /// The ids of experiments.
    pub experiments: Option<Vec<String>>,
    pub experiment_name: Option<String>,
    /// Only the runs that belong to this job.
    pub job: Option<RunId>,
    pub is_deleted: Option<bool>,
    /// Only the own runs of jobs.
    pub only_jobs: bool,
    /// Also the jobs to which nothing was logged.
    pub with_silent_jobs: bool,
}

/// A query's conditions with their values.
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
}

impl RunHistory {
    /// All runs of the scope that match the filter, in this order, and then the newest first.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn search_runs(
        &self,
        scope: &RunScope,
        filter: &SearchFilter,
        order: &SearchOrder,
    ) -> Result<Vec<TrackedItem>, HistoryError> {
        let (filter_keys, order_keys) = (filter.keys(), order.keys());
        let mut found = Vec::new();
        self.read_at_once(|db| {
            visit_scope(db, scope, |run| {
                let read = |keys: &[&SearchKey]| {
                    keys.iter().map(|key| value(db, &run, key)).collect::<Result<Vec<_>, _>>()
                };
                let values = read(&filter_keys)?;
                if filter.matches(&|key| values[filter_keys.iter().position(|own| *own == key)?].clone()) {
                    found.push((read(&order_keys)?, Box::new(run)));
                }
                Ok(())
            })
        })?;
        found.sort_unstable_by(|(a, one), (b, other)| {
            order.compare(a, b).then(other.started.cmp(&one.started)).then_with(|| one.key.cmp(&other.key))
        });
        Ok(found.into_iter().map(|(_, run)| *run).collect())
    }
}

fn visit_scope(
    db: &Connection,
    scope: &RunScope,
    mut visit: impl FnMut(TrackedItem) -> rusqlite::Result<()>,
) -> rusqlite::Result<()> {
    let job = scope.job.map(|job| integer(job.0));
    let experiments =
        scope.experiments.as_ref().map_or(vec![None], |ids| ids.iter().cloned().map(Some).collect());
    for experiment in experiments {
        let ScopeConditions(conditions, values) = ScopeConditions::default()
            .and("t.workspace", scope.workspace.clone())
            .and("t.experiment", experiment)
            .and("x.name", scope.experiment_name.clone())
            .and("t.job", job)
            .and("t.deleted", scope.is_deleted)
            .and("(t.job IS NOT NULL AND t.fence IS NULL)", scope.only_jobs.then_some(true));
        let mut query = db.prepare_cached(&format!("{STORED} WHERE t.kind = 1 {conditions}"))?;
        let runs = query.query_map(params_from_iter(values), |row| item::stored(db, ItemKind::Run, row))?;
        runs.into_iter().try_for_each(|run| visit(run?))?;
    }
    if scope.with_silent_jobs {
        let ScopeConditions(conditions, values) = ScopeConditions::default()
            .and("r.workspace", scope.workspace.clone())
            .and("r.experiment", scope.experiment_name.clone())
            .and("r.run", job);
        let mut query = db.prepare_cached(&format!(
            "{JOBS} WHERE NOT EXISTS (SELECT 1 FROM tracked t WHERE t.job = r.run AND t.fence IS NULL) {conditions}"
        ))?;
        let runs = query.query_map(params_from_iter(values), |row| item::unopened(db, row, None))?;
        runs.into_iter().try_for_each(|run| visit(run?))?;
    }
    Ok(())
}

fn value(db: &Connection, run: &TrackedItem, key: &SearchKey) -> rusqlite::Result<Option<SearchValue>> {
    let name = key.name.as_str();
    let text =
        |kind| Ok(values::get(db, (run.id, kind, name), |row| values::text(row, 0))?.map(SearchValue::Text));
    let metric = |part: fn(PointSummary) -> f64| {
        Ok(values::get(db, (run.id, ValueKind::Metric, name), |row| unpack(row, 0))?
            .map(part)
            .map(SearchValue::Number))
    };
    match key.kind {
        KeyKind::Attribute => Ok(attribute(run, name)),
        // A job to which nothing was logged has the tags of its specification.
        KeyKind::Tag if !run.is_stored() => {
            let mut query =
                db.prepare_cached("SELECT coalesce(value, '') FROM tags WHERE run = ?1 AND key = ?2")?;
            let job = run.job.as_ref().map(|job| job.run.0);
            query.query_map((job, name), |row| row.get(0).map(SearchValue::Text))?.next().transpose()
        }
        _ if !run.is_stored() => Ok(None),
        KeyKind::Metric => metric(|summary| summary.last.value),
        KeyKind::MetricMin => metric(|summary| summary.min),
        KeyKind::MetricMax => metric(|summary| summary.max),
        KeyKind::Param => text(ValueKind::Param),
        KeyKind::Tag => text(ValueKind::Tag),
        KeyKind::Dataset => {
            let all = ItemValues::read(db, run.id)?;
            let fields = all.datasets().filter_map(|[own_name, digest, context]| match name {
                "name" => own_name,
                "digest" => digest,
                _ => context,
            });
            Ok(Some(SearchValue::AnyOf(fields.collect())))
        }
    }
}

fn attribute(run: &TrackedItem, name: &str) -> Option<SearchValue> {
    let text = match name {
        "start_time" => return Some(SearchValue::Number(run.started as f64)),
        "end_time" => return run.ended.map(|ended| SearchValue::Number(ended as f64)),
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
