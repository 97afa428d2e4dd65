//! Brings the lists in the index up to date with the runs that have changed.

use std::collections::{BTreeSet, HashMap};

use rusqlite::{Connection, OptionalExtension};
use serde::{Deserialize, Serialize};

use super::super::item::{self, JOBS, STORED};
use super::super::{ItemKind, PointSummary};
use super::{NO_METRIC, RunListKind, find_metric};
use crate::index::ChangedRows;
use crate::query::integer;
use crate::rows::{pack, unpack};

/// What the index knows of a run.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct ListedRun {
    /// The number of its job, or 0.
    job: i64,
    started: i64,
    /// The lists of its workspace and of its experiment. A deleted run is in none.
    lists: Vec<i64>,
    /// Its metrics, each with a number that sorts like the latest value. NaN has the negated metric.
    values: Vec<(i64, i64)>,
}

impl ListedRun {
    /// Returns the run's rows in the table `ranked`.
    fn list_ranks(&self, id: i64) -> Vec<[i64; 6]> {
        let mut rows = Vec::new();
        for list in &self.lists {
            for (metric, value) in &self.values {
                rows.push([*list, *metric, *value, self.started, self.job, id]);
            }
        }
        rows
    }
}

struct ListUpdate<'a> {
    history: &'a Connection,
    index: &'a Connection,
    lists: HashMap<(String, u8, String), i64>,
    /// The change in the number of runs of each list.
    growth: HashMap<i64, i64>,
}

pub(crate) fn update_lists(
    history: &Connection,
    index: &Connection,
    changed: &ChangedRows,
) -> rusqlite::Result<()> {
    let mut update = ListUpdate { history, index, lists: HashMap::new(), growth: HashMap::new() };
    // A job is listed by itself only while it has no tracked run.
    let mut jobs: BTreeSet<i64> = changed.jobs.iter().copied().collect();
    // Looking these jobs up again would read the tracked runs out of order, which is slow when all of history is indexed.
    let mut opened = BTreeSet::new();
    let mut query = history.prepare(&format!("{STORED} WHERE t.id = ?1 AND t.kind = 1"))?;
    for id in &changed.items {
        let run = query.query_row([id], |row| item::read_stored(history, ItemKind::Run, row)).optional()?;
        let new = run.as_ref().map(|run| update.describe_stored(run)).transpose()?.unwrap_or_default();
        jobs.insert(new.job);
        if run.as_ref().and_then(|run| run.job.as_ref()).is_some_and(|job| job.fence.is_none()) {
            opened.insert(new.job);
        }
        jobs.insert(update.replace(*id, run.as_ref().map(|run| run.key.as_str()), &new)?.job);
    }

    let mut query = history.prepare(&format!(
        "{JOBS} WHERE r.run = ?1 AND NOT EXISTS (SELECT 1 FROM tracked t WHERE t.job = r.run AND t.fence IS NULL)"
    ))?;
    for job in jobs.into_iter().filter(|job| *job > 0) {
        let run = if opened.contains(&job) {
            None
        } else {
            query.query_row([job], |row| item::read_unopened(history, row, None)).optional()?
        };
        let mut new = ListedRun::default();
        if let Some(run) = &run {
            let workspace = read_workspace(history, "SELECT workspace FROM runs WHERE run = ?1", job)?;
            let lists = update.find_lists(workspace, RunListKind::Silent, &run.experiment_name)?;
            new = ListedRun { job, started: run.started, lists, values: vec![(NO_METRIC, 0)] };
        }
        update.replace(-job, run.as_ref().map(|run| run.key.as_str()), &new)?;
    }

    for (list, growth) in update.growth {
        index.prepare_cached("UPDATE lists SET runs = runs + ?2 WHERE id = ?1")?.execute([list, growth])?;
    }
    Ok(())
}

fn read_workspace(history: &Connection, query: &str, id: i64) -> rusqlite::Result<String> {
    history.prepare_cached(query)?.query_row([id], |row| row.get(0))
}

