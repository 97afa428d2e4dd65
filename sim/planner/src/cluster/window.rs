//! The time that costs are spread over: that in which the bulk of the jobs was submitted.
//!
//! Every job is paid for in full, also one that came outside the window or ran beyond it. So neither where the clock begins,
//! nor a stray job, nor a long one lowers the cost of a week.

use tidegate_scheduler::time::Millis;

use super::ledger::work_of;
use crate::scenario::Scenario;
use crate::workload::Workload;

const WEEK: Millis = Millis::seconds(7 * 24 * 3600);
/// Jobs that come within less than this are a batch. How fast it was submitted says nothing of when the next one comes.
const BATCH: Millis = Millis::seconds(24 * 3600);
/// At each end, at most one job of so many is a stray.
const STRAYS: usize = 10;
/// A pause sets strays apart if it is more than so many times the longest one within the bulk.
const APART: u64 = 2;

/// From the first submission of the bulk until the next one after its last would be due.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CostWindow {
    /// Counted from the begin of the workload.
    pub from: Millis,
    pub until: Millis,
    /// Jobs that were submitted long before or after all others.
    pub strays: usize,
}

impl CostWindow {
    /// The window of the jobs that this scenario simulates. It is never empty.
    pub fn of(workload: &Workload, scenario: &Scenario) -> CostWindow {
        let end = scenario.length.unwrap_or(Millis::NEVER);
        let window = |from: u64, length: u64, strays| {
            let until = Millis(from.saturating_add(length).min(end.0).max(from + 1));
            CostWindow { from: Millis(from), until, strays }
        };
        if let Some(length) = workload.drawn_for {
            return window(0, length.0 / 1000, 0);
        }
        let jobs = || workload.jobs.iter().filter(|job| job.submitted.0 / 1000 < end.0);
        let mut moments: Vec<u64> = jobs().map(|job| job.submitted.0 / 1000).collect();
        moments.sort_unstable();
        let bulk = bulk(&moments);
        let (Some(first), Some(last)) = (bulk.first(), bulk.last()) else { return window(0, 0, 0) };
        // The pause after the last job is that into which a moment falls on average: a night, if jobs come by day only.
        let squares: u128 = bulk.windows(2).map(|pair| u128::from(pair[1] - pair[0]).pow(2)).sum();
        let mut length = last - first + squares.checked_div((last - first).into()).unwrap_or(0) as u64;
        if length < BATCH.0 {
            let mut runs: Vec<u64> = jobs().map(|job| work_of(job, scenario).0).collect();
            let middle = (runs.len() - 1) / 2;
            length = length.max(*runs.select_nth_unstable(middle).1);
        }
        window(*first, length, moments.len() - bulk.len())
    }

    pub fn length(&self) -> Millis {
        self.until.since(self.from)
    }

    /// What a cost is divided by to give that of a week.
    pub fn weeks(&self) -> f64 {
        self.length().0 as f64 / WEEK.0 as f64
    }

    /// How much of the time between two moments is outside the window.
    pub(super) fn outside(&self, from: Millis, until: Millis) -> Millis {
        until.since(from).since(until.min(self.until).since(from.max(self.from)))
    }
}

/// Sorted moments without the strays at both ends.
fn bulk(moments: &[u64]) -> &[u64] {
    if moments.len() < 4 {
        return moments;
    }
    let pauses: Vec<u64> = moments.windows(2).map(|pair| pair[1] - pair[0]).collect();
    let few = moments.len() / STRAYS;
    let strays = |pauses: &[u64]| {
        let (edge, rest) = pauses[..pauses.len() - few].split_at(few.max(1));
        let longest = rest.iter().copied().max().unwrap_or(0);
        edge.iter().rposition(|pause| *pause > longest.saturating_mul(APART)).map_or(0, |at| at + 1)
    };
    let backwards: Vec<u64> = pauses.iter().rev().copied().collect();
    &moments[strays(&pauses)..moments.len() - strays(&backwards)]
}
