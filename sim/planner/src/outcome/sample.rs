//! The per-job samples from which statistics are computed.

use super::JobOutcome;
use crate::workload::WorkloadJob;
use std::fmt;
use tidegate_sim_base::Micros;

/// The minimum run time used in computing a slowdown. Without it, a one-second job that waits for a minute would
/// outweigh all others.
const SHORTEST_RUN: Micros = Micros::seconds(10);

/// A measured value. If `at_least` is set, the value is only a lower bound, because jobs had not ended at the end of
/// the simulation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd)]
pub struct Measured<T> {
    pub value: T,
    pub at_least: bool,
}

impl<T: fmt::Display> fmt::Display for Measured<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.at_least {
            f.write_str("at least ")?;
        }
        self.value.fmt(f)
    }
}

/// The period that statistics cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The end of the warm-up. Jobs that were submitted earlier are left out.
    pub warm_up: Micros,
    /// The end of the simulation.
    pub end: Micros,
}

/// A job, its outcome, and its weight in the statistics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    pub submitted: Micros,
    /// How long the job runs if nothing interrupts it.
    pub runs: Micros,
    /// The job's weight: 1 if all jobs count the same, or its number of processors if waiting processors are what
    /// matters.
    pub weight: u64,
    pub outcome: JobOutcome,
}

impl Sample {
    /// Creates a sample for `job` with a weight of 1.
    pub fn of(job: &WorkloadJob, outcome: JobOutcome) -> Sample {
        Sample { submitted: job.submitted, runs: job.runs_within_limit(), weight: 1, outcome }
    }

    /// Returns `true` if the job was submitted within `span`, and so counts in its statistics.
    pub fn is_in(&self, span: &Span) -> bool {
        (span.warm_up..=span.end).contains(&self.submitted)
    }

    /// Returns the time from submission to start. If the job has not started, returns the wait until the end of the
    /// simulation as a lower bound.
    pub fn wait(&self, span: &Span) -> Measured<Micros> {
        let started = self.outcome.started;
        let value = started.unwrap_or(span.end).since(self.submitted);
        Measured { value, at_least: started.is_none() }
    }

    /// Returns the time from submission to end. If the job has not ended, returns a lower bound that includes the rest
    /// of its run time.
    pub fn turnaround(&self, span: &Span) -> Measured<Micros> {
        if let Some(ended) = self.outcome.ended {
            return Measured { value: ended.since(self.submitted), at_least: false };
        }
        let without_interruption = self.wait(span).value.after(self.runs);
        Measured { value: without_interruption.max(span.end.since(self.submitted)), at_least: true }
    }

    /// Returns the job's turnaround divided by its run time. The result is at least 1, and run times below
    /// `SHORTEST_RUN` count as `SHORTEST_RUN`.
    pub fn bounded_slowdown(&self, span: &Span) -> Measured<f64> {
        let turnaround = self.turnaround(span);
        let slowdown = turnaround.value.0 as f64 / self.runs.max(SHORTEST_RUN).0 as f64;
        Measured { value: slowdown.max(1.0), at_least: turnaround.at_least }
    }
}
