//! Replays of published experiments. What only one paper does is here; engine and policies are those of the planner.

#[path = "study/committed.rs"]
mod committed;
#[path = "study/easy_table.rs"]
mod easy_table;
#[path = "study/expected.rs"]
mod expected;
#[path = "study/filter.rs"]
mod filter;
#[path = "study/log.rs"]
mod log;
#[path = "study/measures.rs"]
mod measures;
#[path = "study/numbered.rs"]
mod numbered;
#[path = "study/one_by_one.rs"]
mod one_by_one;
#[path = "study/schedule.rs"]
mod schedule;
#[path = "study/tolerance.rs"]
mod tolerance;
#[path = "study/window_table.rs"]
mod window_table;

use anyhow::Result;
use expected::ExpectedFile;
use std::path::Path;
use tolerance::Tolerance;

/// Published figures beside ours.
pub(crate) struct Comparison {
    pub(crate) title: String,
    pub(crate) tolerance: Tolerance,
    pub(crate) rows: Vec<ComparedFigure>,
}

pub(crate) struct ComparedFigure {
    pub(crate) policy: String,
    pub(crate) figure: String,
    pub(crate) published: f64,
    pub(crate) ours: f64,
    /// The largest difference that counts as the same.
    allowed: f64,
}

impl ComparedFigure {
    pub(crate) fn is_as_published(&self) -> bool {
        (self.ours - self.published).abs() <= self.allowed
    }
}

impl Comparison {
    pub(crate) fn is_as_published(&self) -> bool {
        self.rows.iter().all(ComparedFigure::is_as_published)
    }
}

/// Replays the log by the rules of the expected results.
pub(crate) fn compare(log: &Path, expected: &Path) -> Result<Comparison> {
    let expected = ExpectedFile::open(expected)?;
    if expected.has("window_starts") {
        window_table::compare(log, &expected)
    } else if expected.has("filter") {
        easy_table::compare(log, &expected)
    } else if expected.has("machines") {
        schedule::compare(log, &expected)
    } else {
        Err(expected.wrong(
            "this file has neither `filter`, `window_starts` nor `machines`, so its rules are unknown",
        ))
    }
}
