//! Answers the common lists of tracked runs from [the index](crate::index), at a cost that depends only on the
//! page: the newest runs, a sort by one metric, and the experiments.

mod update;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use rusqlite::{Connection, OptionalExtension};

use super::item::{self, JOBS};
use super::{ExperimentRow, KeyKind, RunScope, SearchFilter, SearchOrder, TrackedItem};

pub(crate) use update::update_lists;

/// The metric that every run has, with the value 0. Sorting by it gives the newest run first.
const NO_METRIC: i64 = 0;

/// The kind of a list. The discriminants are stored in the index.
#[derive(Clone, Copy)]
enum RunListKind {
    Workspace = 0,
    /// The runs with a row in one experiment. The list's name is the experiment's id, which a renaming keeps.
    Stored = 1,
    /// The jobs that name one experiment, and have logged nothing.
    Silent = 2,
}

/// An order that the index has.
#[derive(Clone, Copy)]
pub(super) enum IndexedOrder<'a> {
    Newest,
    Metric { name: &'a str, is_descending: bool },
}

impl<'a> IndexedOrder<'a> {
    /// Returns the order in which the index answers a search, or `None` if the search has to read all runs in its scope.
    pub(super) fn find(
        scope: &RunScope,
        filter: &SearchFilter,
        order: &'a SearchOrder,
    ) -> Option<IndexedOrder<'a>> {
        let is_whole_list = scope.with_silent_jobs
            && scope.is_deleted == Some(false)
            && scope.experiments.is_none()
            && scope.jobs.is_none()
            && scope.text.as_ref().is_none_or(String::is_empty);
        if !is_whole_list || !filter.keys().is_empty() {
            return None;
        }
        match order.clauses() {
            [] => Some(IndexedOrder::Newest),
            [(key, true)] if key.kind == KeyKind::Attribute && key.name == "start_time" => {
                Some(IndexedOrder::Newest)
            }
            [(key, is_descending)] if key.kind == KeyKind::Metric => {
                Some(IndexedOrder::Metric { name: &key.name, is_descending: *is_descending })
            }
            _ => None,
        }
    }
}

/// A run in a list. Runs with the same value sort by these fields.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RankedRun {
    started: Reverse<i64>,
    job: Reverse<i64>,
    key: String,
    id: i64,
}

/// Returns one page of the runs of the workspace or experiment in `scope`, and the number of all of them.
pub(super) fn read_page(
    history: &Connection,
    index: &Connection,
    scope: &RunScope,
    order: IndexedOrder<'_>,
    (offset, size): (usize, usize),
) -> rusqlite::Result<(Vec<TrackedItem>, usize)> {
    let mut wanted = Vec::new();
    match &scope.experiment_name {
        None => wanted.push((RunListKind::Workspace, String::new())),
        Some(name) => {
            let experiment = item::find_experiment(history, &scope.workspace, name)?;
            wanted.extend(experiment.map(|found| (RunListKind::Stored, found.key)));
            wanted.push((RunListKind::Silent, name.clone()));
        }
    }
    let mut query = index
        .prepare_cached("SELECT id, runs FROM lists WHERE workspace = ?1 AND kind = ?2 AND name = ?3")?;
    let mut lists: Vec<(i64, usize)> = Vec::new();
    for (kind, name) in wanted {
        lists.extend(
            query
                .query_row((&scope.workspace, kind as u8, name), |row| <(i64, usize)>::try_from(row))
                .optional()?,
        );
    }
    let count: usize = lists.iter().map(|(_, runs)| runs).sum();
    let end = offset.saturating_add(size).min(count);

    let mut ids = Vec::new();
    // Jobs that have logged nothing have no metric, so only the first list can have it.
    if let (IndexedOrder::Metric { name, is_descending }, Some((list, _))) = (order, lists.first()) {
        ids = rank_by_metric(index, *list, name, is_descending, end)?;
    }
    if ids.len() < end {
        let mut newest = Vec::new();
        for (list, _) in lists {
            newest.extend(list_tied(index, [list, NO_METRIC, 0], end)?);
        }
        newest.sort_unstable();
        let ranked: HashSet<i64> = ids.iter().copied().collect();
        ids.extend(newest.into_iter().map(|run| run.id).filter(|id| !ranked.contains(id)));
    }
    let page = ids.into_iter().take(end).skip(offset).map(|id| load_run(history, id));
    Ok((page.collect::<Result<_, _>>()?, count))
}

