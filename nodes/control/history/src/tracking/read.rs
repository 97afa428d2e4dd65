//! Reads tracked items, their values, points and files.

use std::collections::{BTreeMap, HashSet};

use rusqlite::{Connection, OptionalExtension};
use tidegate_types::ids::RunId;

use super::item::{self, STORED};
use super::{
    ItemKind, ItemValues, LoggedPoint, PointSummary, StoredFile, TrackedItem, job_run_id, points, values,
};
use crate::rows::unpack;
use crate::{HistoryError, RunHistory};
use tidegate_store::{Digest, cancellation};

/// These queries fail only when the database cannot be read.
impl RunHistory {
    /// Finds an item of `workspace` by its id `key`, including a deleted one.
    pub fn find_tracked(
        &self,
        workspace: &str,
        kind: ItemKind,
        key: &str,
    ) -> Result<Option<TrackedItem>, HistoryError> {
        self.read_at_once(|db| item::find(db, workspace, kind, key))
    }

    /// Finds an experiment by its name, including a deleted one.
    pub fn experiment_named(&self, workspace: &str, name: &str) -> Result<Option<TrackedItem>, HistoryError> {
        self.read_at_once(|db| item::find_experiment(db, workspace, name))
    }

    /// Returns the items of one `kind`, the newest first: those in `experiment`, or all of the workspace if that is
    /// `None`.
    pub fn list_tracked(
        &self,
        workspace: &str,
        kind: ItemKind,
        experiment: Option<&str>,
    ) -> Result<Vec<TrackedItem>, HistoryError> {
        let mut items = self.read_at_once(|db| {
            let condition = if experiment.is_some() { "t.experiment = ?3" } else { "?3 IS NULL" };
            db.prepare_cached(&format!(
                "{STORED} WHERE t.workspace = ?1 AND t.kind = ?2 AND {condition} ORDER BY t.id DESC"
            ))?
            .query_map((workspace, kind as u8, experiment), |row| item::read_stored(db, kind, row))?
            .collect::<Result<Vec<_>, _>>()
        })?;
        // The `Default` experiment gets its row before any other experiment, so it is missing only from an empty list.
        if kind == ItemKind::Experiment && items.is_empty() {
            items.push(TrackedItem::default_experiment());
        }
        Ok(items)
    }

    /// Returns the tags of the job of `run` if nothing was logged to the run yet. Otherwise returns an empty map,
    /// because the tags are then among the run's values.
    pub fn load_silent_job_tags(&self, run: &TrackedItem) -> Result<BTreeMap<String, String>, HistoryError> {
        let Some(job) = run.job.as_ref().filter(|_| !run.is_stored()) else { return Ok(BTreeMap::new()) };
        self.read_at_once(|db| values::load_job_tags(db, job.run))
    }

    /// Loads the values of each of `items`, and returns each item with its values.
    pub fn with_values(
        &self,
        items: Vec<TrackedItem>,
    ) -> Result<Vec<(TrackedItem, ItemValues)>, HistoryError> {
        self.read_at_once(|db| {
            let add_values = |item: TrackedItem| {
                cancellation::check()?;
                ItemValues::read(db, &item).map(|values| (item, values))
            };
            items.into_iter().map(add_values).collect()
        })
    }

    /// Returns the points of the metric `key` sorted by step, each with its attempt; attempt 0 stands for a user. With
    /// `with_replaced`, includes the points that a later attempt has replaced.
    pub fn load_points(
        &self,
        run: &TrackedItem,
        key: &str,
        with_replaced: bool,
    ) -> Result<Vec<(LoggedPoint, u32)>, HistoryError> {
        let mut all = Vec::new();
        self.visit_metrics(run, (Some(key), Some(key)), with_replaced, |_, points| all = points)?;
        Ok(all)
    }

    /// Calls `visit` with the key and the points of each metric from `first_key` to `last_key`, in the order of keys. The
    /// points are those of [`load_points`](Self::load_points). Reads nothing of other metrics.
    pub fn visit_metrics(
        &self,
        run: &TrackedItem,
        (first_key, last_key): (Option<&str>, Option<&str>),
        with_replaced: bool,
        mut visit: impl FnMut(String, Vec<(LoggedPoint, u32)>),
    ) -> Result<(), HistoryError> {
        self.read_at_once(|db| {
            // Every text sorts before a blob, so the empty blob is no bound.
            let mut query = db.prepare_cached(
                "SELECT key, id, data FROM tracked_values INDEXED BY tracked_values_by_key
                 WHERE item = ?1 AND kind = 2 AND key >= ?2 AND key <= coalesce(?3, x'') AND data IS NOT NULL ORDER BY key",
            )?;
            let mut rows = query.query((run.id, first_key.unwrap_or_default(), last_key))?;
            while let Some(row) = rows.next()? {
                cancellation::check()?;
                let counts_all = unpack::<PointSummary>(row, 2)?.counts_all();
                let mut all = points::load_effective(db, run.id, row.get(1)?, with_replaced || counts_all)?;
                all.sort_by(|a, b| a.0.order(&b.0));
                visit(row.get(0)?, all);
            }
            Ok(())
        })
    }

    /// Returns the summary of the metric `key` from the own tracked run of each of `jobs`, or `None` for a job without
    /// the metric. Reads no points.
    pub fn load_job_metrics(
        &self,
        workspace: &str,
        jobs: &[RunId],
        key: &str,
    ) -> Result<Vec<Option<PointSummary>>, HistoryError> {
        self.read_at_once(|db| {
            let mut query = db.prepare_cached(
                "SELECT v.data FROM tracked t JOIN tracked_values v ON v.item = t.id AND v.kind = 2 AND v.key = ?3
                 WHERE t.workspace = ?1 AND t.kind = 1 AND t.key = ?2 AND v.data IS NOT NULL",
            )?;
            let of_job = |job: &RunId| query.query_row((workspace, job_run_id(*job, 0), key), |row| unpack(row, 0)).optional();
            jobs.iter().map(of_job).collect()
        })
    }

    /// Returns the artifact of `item` at `path`, or all artifacts below `path`, sorted. The empty path is the top
    /// folder.
    pub fn list_tracked_files(
        &self,
        item: &TrackedItem,
        path: &str,
    ) -> Result<Vec<StoredFile>, HistoryError> {
        self.read_at_once(|db| values::list_files(db, item.id, path, u32::MAX))
    }

    /// Adds the content digests of all artifacts to `digests`. Reads them in pages, because a long read keeps the
    /// write-ahead log from shrinking.
    pub(crate) fn add_tracked_files(&self, digests: &mut HashSet<Digest>) -> Result<(), HistoryError> {
        let mut after = 0;
        loop {
            let page: Vec<(i64, StoredFile)> = self.inner.readers.read(|db| {
                db.prepare_cached(
                    "SELECT id, data FROM tracked_values WHERE kind = 3 AND id > ?1 AND data IS NOT NULL
                     ORDER BY id LIMIT 10000",
                )?
                .query_map([after], |row| Ok((row.get(0)?, unpack(row, 1)?)))?
                .collect()
            })?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            after = *last;
            digests.extend(page.iter().map(|(_, file)| file.digest));
        }
    }

    /// Runs queries in one transaction, so that all see the same state.
    pub(super) fn read_at_once<T>(
        &self,
        read: impl FnOnce(&Connection) -> rusqlite::Result<T>,
    ) -> Result<T, HistoryError> {
        Ok(self.inner.readers.read(|db| read(&*db.unchecked_transaction()?))?)
    }
}
