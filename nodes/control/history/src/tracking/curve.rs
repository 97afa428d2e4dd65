//! Reduces the points of a metric to as many buckets as a chart can draw, in one pass and in constant memory.
//!
//! A bucket has a mean, which can be smoothed, and extremes, so that no spike is lost.

use std::ops::RangeInclusive;

use rusqlite::Connection;

use super::points::AttemptPoints;
use super::{PointSummary, TrackedItem, ValueKind, values};
use crate::rows::unpack;
use crate::{HistoryError, RunHistory};
use tidegate_store::cancellation;

/// The part of a metric's curve to read, and the resolution.
#[derive(Clone, Debug)]
pub struct CurveWindow {
    /// Whether x is milliseconds since the run's first point, instead of the step.
    pub by_time: bool,
    /// The range of x.
    pub range: RangeInclusive<i64>,
    /// The maximum number of buckets within `range`; at least 2.
    pub buckets: usize,
}

/// A metric of a run, ready to be drawn.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BucketedCurve {
    /// The buckets in the order of x. The nearest point on each side of the window is included, so that a line reaches
    /// the edges.
    pub buckets: Vec<PointBucket>,
    /// The first point of each attempt after the first.
    pub attempts: Vec<AttemptOnset>,
    /// Whether x is the sequence number of the points, because they were logged without steps.
    pub is_numbered: bool,
}

/// The first point of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AttemptOnset {
    pub attempt: u32,
    pub x: i64,
}

/// A summary of neighbouring points. Its mean and extremes are those of the finite values, and NaN if there is none.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct PointBucket {
    pub first_x: i64,
    pub last_x: i64,
    pub min: f64,
    pub max: f64,
    pub finite: u64,
    pub non_finite: u64,
    sum: f64,
}

impl PointBucket {
    const EMPTY: PointBucket = PointBucket {
        first_x: i64::MAX,
        last_x: i64::MIN,
        min: f64::NAN,
        max: f64::NAN,
        finite: 0,
        non_finite: 0,
        sum: 0.0,
    };

    /// Returns the mean of the finite values. The result stays between `min` and `max`, even if the sum was rounded or
    /// has overflowed.
    pub fn mean(&self) -> f64 {
        (self.sum / self.finite as f64).max(self.min).min(self.max)
    }

    fn add(&mut self, x: i64, value: f64) {
        self.first_x = self.first_x.min(x);
        self.last_x = self.last_x.max(x);
        if value.is_finite() {
            self.min = self.min.min(value);
            self.max = self.max.max(value);
            self.sum += value;
            self.finite += 1;
        } else {
            self.non_finite += 1;
        }
    }
}

/// Buckets whose width is a power of two. Their edges stay in place while a run logs more, so that a live chart does not jitter.
struct BucketGrid {
    first_x: i64,
    last_x: i64,
    width_log2: u32,
    before: PointBucket,
    within: Vec<PointBucket>,
    after: PointBucket,
}

impl BucketGrid {
    fn new(window: &CurveWindow, logged: RangeInclusive<i64>) -> BucketGrid {
        let first_x = *window.range.start().max(logged.start());
        let last_x = *window.range.end().min(logged.end());
        let buckets = window.buckets.max(2);
        let mut width_log2: u32 = 0;
        while (last_x >> width_log2).abs_diff(first_x >> width_log2) >= buckets as u64 {
            width_log2 += 1;
        }
        let within = vec![PointBucket::EMPTY; buckets];
        BucketGrid {
            first_x,
            last_x,
            width_log2,
            before: PointBucket::EMPTY,
            within,
            after: PointBucket::EMPTY,
        }
    }

    fn add(&mut self, x: i64, value: f64) {
        if x < self.first_x {
            if x >= self.before.last_x {
                self.before = PointBucket::EMPTY;
                self.before.add(x, value);
            }
        } else if x > self.last_x {
            if x <= self.after.first_x {
                self.after = PointBucket::EMPTY;
                self.after.add(x, value);
            }
        } else {
            let index = (x >> self.width_log2) - (self.first_x >> self.width_log2);
            self.within[index as usize].add(x, value);
        }
    }

    fn into_buckets(self) -> Vec<PointBucket> {
        let all = [self.before].into_iter().chain(self.within).chain([self.after]);
        all.filter(|bucket| bucket.finite + bucket.non_finite > 0).collect()
    }
}

impl RunHistory {
    /// Returns the curve of the metric `key` of `run`, without the points that later attempts have replaced. The curve
    /// is empty if the run has no such metric.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn load_curve(
        &self,
        run: &TrackedItem,
        key: &str,
        window: &CurveWindow,
    ) -> Result<BucketedCurve, HistoryError> {
        self.read_at_once(|db| read(db, run.id, key, window))
    }
}

fn read(db: &Connection, item: i64, key: &str, window: &CurveWindow) -> rusqlite::Result<BucketedCurve> {
    let place = (item, ValueKind::Metric, key);
    let found = values::get(db, place, |row| Ok((row.get(2)?, unpack::<PointSummary>(row, 0)?)))?;
    let Some((metric, summary)) = found else { return Ok(BucketedCurve::default()) };
    let attempts = AttemptPoints::list(db, item, metric, summary.counts_all())?;
    let first_step = attempts.iter().map(|points| points.bounds.first_step).min().unwrap_or(0);
    let last_time = attempts.iter().map(|points| points.bounds.last_time).max().unwrap_or(0);
    let origin = if window.by_time { Some(find_first_time(db, item)?) } else { None };
    let is_numbered = !window.by_time && summary.count > 1 && first_step == 0 && summary.last.step == 0;
    let logged = match origin {
        Some(origin) => 0..=last_time.saturating_sub(origin),
        None if is_numbered => 0..=summary.count as i64 - 1,
        None => first_step..=summary.last.step,
    };

    let mut grid = BucketGrid::new(window, logged);
    let mut onsets = Vec::new();
    let mut number = 0;
    for points in attempts.iter().rev() {
        cancellation::check()?;
        let mut first_x = i64::MAX;
        points.visit(db, |point| {
            let x = match origin {
                Some(origin) => point.time.saturating_sub(origin),
                None if is_numbered => number,
                None => point.step,
            };
            number += 1;
            first_x = first_x.min(x);
            grid.add(x, point.value);
        })?;
        if points.attempt > 1 && first_x < i64::MAX {
            onsets.push(AttemptOnset { attempt: points.attempt, x: first_x });
        }
    }
    Ok(BucketedCurve { buckets: grid.into_buckets(), attempts: onsets, is_numbered })
}

/// Returns the time of the earliest point of any metric of `item`, or 0 if there is none. All metrics of a run count
/// time from this moment, so that they can share a chart.
fn find_first_time(db: &Connection, item: i64) -> rusqlite::Result<i64> {
    db.prepare_cached("SELECT coalesce(min(first_time), 0) FROM tracked_points WHERE item = ?1")?
        .query_row([item], |row| row.get(0))
}
