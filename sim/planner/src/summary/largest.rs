//! Measures the wait of the largest runs. They are few, so a percentile over all runs hides their wait.

use std::fmt;

use serde::Serialize;

use super::text::{number, span};
use super::wait_profile::JobWait;

/// At most one in this many runs counts among the largest, unless more runs than that have the very largest size.
const ONE_IN: usize = 10;

/// How long the largest runs of one simulation wait.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct LargestRuns {
    pub runs: u64,
    /// The size of the smallest of these runs, summed over all its nodes, in `unit`.
    pub from: u64,
    /// The unit of sizes: `GPU` if any run has a GPU, otherwise `node` or `vCPU`.
    pub unit: &'static str,
    pub p90_wait_seconds: f64,
    pub worst_wait_seconds: f64,
    /// The number of these runs that had not started at the end of the simulation. They count with their wait until
    /// then.
    pub not_started: u64,
}

impl LargestRuns {
    /// Measures the largest of `waits`, whose sizes `size` gives in `unit`.
    pub(super) fn of(
        waits: &[JobWait<'_>],
        unit: &'static str,
        size: &dyn Fn(&JobWait<'_>) -> u64,
    ) -> Option<LargestRuns> {
        let mut sizes: Vec<u64> = waits.iter().map(size).filter(|size| *size > 0).collect();
        sizes.sort_unstable();
        let max = *sizes.last()?;
        let typical = sizes[sizes.len() - 1 - sizes.len() / ONE_IN];
        let from = sizes.into_iter().find(|size| *size > typical).unwrap_or(max);
        let largest = || waits.iter().filter(|one| size(one) >= from);
        let mut times: Vec<u64> = largest().map(|one| one.wait.0).collect();
        times.sort_unstable();
        Some(LargestRuns {
            runs: times.len() as u64,
            from,
            unit,
            p90_wait_seconds: times[times.len() - 1 - times.len() / 10] as f64 / 1e6,
            worst_wait_seconds: *times.last()? as f64 / 1e6,
            not_started: largest().filter(|one| !one.has_started).count() as u64,
        })
    }
}

impl fmt::Display for LargestRuns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size =
            format!("{} {}{}", number(self.from as f64), self.unit, if self.from == 1 { "" } else { "s" });
        let runs = format!("largest runs, with {size} or more,");
        let [max, all] = [self.p90_wait_seconds, self.worst_wait_seconds].map(span);
        match (self.runs, self.not_started) {
            (1, 0) => write!(f, "The largest run, with {size}, waits {all}."),
            (1, _) => write!(f, "The largest run, with {size}, has not started at the end."),
            (_, 0) if max == all => write!(f, "The {runs} wait up to {all}."),
            (_, 0) => write!(f, "The {runs} wait up to {all}; nine of ten start within {max}."),
            (_, left) => write!(f, "Of the {runs} {left} had not started at the end."),
        }
    }
}
