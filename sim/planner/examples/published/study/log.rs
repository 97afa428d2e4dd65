//! The jobs of a log in the Standard Workload Format, with all columns, since papers filter by them.

use anyhow::{Result, anyhow};
use std::fs::File;
use std::io::BufReader;
use std::path::Path;
use tidegate_planner::workload::read_swf_rows;
use tidegate_sim_base::Micros;

/// Columns are counted from 1, as in the format's description.
pub(crate) const NUMBER: usize = 1;
pub(crate) const SUBMIT: usize = 2;
pub(crate) const RUN: usize = 4;
pub(crate) const ALLOCATED: usize = 5;
pub(crate) const REQUESTED: usize = 8;
pub(crate) const REQUESTED_TIME: usize = 9;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct LogRow([f64; 18]);

impl LogRow {
    pub(crate) fn get(&self, column: usize) -> f64 {
        self.0[column - 1]
    }

    pub(crate) fn set(&mut self, column: usize, value: f64) {
        self.0[column - 1] = value;
    }

    pub(crate) fn time(&self, column: usize) -> Micros {
        seconds(self.get(column))
    }

    /// A number of processors.
    pub(crate) fn cpus(&self, column: usize) -> u32 {
        self.get(column).max(0.0) as u32
    }
}

/// Rounds to microseconds; a negative time is 0.
pub(crate) fn seconds(seconds: f64) -> Micros {
    Micros((seconds.max(0.0) * 1e6).round() as u64)
}

pub(crate) fn open(path: &Path) -> Result<BufReader<File>> {
    File::open(path).map(BufReader::new).map_err(|error| anyhow!("{}: {error}", path.display()))
}

pub(crate) fn read(path: &Path) -> Result<Vec<LogRow>> {
    let rows = read_swf_rows(open(path)?).map_err(|error| anyhow!("{}: {error}", path.display()))?;
    if rows.is_empty() {
        Err(anyhow!("{}: the log has no jobs", path.display()))
    } else {
        Ok(rows.into_iter().map(LogRow).collect())
    }
}
