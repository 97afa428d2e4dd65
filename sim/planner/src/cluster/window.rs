//! Determines the cost window: the period over which costs are spread, in which the bulk of the jobs was submitted.
//!
//! Every job is paid for in full, even one that arrived outside the window or ran beyond it. So neither the origin of
//! the clock, nor a stray job, nor a long one lowers the cost of a week.

use tidegate_scheduler::time::Millis;

use super::ledger::total_work;
use crate::scenario::Scenario;
use crate::workload::Workload;

const WEEK: Millis = Millis::seconds(7 * 24 * 3600);
/// The window length below which the jobs count as one batch. The rate at which a batch was submitted does not indicate
/// when the next one will arrive.
const BATCH: Millis = Millis::seconds(24 * 3600);
/// The longest pause between jobs that count as submitted on one occasion, like the jobs of a sweep.
const OCCASION: Millis = Millis::seconds(3600);
/// Limits the stray jobs at each end of the workload to one in this many jobs, and to one in this many of the hours in
/// which jobs arrived.
const STRAYS: usize = 10;
/// The maximum number of occasions on which stray jobs may arrive. Jobs that arrive more often count as regular,
/// however few they are.
const MAX_OCCASIONS: usize = 5;
/// The factor by which a pause must exceed the longest pause within the bulk in order to separate stray jobs from the
/// bulk.
const APART: u64 = 2;

/// The period over which costs are spread. It runs from the first submission of the bulk of the jobs until the time at
/// which the next job after the bulk would be due.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CostWindow {
    /// The start of the window, relative to the beginning of the workload.
    pub from: Millis,
    pub until: Millis,
    /// The submission time of the first job, even if that job is a stray. 0 for generated workloads.
    pub first_job: Millis,
    /// The number of jobs that were submitted long before or after all others.
    pub strays: usize,
    /// Whether the jobs are a period of a cluster's history, whose cost is reported without extrapolation.
    pub is_history: bool,
}

impl CostWindow {
    /// Computes the cost window of the jobs of `workload` that `scenario` simulates. The window is never empty.
    pub fn of(workload: &Workload, scenario: &Scenario) -> CostWindow {
        let end = scenario.length.unwrap_or(Millis::NEVER);
        let window = |first_job: u64, from: u64, length: u64, strays| {
            let until = Millis(from.saturating_add(length).min(end.0).max(from + 1));
            CostWindow {
                from: Millis(from),
                until,
                first_job: Millis(first_job),
                strays,
                is_history: workload.is_history,
            }
        };
        if let Some(length) = workload.drawn_for {
            return window(0, 0, length.0 / 1000, 0);
        }
        let jobs = || workload.jobs.iter().filter(|job| job.submitted.0 / 1000 < end.0);
        let mut moments: Vec<u64> = jobs().map(|job| job.submitted.0 / 1000).collect();
        moments.sort_unstable();
        let bulk = bulk(&moments);
        let (Some(first), Some(last)) = (bulk.first(), bulk.last()) else { return window(0, 0, 0, 0) };
        let mut length = last - first + typical_pause(bulk);
        if length < BATCH.0 {
            let mut runs: Vec<u64> = jobs().map(|job| total_work(job, scenario).0).collect();
            let middle = (runs.len() - 1) / 2;
            length = length.max(*runs.select_nth_unstable(middle).1);
        }
        window(moments[0], *first, length, moments.len() - bulk.len())
    }

    pub fn length(&self) -> Millis {
        self.until.since(self.from)
    }

    /// Returns `true` if the jobs arrived within less than a day, which is too short to extrapolate to a week.
    pub fn is_batch(&self) -> bool {
        self.length() < BATCH
    }

    /// Returns the length of the window in weeks. Divide a cost by this to get the cost per week.
    pub fn weeks(&self) -> f64 {
        self.length().0 as f64 / WEEK.0 as f64
    }

    /// Returns how much of the time between `from` and `until` lies outside the window.
    pub(super) fn outside(&self, from: Millis, until: Millis) -> Millis {
        until.since(from).since(until.min(self.until).since(from.max(self.from)))
    }
}

fn pauses(moments: &[u64]) -> Vec<u64> {
    moments.windows(2).map(|pair| pair[1] - pair[0]).collect()
}

/// Returns the mean length of the pause into which a random moment falls, such as a night if jobs arrive only by day.
/// The result exceeds a day only if there were two pauses that long.
fn typical_pause(moments: &[u64]) -> u64 {
    let mut pauses = pauses(moments);
    let squares: u128 = pauses.iter().map(|pause| u128::from(*pause).pow(2)).sum();
    let mean = squares.checked_div(pauses.iter().sum::<u64>().into()).unwrap_or(0) as u64;
    pauses.sort_unstable();
    mean.min(pauses.iter().rev().nth(1).map_or(mean, |second| BATCH.0.max(*second)))
}

/// Returns the sorted `moments` without the strays at both ends.
fn bulk(moments: &[u64]) -> &[u64] {
    if moments.len() < 4 {
        return moments;
    }
    let hours = moments.chunk_by(|one, next| one / OCCASION.0 == next / OCCASION.0).count();
    let occasions = (hours / STRAYS).clamp(1, MAX_OCCASIONS);
    // Returns the maximum number of leading jobs that may be treated as outliers.
    let few = |pauses: &[u64]| {
        let mut ends = (1..).zip(pauses).filter(|(_, pause)| **pause > OCCASION.0);
        ends.nth(occasions - 1).map_or(usize::MAX, |(jobs, _)| jobs).min(moments.len() / STRAYS)
    };
    let strays = |pauses: &[u64], from_other_end: &[u64]| {
        let (edge, rest) = pauses[..pauses.len() - few(from_other_end)].split_at(few(pauses).max(1));
        let apart = rest.iter().copied().max().unwrap_or(0).saturating_mul(APART).max(OCCASION.0);
        edge.iter().rposition(|pause| *pause > apart).map_or(0, |at| at + 1)
    };
    let forwards = pauses(moments);
    let backwards: Vec<u64> = forwards.iter().rev().copied().collect();
    &moments[strays(&forwards, &backwards)..moments.len() - strays(&backwards, &forwards)]
}
