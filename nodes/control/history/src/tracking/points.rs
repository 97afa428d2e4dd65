//! Stores the points of metrics. Points are packed into rows, deduplicated if they are sent again, and replaced by
//! later attempts.

use std::cmp::Ordering;
use std::collections::HashSet;

use rusqlite::{Connection, OptionalExtension};
use serde::{Deserialize, Serialize};
use tidegate_types::ids::RunId;
use tidegate_types::stored;

use super::values::ValueStamp;
use super::{ValueKind, values};
use crate::rows::unpack;
use crate::tombstones::{self, RemovedRows};

const POINT_BYTES: usize = 24;

/// The size in bytes up to which new points are appended to the newest row. Each append rewrites the row.
const FULL_ROW: usize = 64 * POINT_BYTES;

/// A sentinel for the step from which an attempt replaces earlier ones, used while a metric has no steps. Clients send
/// step 0 for such a metric.
const REPLACES_NOTHING: i64 = i64::MAX;

/// One value of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct LoggedPoint {
    pub step: i64,
    /// Milliseconds since 1970, by the client's clock.
    pub time: i64,
    pub value: f64,
}

impl LoggedPoint {
    /// Compares two points by step, then by time, then by value. The last point in this order is the metric's latest
    /// value.
    pub fn order(&self, other: &LoggedPoint) -> Ordering {
        (self.step, self.time).cmp(&(other.step, other.time)).then(self.value.total_cmp(&other.value))
    }

    fn to_le_bytes(self) -> [[u8; 8]; 3] {
        [self.step.to_le_bytes(), self.time.to_le_bytes(), self.value.to_le_bytes()]
    }
}

pub(super) fn unpack_points(data: &[u8]) -> impl Iterator<Item = LoggedPoint> + '_ {
    data.as_chunks::<8>().0.as_chunks::<3>().0.iter().map(|[step, time, value]| LoggedPoint {
        step: i64::from_le_bytes(*step),
        time: i64::from_le_bytes(*time),
        value: f64::from_le_bytes(*value),
    })
}

/// The summary of a metric that lists show. It is updated on every write, so that lists need not read any point.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct PointSummary {
    pub last: LoggedPoint,
    /// The smallest value. NaN only if all values are NaN.
    pub min: f64,
    pub max: f64,
    pub count: u64,
    /// The latest attempt that has points, and the step from which it replaces earlier attempts.
    newest: (u32, i64),
}

impl PointSummary {
    /// Returns `true` if no attempt replaces the points of another, because no point has a step.
    pub(super) fn counts_all(&self) -> bool {
        self.newest.1 == REPLACES_NOTHING && self.last.step == 0
    }

    fn of(point: LoggedPoint) -> PointSummary {
        PointSummary { last: point, min: point.value, max: point.value, count: 1, newest: (0, i64::MIN) }
    }

    fn with(summary: Option<PointSummary>, point: LoggedPoint) -> Option<PointSummary> {
        let Some(summary) = summary else { return Some(PointSummary::of(point)) };
        Some(PointSummary {
            last: std::cmp::max_by(summary.last, point, LoggedPoint::order),
            min: summary.min.min(point.value),
            max: summary.max.max(point.value),
            count: summary.count + 1,
            newest: summary.newest,
        })
    }
}

/// The first and last step and time of a set of points.
pub(super) struct PointBounds {
    pub(super) first_step: i64,
    pub(super) last_step: i64,
    pub(super) first_time: i64,
    pub(super) last_time: i64,
}

fn bounds(points: impl Iterator<Item = LoggedPoint>) -> PointBounds {
    let mut bounds =
        PointBounds { first_step: i64::MAX, last_step: i64::MIN, first_time: i64::MAX, last_time: i64::MIN };
    for point in points {
        bounds.first_step = bounds.first_step.min(point.step);
        bounds.last_step = bounds.last_step.max(point.step);
        bounds.first_time = bounds.first_time.min(point.time);
        bounds.last_time = bounds.last_time.max(point.time);
    }
    bounds
}

/// The points that one attempt has logged of one metric.
pub(super) struct AttemptPoints {
    item: i64,
    metric: i64,
    pub(super) attempt: u32,
    /// The bounds of all points, including those that were replaced.
    pub(super) bounds: PointBounds,
    /// The step from which later attempts replace these points. `None` if none are replaced.
    replaced_from: Option<i64>,
}

