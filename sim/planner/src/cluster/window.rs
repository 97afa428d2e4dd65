//! The time that costs are spread over: that in which the bulk of the jobs was submitted.
//!
//! Every job is paid for in full, also one that came outside the window or ran beyond it. So neither where the clock begins,
//! nor a stray job, nor a long one lowers the cost of a week.

use tidegate_scheduler::time::Millis;

use super::ledger::total_work;
use crate::scenario::Scenario;
use crate::workload::Workload;

const WEEK: Millis = Millis::seconds(7 * 24 * 3600);
/// Jobs that come within less than this are a batch. How fast it was submitted says nothing of when the next one comes.
const BATCH: Millis = Millis::seconds(24 * 3600);
/// Jobs with no longer pause between them came on one occasion, as those of a sweep do.
const OCCASION: Millis = Millis::seconds(3600);
/// At each end, strays are at most one of so many jobs, and of so many hours in which jobs came.
const STRAYS: usize = 10;
/// Jobs that come on more occasions than this keep coming, however few they are.
const MAX_OCCASIONS: usize = 5;
/// A pause sets strays apart if it is more than so many times the longest one within the bulk.
const APART: u64 = 2;

/// From the first submission of the bulk until the next one after its last would be due.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CostWindow {
    /// Counted from the beginning of the workload.
    pub from: Millis,
    pub until: Millis,
    /// When the first job came, also if it is a stray; 0 for drawn jobs.
    pub first_job: Millis,
    /// Jobs that were submitted long before or after all others.
    pub strays: usize,
    /// The jobs are a span of a cluster's history, whose cost is told as it is.
    pub is_history: bool,
}

impl CostWindow {
    /// The window of the jobs that this scenario simulates. It is never empty.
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

    /// Whether the jobs came within less than a day, which says nothing of a week.
    pub fn is_batch(&self) -> bool {
        self.length() < BATCH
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

fn pauses(moments: &[u64]) -> Vec<u64> {
    moments.windows(2).map(|pair| pair[1] - pair[0]).collect()
}

/// The pause into which a moment falls on average: a night, if jobs come by day only. One of more than a day is usual only
/// if there were two.
fn typical_pause(moments: &[u64]) -> u64 {
    let mut pauses = pauses(moments);
    let squares: u128 = pauses.iter().map(|pause| u128::from(*pause).pow(2)).sum();
    let mean = squares.checked_div(pauses.iter().sum::<u64>().into()).unwrap_or(0) as u64;
    pauses.sort_unstable();
    mean.min(pauses.iter().rev().nth(1).map_or(mean, |second| BATCH.0.max(*second)))
}

/// Sorted moments without the strays at both ends.
fn bulk(moments: &[u64]) -> &[u64] {
    if moments.len() < 4 {
        return moments;
    }
    let hours = moments.chunk_by(|one, next| one / OCCASION.0 == next / OCCASION.0).count();
    let occasions = (hours / STRAYS).clamp(1, MAX_OCCASIONS);
    // How many of the first jobs may be strays.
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
