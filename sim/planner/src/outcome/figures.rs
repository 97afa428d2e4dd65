//! Statistics over jobs: how long they waited, and how much longer than their run time they took.

use super::sample::{Measured, Sample, Span};
use crate::percentile::position;
use std::collections::BTreeMap;
use tidegate_sim_base::Micros;

/// Statistics over a set of jobs. Means and percentiles are weighted by each job's weight.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Figures {
    pub jobs: u64,
    /// The number of jobs that had not started at the end of the simulation.
    pub still_waiting: u64,
    /// The number of jobs that had started but not ended at the end of the simulation.
    pub still_running: u64,
    pub wait: Waits,
    /// Mean time from submission to end, in seconds.
    pub turnaround: Measured<f64>,
    pub worst_turnaround: Measured<Micros>,
    /// The mean slowdown: the time from submission to end, divided by the run time. A slowdown is at least 1, and run
    /// times below 10 seconds count as 10 seconds.
    pub bounded_slowdown: Measured<f64>,
    pub worst_bounded_slowdown: Measured<f64>,
    /// Time from the first submission to the last end.
    pub makespan: Measured<Micros>,
}

/// Statistics of the time that jobs waited until they started. A percentile is the shortest wait that the given
/// percentage of jobs did not exceed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Waits {
    pub p50: Measured<Micros>,
    pub p90: Measured<Micros>,
    pub p95: Measured<Micros>,
    pub p99: Measured<Micros>,
    pub worst: Measured<Micros>,
    /// The arithmetic mean, in seconds.
    pub mean: Measured<f64>,
}

impl Figures {
    /// Computes the statistics of the jobs that were submitted within `span`. Returns `None` if there are no such jobs.
    pub fn of(samples: impl IntoIterator<Item = Sample>, span: Span) -> Option<Figures> {
        let mut sums = Sums::default();
        samples.into_iter().filter(|sample| sample.is_in(&span)).for_each(|sample| sums.add(&sample, &span));
        sums.figures()
    }

    /// Computes separate statistics for each group of jobs, such as a team or a pool.
    pub fn by_group<K: Ord>(
        samples: impl IntoIterator<Item = (K, Sample)>,
        span: Span,
    ) -> BTreeMap<K, Figures> {
        let mut groups: BTreeMap<K, Sums> = BTreeMap::new();
        for (group, sample) in samples.into_iter().filter(|(_, sample)| sample.is_in(&span)) {
            groups.entry(group).or_default().add(&sample, &span);
        }
        groups.into_iter().filter_map(|(group, sums)| Some((group, sums.figures()?))).collect()
    }
}

#[derive(Default)]
struct Sums {
    still_waiting: u64,
    still_running: u64,
    weight: u64,
    /// For each job: its wait, whether it is still waiting, and its weight.
    waits: Vec<(Micros, bool, u64)>,
    wait: u128,
    turnaround: u128,
    worst_turnaround: Micros,
    slowdown: f64,
    worst_slowdown: Measured<f64>,
    first_submission: Option<Micros>,
    last_end: Micros,
}

impl Sums {
    fn add(&mut self, sample: &Sample, span: &Span) {
        let weight = sample.weight;
        let wait = sample.wait(span);
        let slowdown = sample.bounded_slowdown(span);
        self.still_waiting += u64::from(wait.at_least);
        self.still_running += u64::from(slowdown.at_least && !wait.at_least);
        self.weight += weight;
        self.waits.push((wait.value, wait.at_least, weight));
        self.wait += u128::from(wait.value.0) * u128::from(weight);
        let turnaround = sample.turnaround(span).value;
        self.turnaround += u128::from(turnaround.0) * u128::from(weight);
        self.worst_turnaround = self.worst_turnaround.max(turnaround);
        self.slowdown += slowdown.value * weight as f64;
        if slowdown.value > self.worst_slowdown.value {
            self.worst_slowdown = slowdown;
        }
        let first = self.first_submission.get_or_insert(sample.submitted);
        *first = sample.submitted.min(*first);
        self.last_end = self.last_end.max(sample.outcome.ended.unwrap_or(span.end));
    }

