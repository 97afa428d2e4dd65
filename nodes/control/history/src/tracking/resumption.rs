//! Infers from the steps of an attempt's metrics whether the attempt resumed where the previous one had stopped,
//! and at which steps it saved.

use std::ops::RangeInclusive;

use rusqlite::OptionalExtension;
use tidegate_types::ids::{Fence, RunId};

use super::points::load_effective;
use super::write::find_attempt;
use crate::{HistoryError, RunHistory};

/// The query that lists the first and last step of each metric and attempt, over all runs that an element has logged
/// to.
///
/// It excludes MLflow's system metrics: MLflow continues their steps by itself, so they reveal nothing about the
/// program.
const STEP_RANGES: &str = "
    SELECT v.key, p.attempt, min(p.first_step), max(p.last_step) FROM tracked t
    JOIN tracked_points p ON p.item = t.id JOIN tracked_values v ON v.id = p.metric
    WHERE t.job = ?1 AND t.element IS ?2 AND t.kind = 1 AND p.attempt BETWEEN 1 AND ?3 AND v.key NOT GLOB 'system/*'
    GROUP BY v.key, p.attempt ORDER BY v.key, p.attempt";

/// The query for the metric whose steps have the widest range in an attempt.
const FURTHEST_METRIC: &str = "
    SELECT p.item, p.metric FROM tracked t
    JOIN tracked_points p ON p.item = t.id JOIN tracked_values v ON v.id = p.metric
    WHERE t.job = ?1 AND (?2 IS NULL OR t.element IS ?2) AND t.kind = 1 AND p.attempt = ?3 AND v.key NOT GLOB 'system/*'
    GROUP BY p.item, p.metric HAVING max(p.last_step) > 0
    ORDER BY max(p.last_step) - min(p.first_step) DESC, count(*) DESC LIMIT 1";

impl RunHistory {
    /// Returns the highest step that `attempt` had logged by each of `times`, in milliseconds since 1970. `element` is
    /// `None` unless the run is an array.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn find_steps_at(
        &self,
        run: RunId,
        element: Option<u32>,
        attempt: u32,
        times: &[i64],
    ) -> Result<Vec<Option<i64>>, HistoryError> {
        let mut points = self.read_at_once(|db| {
            let found: Option<(i64, i64)> = db
                .prepare_cached(FURTHEST_METRIC)?
                .query_row((run.0, element, attempt), |row| row.try_into())
                .optional()?;
            found.map_or(Ok(Vec::new()), |(item, metric)| load_effective(db, item, metric, true))
        })?;
        points.retain(|(_, of)| *of == attempt);
        let find_step = |time: &i64| {
            points.iter().filter(|(point, _)| point.time <= *time).map(|(point, _)| point.step).max()
        };
        Ok(times.iter().map(find_step).collect())
    }

    /// Returns `true` if more of the metrics of the attempt `fence` continue from an earlier attempt than start over.
    /// Returns `false` until the attempt has logged a step.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn has_continued_steps(&self, workspace: &str, fence: Fence) -> Result<bool, HistoryError> {
        self.read_at_once(|db| {
            let Some((job, number)) = find_attempt(db, workspace, fence)? else { return Ok(false) };
            let ranges: Vec<(String, u32, i64, i64)> = db
                .prepare_cached(STEP_RANGES)?
                .query_map((job.run.0, job.element, number), |row| row.try_into())?
                .collect::<Result<_, _>>()?;
            let verdicts = ranges.windows(2).filter_map(|pair| {
                let [(key, _, first, last), (next_key, attempt, next_first, _)] = pair else { return None };
                let has_steps = (*first, *last, *next_first) != (0, 0, 0);
                (key == next_key && *attempt == number && has_steps)
                    .then(|| is_continuation(*first..=*last, *next_first))
            });
            Ok(verdicts.map(|continues| if continues { 1 } else { -1 }).sum::<i64>() > 0)
        })
    }
}

/// Returns whether `next` lies beyond the middle of the `previous` steps. Being later than the first is not enough, because a
/// program that starts over and logs by the clock begins at a slightly different step each time.
fn is_continuation(previous: RangeInclusive<i64>, next: i64) -> bool {
    next > previous.start().midpoint(*previous.end())
}