impl ListUpdate<'_> {
    fn describe_stored(&mut self, run: &item::TrackedItem) -> rusqlite::Result<ListedRun> {
        let job = run.job.as_ref().map_or(0, |job| integer(job.run.0));
        if run.is_deleted {
            return Ok(ListedRun { job, ..ListedRun::default() });
        }
        let workspace = read_workspace(self.history, "SELECT workspace FROM tracked WHERE id = ?1", run.id)?;
        let lists = self.find_lists(workspace, RunListKind::Stored, &run.experiment)?;

        let mut values = vec![(NO_METRIC, 0)];
        let mut query = self.history.prepare_cached(
            "SELECT key, data FROM tracked_values WHERE item = ?1 AND kind = 2 AND data IS NOT NULL",
        )?;
        let mut rows = query.query([run.id])?;
        while let Some(row) = rows.next()? {
            let metric = self.find_or_add_metric(&row.get::<_, String>(0)?)?;
            let value = unpack::<PointSummary>(row, 1)?.last.value;
            values.push(if value.is_nan() { (-metric, 0) } else { (metric, to_sortable(value)) });
        }
        Ok(ListedRun { job, started: run.started, lists, values })
    }

    fn find_or_add_metric(&self, name: &str) -> rusqlite::Result<i64> {
        match find_metric(self.index, name)? {
            Some(metric) => Ok(metric),
            None => self.index.prepare_cached("INSERT INTO metrics (name) VALUES (?1)")?.insert([name]),
        }
    }

    /// Returns the list of `workspace`, and that of one of its experiments. They are created if necessary.
    fn find_lists(
        &mut self,
        workspace: String,
        kind: RunListKind,
        experiment: &str,
    ) -> rusqlite::Result<Vec<i64>> {
        let whole = (workspace.clone(), RunListKind::Workspace as u8, String::new());
        let mut ids = Vec::new();
        for key in [whole, (workspace, kind as u8, experiment.to_owned())] {
            if let Some(id) = self.lists.get(&key) {
                ids.push(*id);
                continue;
            }
            let mut query = self.index.prepare_cached(
                "INSERT INTO lists (workspace, kind, name) VALUES (?1, ?2, ?3) ON CONFLICT DO UPDATE SET runs = runs RETURNING id",
            )?;
            let id = query.query_row((&key.0, key.1, &key.2), |row| row.get(0))?;
            self.lists.insert(key, id);
            ids.push(id);
        }
        Ok(ids)
    }

    /// Makes `new` the entry of the run `id`, and returns the former one. `key` is `None` if the run is gone.
    fn replace(&mut self, id: i64, key: Option<&str>, new: &ListedRun) -> rusqlite::Result<ListedRun> {
        let index = self.index;
        let mut query = index.prepare_cached("SELECT key, entry FROM listed WHERE id = ?1")?;
        let known = query
            .query_row([id], |row| Ok((row.get::<_, String>(0)?, unpack::<ListedRun>(row, 1)?)))
            .optional()?;
        let (old_key, old) = known.unzip();
        let old = old.unwrap_or_default();
        if old_key.as_deref() == key && old == *new {
            return Ok(old);
        }
        match key {
            Some(key) => index
                .prepare_cached("INSERT OR REPLACE INTO listed VALUES (?1, ?2, ?3)")?
                .execute((id, key, pack(new)?))?,
            None => index.prepare_cached("DELETE FROM listed WHERE id = ?1")?.execute([id])?,
        };

        let mut outdated: BTreeSet<[i64; 6]> = old.list_ranks(id).into_iter().collect();
        let mut insert =
            index.prepare_cached("INSERT OR FAIL INTO ranked VALUES (?1, ?2, ?3, ?4, ?5, ?6)")?;
        for row in new.list_ranks(id) {
            if !outdated.remove(&row) {
                insert.execute(row)?;
            }
        }
        let mut delete = index.prepare_cached(
            "DELETE FROM ranked WHERE (list, metric, value, started, job, id) = (?1, ?2, ?3, ?4, ?5, ?6)",
        )?;
        for row in outdated {
            delete.execute(row)?;
        }
        for (lists, step) in [(&old.lists, -1), (&new.lists, 1)] {
            for list in lists {
                *self.growth.entry(*list).or_default() += step;
            }
        }
        Ok(old)
    }
}

/// Returns an integer that sorts as `value` does by [`f64::total_cmp`].
fn to_sortable(value: f64) -> i64 {
    let bits = value.to_bits().cast_signed();
    if bits < 0 { bits ^ i64::MAX } else { bits }
}