    fn figures(mut self) -> Option<Figures> {
        if self.weight == 0 {
            return None;
        }
        self.waits.sort_unstable();
        let some_wait = self.still_waiting > 0;
        let unended = some_wait || self.still_running > 0;
        let weight = self.weight as f64;
        let seconds = |sum: u128| sum as f64 / 1e6 / weight;
        let percentile = |percent| {
            let at = position(&self.waits, percent, |(_, _, weight)| *weight)?;
            // The percentile is only a lower bound if a job at or below it is still waiting, because that wait may
            // grow.
            let at_least = self.waits[..=at].iter().any(|(_, goes_on, _)| *goes_on);
            Some(Measured { value: self.waits[at].0, at_least })
        };
        Some(Figures {
            jobs: self.waits.len() as u64,
            still_waiting: self.still_waiting,
            still_running: self.still_running,
            wait: Waits {
                p50: percentile(50)?,
                p90: percentile(90)?,
                p95: percentile(95)?,
                p99: percentile(99)?,
                worst: percentile(100)?,
                mean: Measured { value: seconds(self.wait), at_least: some_wait },
            },
            turnaround: Measured { value: seconds(self.turnaround), at_least: unended },
            worst_turnaround: Measured { value: self.worst_turnaround, at_least: unended },
            bounded_slowdown: Measured { value: self.slowdown / weight, at_least: unended },
            worst_bounded_slowdown: Measured { at_least: unended, ..self.worst_slowdown },
            makespan: Measured { value: self.last_end.since(self.first_submission?), at_least: unended },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::JobOutcome;

    const SPAN: Span = Span { warm_up: Micros::seconds(10), end: Micros::seconds(100) };

    fn sample(submitted: u64, started: Option<u64>, ended: Option<u64>) -> Sample {
        let outcome = JobOutcome { started: started.map(Micros::seconds), ended: ended.map(Micros::seconds) };
        Sample { submitted: Micros::seconds(submitted), runs: Micros::seconds(20), weight: 1, outcome }
    }

    fn seconds(value: u64, at_least: bool) -> Measured<Micros> {
        Measured { value: Micros::seconds(value), at_least }
    }

    #[test]
    fn unfinished_jobs_turn_statistics_into_lower_bounds() {
        let samples = [
            sample(10, Some(10), Some(30)),
            sample(10, Some(30), Some(50)),
            sample(50, Some(90), None),
            sample(70, None, None),
        ];
        let figures = Figures::of(samples, SPAN).expect("there are jobs");
        assert_eq!((figures.jobs, figures.still_waiting, figures.still_running), (4, 1, 1));
        assert_eq!(figures.wait.p50, seconds(20, false));
        // The worst wait is a lower bound, because one job is still waiting after 30 seconds.
        assert_eq!(figures.wait.worst, seconds(40, true));
        assert_eq!(figures.wait.mean, Measured { value: 22.5, at_least: true });
        assert_eq!(figures.makespan, seconds(90, true));
        // The four jobs, which run for 20 seconds, have taken 20, 40, 60 and 50 seconds in total.
        assert_eq!(figures.bounded_slowdown, Measured { value: 2.125, at_least: true });
        assert_eq!(figures.wait.worst.to_string(), "at least   40.000000");
    }

    #[test]
    fn a_job_with_weight_n_counts_as_n_jobs() {
        let wide = Sample { weight: 3, ..sample(10, Some(20), Some(40)) };
        let narrow = sample(10, Some(50), Some(70));
        let weighted = Figures::of([wide, narrow], SPAN).expect("there are jobs");
        let alike = sample(10, Some(20), Some(40));
        let single = Figures::of([alike, narrow, alike, alike], SPAN).expect("there are jobs");
        assert_eq!((weighted.jobs, single.jobs), (2, 4));
        assert_eq!(weighted, Figures { jobs: 2, ..single });
        assert_eq!(weighted.wait.p50, seconds(10, false));
    }

    #[test]
    fn statistics_exclude_the_warm_up_and_anything_after_the_end() {
        let samples = [sample(9, Some(99), None), sample(10, Some(11), Some(31)), sample(101, None, None)];
        let groups = Figures::by_group(["a", "b", "c"].into_iter().zip(samples), SPAN);
        assert_eq!(groups.keys().copied().collect::<Vec<_>>(), ["b"]);
        assert_eq!(groups["b"].wait.worst, seconds(1, false));
        assert_eq!(Figures::of([], SPAN), None);
    }
}
