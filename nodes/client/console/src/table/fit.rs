//! Fits a table into a terminal: long text is cut, and the least important columns are left out. Names are never cut.

use super::{GAP, MIN_CELL};
use tidegate_types::sorting::CompactSort;
use unicode_width::UnicodeWidthStr;

/// The columns that are never truncated, because users copy their cells into commands. The same holds for the first
/// column of each table.
const NAMES: &[&str] = &[
    "NAME",
    "RUN",
    "JOB",
    "LAST RUN",
    "EXPERIMENT",
    "POOL",
    "NODE",
    "MACHINE",
    "SIZE",
    "FAMILY",
    "MODEL",
    "VERSION",
    "DEPLOYMENT",
    "WORKSPACE",
    "TEAM",
    "USER",
    "OWNER",
    "TARGET",
];
/// Columns that are left out last.
const ESSENTIALS: &[&str] = &["STATE", "RESULT", "AGE", "WAITS FOR", "DISPLAY NAME", "COMMAND"];
/// The minimum width of the `COMMAND` column, which is enough to distinguish runs.
const MIN_COMMAND: usize = 18;
/// Columns that are left out before others, the last one first. The others are left out from the right.
const DETAILS: &[&str] =
    &["EXPERIMENT", "OWNER", "FOR", "STEP", "LOCATION", "FROM", "AUTHOR", "ADDED", "STARTED"];

pub(super) struct TableColumn<'a> {
    heading: &'a str,
    pub(super) width: usize,
    pub(super) is_empty: bool,
}

impl<'a> TableColumn<'a> {
    pub(super) fn new(heading: &'a str, cells: &[&str]) -> TableColumn<'a> {
        TableColumn {
            heading,
            width: cells.iter().map(|cell| cell.width()).fold(heading.width(), usize::max),
            is_empty: cells.iter().all(|cell| matches!(*cell, "" | "-")),
        }
    }
}

/// Returns the width of each column for a terminal that is `terminal` cells wide. A column that is left out gets
/// `None`.
pub(super) fn widths(columns: &[TableColumn<'_>], terminal: usize) -> Vec<Option<usize>> {
    let mut widths = vec![None; columns.len()];
    let Some(first) = columns.first() else { return widths };
    widths[0] = Some(first.width);
    let mut free = terminal.saturating_sub(first.width);
    let mut by_importance: Vec<usize> = (1..columns.len()).collect();
    by_importance.compact_sort_by_key(|at| {
        let TableColumn { heading, is_empty, .. } = columns[*at];
        let place_in = |headings: &[&str]| headings.iter().position(|listed| *listed == heading);
        (is_empty, place_in(ESSENTIALS).unwrap_or(usize::MAX), place_in(DETAILS), *at)
    });
    for at in by_importance {
        let TableColumn { heading, width, .. } = columns[at];
        let min = match heading {
            _ if NAMES.contains(&heading) => width,
            "COMMAND" => width.min(MIN_COMMAND),
            _ => width.min(MIN_CELL).max(heading.width()),
        };
        if let Some(rest) = free.checked_sub(GAP + min) {
            widths[at] = Some(min);
            free = rest;
        }
    }
    // Distribute the remaining width among the truncated columns.
    for _ in 0..free {
        let cut = widths
            .iter_mut()
            .zip(columns)
            .filter_map(|(width, column)| width.as_mut().filter(|width| **width < column.width));
        let Some(narrowest) = cut.min() else { break };
        *narrowest += 1;
    }
    widths
}
