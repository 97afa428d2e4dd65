//! The time in the queue of short and of long runs, which a policy often affects in opposite ways.

use serde::Serialize;

use crate::cluster::{ClusterOutcome, Fate};
use crate::percentile::percentile;
use crate::scenario::Scenario;
use crate::workload::Workload;

/// The longest run time of a short run.
const MAX_SHORT_MICROS: u64 = 3_600_000_000;

/// The time that some runs spent in the queue over all their attempts, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct QueueTimes {
    pub mean: f64,
    pub p99: f64,
}

impl QueueTimes {
    /// Measures the runs of up to an hour, and the longer ones. A kind without runs is `None`.
    pub(crate) fn measure_by_length(
        workload: &Workload,
        scenario: &Scenario,
        outcome: &ClusterOutcome,
    ) -> [Option<QueueTimes>; 2] {
        let mut times = [Vec::new(), Vec::new()];
        for (job, simulated) in workload.jobs.iter().zip(&outcome.jobs) {
            if job.submitted.0 / 1000 >= scenario.warm_up.0
                && !matches!(simulated.fate, Fate::Later | Fate::NeverFits(_))
            {
                times[usize::from(job.runs.0 > MAX_SHORT_MICROS)]
                    .push(simulated.waits.total().0 as f64 / 1000.0);
            }
        }
        times.map(|mut times| {
            times.sort_unstable_by(f64::total_cmp);
            Some(QueueTimes {
                p99: percentile(&times, 99)?,
                mean: times.iter().sum::<f64>() / times.len() as f64,
            })
        })
    }

    /// Returns the median of each figure over `seeds`, or `None` if there are none.
    pub(crate) fn find_median(seeds: &[QueueTimes]) -> Option<QueueTimes> {
        let find = |get: fn(&QueueTimes) -> f64| {
            let mut values = Vec::from_iter(seeds.iter().map(get));
            values.sort_unstable_by(f64::total_cmp);
            percentile(&values, 50)
        };
        Some(QueueTimes { mean: find(|times| times.mean)?, p99: find(|times| times.p99)? })
    }
}