impl AttemptPoints {
    /// Returns the attempts that have logged `metric`, the newest first. A later attempt replaces the points of earlier
    /// ones from its first step on, unless `with_replaced` is set. Attempt 0 stands for a user, whose points neither
    /// replace nor are replaced.
    pub(super) fn list(
        db: &Connection,
        item: i64,
        metric: i64,
        with_replaced: bool,
    ) -> rusqlite::Result<Vec<AttemptPoints>> {
        let mut query = db.prepare_cached(
            "SELECT attempt, min(first_step), max(last_step), min(first_time), max(last_time) FROM tracked_points
             WHERE item = ?1 AND metric = ?2 GROUP BY attempt ORDER BY attempt DESC",
        )?;
        let mut rows = query.query((item, metric))?;
        let mut attempts: Vec<AttemptPoints> = Vec::new();
        while let Some(row) = rows.next()? {
            let attempt: u32 = row.get(0)?;
            let bounds = PointBounds {
                first_step: row.get(1)?,
                last_step: row.get(2)?,
                first_time: row.get(3)?,
                last_time: row.get(4)?,
            };
            let first_later_step = attempts.iter().map(|later| later.bounds.first_step).min();
            let replaced_from = first_later_step.filter(|_| !with_replaced && attempt != 0);
            attempts.push(AttemptPoints { item, metric, attempt, bounds, replaced_from });
        }
        Ok(attempts)
    }

    /// Visits the points that were not replaced, row by row in the order of time.
    pub(super) fn visit(&self, db: &Connection, mut visit: impl FnMut(LoggedPoint)) -> rusqlite::Result<()> {
        let mut query = db.prepare_cached(
            "SELECT data FROM tracked_points WHERE item = ?1 AND metric = ?2 AND attempt = ?3 ORDER BY last_time",
        )?;
        let mut rows = query.query((self.item, self.metric, self.attempt))?;
        while let Some(row) = rows.next()? {
            for point in unpack_points(row.get_ref(0)?.as_blob()?) {
                if self.replaced_from.is_none_or(|from| point.step < from) {
                    visit(point);
                }
            }
        }
        Ok(())
    }
}

/// Returns the points of `metric` that were not replaced, or all points if `with_replaced` is set. Each comes with its
/// attempt, and the order is unspecified.
pub(super) fn load_effective(
    db: &Connection,
    item: i64,
    metric: i64,
    with_replaced: bool,
) -> rusqlite::Result<Vec<(LoggedPoint, u32)>> {
    let mut all = Vec::new();
    for points in AttemptPoints::list(db, item, metric, with_replaced)? {
        points.visit(db, |point| all.push((point, points.attempt)))?;
    }
    Ok(all)
}

/// Adds the `points` of an attempt to the metric `key` in the log entry `index`, and updates the metric's summary. With
/// `adds_stepless`, the points replace no earlier ones while the metric has no steps.
pub(super) fn add(
    db: &Connection,
    item: i64,
    key: &str,
    ValueStamp { index, attempt }: ValueStamp,
    points: &[LoggedPoint],
    adds_stepless: bool,
) -> rusqlite::Result<()> {
    let place = (item, ValueKind::Metric, key);
    let known = values::get(db, place, |row| Ok((row.get(2)?, unpack::<PointSummary>(row, 0)?)))?;
    let mut seen = match known {
        Some((metric, _)) => load_overlapping(db, item, metric, attempt, points)?,
        None => HashSet::new(),
    };
    let new: Vec<LoggedPoint> =
        points.iter().copied().filter(|point| seen.insert(point.to_le_bytes())).collect();
    let Some(first_step) = new.iter().map(|point| point.step).min() else { return Ok(()) };
    let metric = match known {
        Some((metric, _)) => metric,
        None => {
            values::put(db, place, ValueStamp { index, attempt: 0 }, Some(&[]))?;
            // Look the row up, because a withdrawn metric already has one.
            values::get(db, place, |row| row.get(2))?.ok_or(rusqlite::Error::QueryReturnedNoRows)?
        }
    };
    append(db, item, metric, attempt, index, &new)?;

    let before = known.map(|(_, summary)| summary);
    let (latest, from) = before.map_or((0, i64::MIN), |summary| summary.newest);
    let counted_all = before.is_some_and(|summary| summary.counts_all());
    let from = if counted_all { 0 } else { from };
    let newest = match attempt.cmp(&latest) {
        _ if attempt == 0 => (latest, from),
        // The first attempt has no earlier points to replace.
        Ordering::Greater => (attempt, if attempt == 1 { i64::MIN } else { first_step }),
        Ordering::Equal => (attempt, from.min(first_step)),
        Ordering::Less => (latest, from),
    };
    let only_adds = attempt == 0 || latest == 0 || (attempt == latest && first_step >= from);
    let counts_all = adds_stepless
        && new.iter().all(|point| point.step == 0)
        && (counted_all || !only_adds && !has_steps(db, item, metric)?);
    let newest = if counts_all { (newest.0, REPLACES_NOTHING) } else { newest };
    let earlier_points_stay = if counted_all { counts_all } else { only_adds };
    let summary = if earlier_points_stay {
        new.into_iter().fold(before, PointSummary::with)
    } else {
        load_effective(db, item, metric, counts_all)?
            .into_iter()
            .map(|(point, _)| point)
            .fold(None, PointSummary::with)
    };
    let packed = summary.map(|summary| stored::write(&PointSummary { newest, ..summary }));
    values::put(db, place, ValueStamp { index, attempt: 0 }, packed.as_deref())
}

