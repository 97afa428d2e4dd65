//! Finds the losses that are no longer finite, and the values that metrics had when a run saved.
//!
//! Only a job's own tracked run counts. A nested run may be one trial among many, which says nothing about the job's saves.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use rusqlite::{Connection, OptionalExtension};
use tidegate_types::ids::{RunId, Slot};

use super::points::{load_effective, unpack_points};
use super::{LoggedPoint, PointSummary};
use crate::rows::unpack;
use crate::{HistoryError, RunHistory};
use tidegate_store::tracking::{job_of_run_id, job_run_id};

/// The query for the metrics of one tracked run, with losses first, so that its limit does not cut them off.
const METRICS: &str = "
    SELECT v.item, v.id, v.key, v.data FROM tracked t JOIN tracked_values v ON v.item = t.id AND v.kind = 2
    WHERE t.workspace = ?1 AND t.kind = 1 AND t.key = ?2 AND v.data IS NOT NULL AND v.key NOT GLOB 'system/*'
    ORDER BY v.key NOT LIKE '%loss%', v.key LIMIT 100";

/// The query for the metrics of all elements of a job that may be losses.
const LOSSES_OF_JOB: &str = "
    SELECT t.key, v.key, v.data FROM tracked t JOIN tracked_values v ON v.item = t.id AND v.kind = 2
    WHERE t.job = ?1 AND t.kind = 1 AND v.data IS NOT NULL AND v.key LIKE '%loss%' LIMIT 100000";

/// The queries for the rows of points that end just before a time, and at or just after it.
const ROWS_AROUND: [&str; 2] = [
    "SELECT data FROM tracked_points WHERE item = ?1 AND metric = ?2 AND attempt = ?3 AND last_time <= ?4
     ORDER BY last_time DESC, last_step DESC LIMIT 1",
    "SELECT data FROM tracked_points WHERE item = ?1 AND metric = ?2 AND attempt = ?3 AND last_time > ?4
     ORDER BY last_time, last_step LIMIT 1",
];

/// The words of names such as `best_loss` and `loss_scale`, which may be infinite in a healthy run.
const OTHER_WORDS: [&str; 4] = ["best", "min", "scale", "scaler"];

/// Returns `true` if `key` is the name of a loss, such as `loss`, `val_loss` or `Loss/train`.
pub fn is_loss(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let words = || key.split(|c: char| !c.is_ascii_alphabetic());
    words().any(|word| word.ends_with("loss") || word == "losses")
        && !words().any(|word| OTHER_WORDS.contains(&word))
}

/// A loss whose latest value is NaN or infinite.
#[derive(Debug, Clone, PartialEq)]
pub struct Divergence {
    pub metric: String,
    /// The first of the points that are not finite, with no finite one after them.
    pub first: LoggedPoint,
    /// The attempt that has logged the latest value.
    pub attempt: u32,
}

struct StoredMetric {
    item: i64,
    id: i64,
    key: String,
    summary: PointSummary,
}

/// These queries fail only when the database cannot be read. The instances of a distributed run log as element 0.
impl RunHistory {
    /// Returns the loss of `slot` that diverged first, among those that its latest attempt with such a loss has logged.
    pub fn find_divergence(&self, workspace: &str, slot: Slot) -> Result<Option<Divergence>, HistoryError> {
        self.read_at_once(|db| {
            let mut found = Vec::new();
            for StoredMetric { item, id, key, summary } in list_metrics(db, workspace, slot)? {
                if !has_diverged(&key, &summary) {
                    continue;
                }
                let mut points = load_effective(db, item, id, summary.counts_all())?;
                points.sort_by(|one, other| other.0.order(&one.0));
                let bad = points.iter().take_while(|(point, _)| !point.value.is_finite());
                if let Some((first, _)) = bad.last() {
                    found.push(Divergence { metric: key, first: *first, attempt: points[0].1 });
                }
            }
            Ok(found.into_iter().min_by_key(|found| (Reverse(found.attempt), found.first.time)))
        })
    }

    /// Lists the elements of `run` that have a diverged loss, in ascending order.
    pub fn list_diverged_elements(&self, run: RunId) -> Result<Vec<u32>, HistoryError> {
        let mut elements = self.read_at_once(|db| {
            let mut query = db.prepare_cached(LOSSES_OF_JOB)?;
            let mut rows = query.query([run.0])?;
            let mut elements = Vec::new();
            while let Some(row) = rows.next()? {
                if has_diverged(&row.get::<_, String>(1)?, &unpack(row, 2)?) {
                    elements.extend(job_of_run_id(&row.get::<_, String>(0)?).map(|(_, element)| element));
                }
            }
            Ok(elements)
        })?;
        elements.sort_unstable();
        elements.dedup();
        Ok(elements)
    }

    /// Returns the metrics of `attempt` at each of its saves. `times` has the times of the saves in milliseconds since
    /// 1970, the newest first.
    ///
    /// Some programs log before they save and others after it, so a save gets the value that is nearest in time, unless
    /// that was logged after the next save.
    pub fn find_metrics_at(
        &self,
        workspace: &str,
        slot: Slot,
        attempt: u32,
        times: &[i64],
    ) -> Result<Vec<BTreeMap<String, f64>>, HistoryError> {
        self.read_at_once(|db| {
            let metrics = list_metrics(db, workspace, slot)?;
            let mut all = Vec::new();
            let mut next_save = i64::MAX;
            for &time in times {
                let mut values = BTreeMap::new();
                for metric in &metrics {
                    let points = load_points_around(db, metric, attempt, time)?;
                    let eligible = points.into_iter().filter(|point| point.time < next_save);
                    let nearest =
                        eligible.min_by_key(|point| (point.time.abs_diff(time), Reverse(point.step)));
                    values.extend(nearest.map(|point| (metric.key.clone(), point.value)));
                }
                all.push(values);
                next_save = time;
            }
            Ok(all)
        })
    }
}

fn has_diverged(key: &str, summary: &PointSummary) -> bool {
    !summary.last.value.is_finite() && is_loss(key)
}

fn list_metrics(db: &Connection, workspace: &str, slot: Slot) -> rusqlite::Result<Vec<StoredMetric>> {
    db.prepare_cached(METRICS)?
        .query_map((workspace, job_run_id(slot.run, slot.element)), |row| {
            Ok(StoredMetric {
                item: row.get(0)?,
                id: row.get(1)?,
                key: row.get(2)?,
                summary: unpack(row, 3)?,
            })
        })?
        .collect()
}

fn load_points_around(
    db: &Connection,
    metric: &StoredMetric,
    attempt: u32,
    time: i64,
) -> rusqlite::Result<Vec<LoggedPoint>> {
    let mut points = Vec::new();
    for query in ROWS_AROUND {
        let place = (metric.item, metric.id, attempt, time);
        let data: Option<Vec<u8>> =
            db.prepare_cached(query)?.query_row(place, |row| row.get(0)).optional()?;
        points.extend(unpack_points(&data.unwrap_or_default()));
    }
    Ok(points)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_losses_can_diverge() {
        for key in ["loss", "val_loss", "Loss/train", "train/loss_step", "trainLoss", "losses/value", "loss2"]
        {
            assert!(is_loss(key), "{key}");
        }
        for key in ["accuracy", "grad_norm", "best_val_loss", "loss_scale", "min_loss", "glossary_size"] {
            assert!(!is_loss(key), "{key}");
        }
    }
}