/// Returns up to `limit` runs of `list` that have the metric `name`, in its order. NaN comes last in both directions.
fn rank_by_metric(
    index: &Connection,
    list: i64,
    name: &str,
    is_descending: bool,
    limit: usize,
) -> rusqlite::Result<Vec<i64>> {
    let mut ids = Vec::new();
    let Some(metric) = find_metric(index, name)? else { return Ok(ids) };
    // Go from value to value, because runs with the same value have the same order in both directions.
    let (mut last, next) = if is_descending {
        (i64::MAX, "SELECT max(value) FROM ranked WHERE list = ?1 AND metric = ?2 AND value < ?3")
    } else {
        (i64::MIN, "SELECT min(value) FROM ranked WHERE list = ?1 AND metric = ?2 AND value > ?3")
    };
    let mut next = index.prepare_cached(next)?;
    while ids.len() < limit
        && let Some(value) = next.query_row([list, metric, last], |row| row.get::<_, Option<i64>>(0))?
    {
        ids.extend(list_tied(index, [list, metric, value], limit - ids.len())?.into_iter().map(|run| run.id));
        last = value;
    }
    ids.extend(list_tied(index, [list, -metric, 0], limit - ids.len())?.into_iter().map(|run| run.id));
    Ok(ids)
}

fn find_metric(index: &Connection, name: &str) -> rusqlite::Result<Option<i64>> {
    index
        .prepare_cached("SELECT id FROM metrics WHERE name = ?1")?
        .query_row([name], |row| row.get(0))
        .optional()
}

/// Returns the first `limit` runs of a list that have one value of one metric.
fn list_tied(
    index: &Connection,
    [list, metric, value]: [i64; 3],
    limit: usize,
) -> rusqlite::Result<Vec<RankedRun>> {
    let mut query = index.prepare_cached(
        "SELECT r.started, r.job, l.key, r.id FROM ranked r CROSS JOIN listed l ON l.id = r.id
         WHERE r.list = ?1 AND r.metric = ?2 AND r.value = ?3 ORDER BY r.started DESC, r.job DESC, l.key LIMIT +?4",
    )?;
    let runs = query.query_map((list, metric, value, limit), |row| {
        Ok(RankedRun {
            started: Reverse(row.get(0)?),
            job: Reverse(row.get(1)?),
            key: row.get(2)?,
            id: row.get(3)?,
        })
    })?;
    runs.collect()
}

fn load_run(history: &Connection, id: i64) -> rusqlite::Result<TrackedItem> {
    if id > 0 {
        return item::run_in_row(history, id);
    }
    let mut query = history.prepare_cached(&format!("{JOBS} WHERE r.run = ?1"))?;
    query.query_row([-id], |row| item::read_unopened(history, row, None))
}

/// Returns the experiments of `workspace`, the one with the newest run first.
pub(super) fn read_experiments(
    history: &Connection,
    index: &Connection,
    workspace: &str,
) -> rusqlite::Result<Vec<ExperimentRow>> {
    let mut query = history
        .prepare_cached("SELECT key, name FROM tracked WHERE workspace = ?1 AND kind = 0 AND NOT deleted")?;
    let names: BTreeMap<String, String> =
        query.query_map([workspace], |row| <(String, String)>::try_from(row))?.collect::<Result<_, _>>()?;
    let build_empty = |name: &String, id| ExperimentRow { name: name.clone(), id, runs: 0, newest: None };
    let mut all: BTreeMap<String, ExperimentRow> =
        names.iter().map(|(id, name)| (name.clone(), build_empty(name, Some(id.clone())))).collect();

    let mut query = index.prepare_cached(
        "SELECT kind, name, runs, (SELECT max(started) FROM ranked WHERE list = lists.id AND metric = ?3 AND value = 0)
         FROM lists WHERE workspace = ?1 AND kind > ?2 AND runs > 0",
    )?;
    let lists = query.query_map((workspace, RunListKind::Workspace as u8, NO_METRIC), |row| {
        <(u8, String, u64, Option<i64>)>::try_from(row)
    })?;
    for list in lists {
        let (kind, name, runs, newest) = list?;
        let name = if kind == RunListKind::Stored as u8 { names.get(&name) } else { Some(&name) };
        let Some(name) = name else { continue };
        let experiment = all.entry(name.clone()).or_insert_with(|| build_empty(name, None));
        experiment.runs += runs;
        experiment.newest = experiment.newest.max(newest);
    }
    let mut all: Vec<ExperimentRow> = all.into_values().collect();
    all.sort_by_key(|experiment| Reverse(experiment.newest));
    Ok(all)
}