fn has_steps(db: &Connection, item: i64, metric: i64) -> rusqlite::Result<bool> {
    db.prepare_cached(
        "SELECT 1 FROM tracked_points WHERE item = ?1 AND metric = ?2 AND (first_step != 0 OR last_step != 0)",
    )?
    .exists((item, metric))
}

/// Removes the points that an attempt has logged for the metric `key`. The points that they had replaced take effect
/// again, and those of users stay.
///
/// With `records_removal`, a controller that catches up by copying history removes the points too.
pub(super) fn withdraw(
    db: &Connection,
    item: i64,
    key: &str,
    ValueStamp { index, attempt }: ValueStamp,
    records_removal: bool,
) -> rusqlite::Result<()> {
    let place = (item, ValueKind::Metric, key);
    let known = values::get(db, place, |row| Ok((row.get::<_, i64>(2)?, unpack::<PointSummary>(row, 0)?)))?;
    let Some((metric, before)) = known else { return Ok(()) };
    let mut delete = db.prepare_cached(
        "DELETE FROM tracked_points WHERE item = ?1 AND metric = ?2 AND attempt = ?3 AND attempt != 0 RETURNING id",
    )?;
    let deleted: Vec<u64> =
        delete.query_map((item, metric, attempt), |row| row.get(0))?.collect::<Result<_, _>>()?;
    if records_removal {
        for row in deleted {
            tombstones::record(db, index, RunId(row), RemovedRows::Points)?;
        }
    }
    let rest = load_effective(db, item, metric, before.counts_all())?;
    let latest = rest.iter().map(|(_, attempt)| *attempt).max().unwrap_or(0);
    let steps =
        rest.iter().filter(|(_, attempt)| *attempt == latest && latest > 1).map(|(point, _)| point.step);
    let replaces_from = if before.counts_all() { REPLACES_NOTHING } else { steps.min().unwrap_or(i64::MIN) };
    let newest = (latest, replaces_from);
    let summary = rest.into_iter().map(|(point, _)| point).fold(None, PointSummary::with);
    let packed = summary.map(|summary| stored::write(&PointSummary { newest, ..summary }));
    values::put(db, place, ValueStamp { index, attempt: 0 }, packed.as_deref())
}

/// Returns the encoded stored points that could equal one of `points`. Reads only the rows whose steps and times
/// overlap those of `points`.
fn load_overlapping(
    db: &Connection,
    item: i64,
    metric: i64,
    attempt: u32,
    points: &[LoggedPoint],
) -> rusqlite::Result<HashSet<[[u8; 8]; 3]>> {
    let PointBounds { first_step, last_step, first_time, last_time } = bounds(points.iter().copied());
    let mut query = db.prepare_cached(
        "SELECT data FROM tracked_points WHERE item = ?1 AND metric = ?2 AND attempt = ?3
         AND last_time >= ?4 AND first_time <= ?5 AND last_step >= ?6 AND first_step <= ?7",
    )?;
    let mut rows = query.query((item, metric, attempt, first_time, last_time, first_step, last_step))?;
    let mut near = HashSet::new();
    while let Some(row) = rows.next()? {
        near.extend(unpack_points(row.get_ref(0)?.as_blob()?).map(LoggedPoint::to_le_bytes));
    }
    Ok(near)
}

fn append(
    db: &Connection,
    item: i64,
    metric: i64,
    attempt: u32,
    index: u64,
    points: &[LoggedPoint],
) -> rusqlite::Result<()> {
    let newest: Option<(i64, Vec<u8>)> = db
        .prepare_cached(
            "SELECT id, data FROM tracked_points WHERE item = ?1 AND metric = ?2 AND attempt = ?3
             ORDER BY last_time DESC, last_step DESC, first_time DESC, first_step DESC, id DESC LIMIT 1",
        )?
        .query_row((item, metric, attempt), |row| row.try_into())
        .optional()?;
    let (id, data) = newest.filter(|(_, data)| data.len() < FULL_ROW).unzip();
    let mut data = data.unwrap_or_default();
    points.iter().for_each(|point| data.extend_from_slice(point.to_le_bytes().as_flattened()));
    let PointBounds { first_step, last_step, first_time, last_time } = bounds(unpack_points(&data));
    db.prepare_cached(
        "INSERT OR REPLACE INTO tracked_points
            (id, item, metric, attempt, first_step, last_step, first_time, last_time, changed, data)
         VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10)",
    )?
    .execute((id, item, metric, attempt, first_step, last_step, first_time, last_time, index, data))?;
    Ok(())
}
