//! One job as the figures see it.

use super::JobOutcome;
use crate::workload::WorkloadJob;
use std::fmt;
use tidegate_sim_base::Micros;

/// The slowdown of jobs that run for less than this is taken as if they ran so long. Otherwise a job of a second that
/// waits for a minute would outweigh all others.
const SHORTEST_RUN: Micros = Micros::seconds(10);

/// A figure. If jobs had not ended at the end of the simulation, it may be only a lower bound.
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

/// The time that figures are about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// Jobs that were submitted earlier are left out.
    pub warm_up: Micros,
    /// The end of the simulation.
    pub end: Micros,
}

/// A job, what became of it, and how much it counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    pub submitted: Micros,
    /// How long the job runs if nothing interrupts it.
    pub runs: Micros,
    /// 1 if all jobs count the same; its processors, if a processor that waits is what matters.
    pub weight: u64,
    pub outcome: JobOutcome,
}

impl Sample {
    /// A job that counts like any other.
    pub fn of(job: &WorkloadJob, outcome: JobOutcome) -> Sample {
        Sample { submitted: job.submitted, runs: job.runs_within_limit(), weight: 1, outcome }
    }

    /// Whether the job belongs to the figures of this time.
    pub fn is_in(&self, span: &Span) -> bool {
        (span.warm_up..=span.end).contains(&self.submitted)
    }

    /// Time until the job started. If it has not, it waits at least until the end of the simulation.
    pub fn wait(&self, span: &Span) -> Measured<Micros> {
        let started = self.outcome.started;
        let value = started.unwrap_or(span.end).since(self.submitted);
        Measured { value, at_least: started.is_none() }
    }

    /// Time until the job ended. If it has not, it takes at least the rest of its run time.
    pub fn turnaround(&self, span: &Span) -> Measured<Micros> {
        if let Some(ended) = self.outcome.ended {
            return Measured { value: ended.since(self.submitted), at_least: false };
        }
        let without_interruption = self.wait(span).value.after(self.runs);
        Measured { value: without_interruption.max(span.end.since(self.submitted)), at_least: true }
    }

    /// How many times longer the job took than it runs.
    pub fn bounded_slowdown(&self, span: &Span) -> Measured<f64> {
        let turnaround = self.turnaround(span);
        let slowdown = turnaround.value.0 as f64 / self.runs.max(SHORTEST_RUN).0 as f64;
        Measured { value: slowdown.max(1.0), at_least: turnaround.at_least }
    }
}
