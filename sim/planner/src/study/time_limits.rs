//! Estimates the cost of jobs that have no time limit. A job may be backfilled only if it is known to end in time.

use std::sync::Arc;

use tidegate_scheduler::policy::Backfill;

use super::{Case, Jobs, Simulated, StudyWorkload};
use crate::summary::text::{number, span};
use crate::summary::{Figure, Group};
use crate::workload::Workload;
use tidegate_sim_base::Micros;

/// The time limit that is tried, as a multiple of the run time, since people leave a margin.
const MARGIN: u64 = 2;
/// The mean wait, in seconds and without boots, below which another simulation is not worthwhile.
const SHORT: f64 = 60.0;

/// A case in which jobs differ in size, many have no time limit, and the pools would backfill.
#[derive(Debug)]
pub struct MissingTimeLimits<'a> {
    case: &'a Case,
    workload: &'a Workload,
    without: usize,
}

impl<'a> MissingTimeLimits<'a> {
    /// Checks `case` for missing time limits. Returns `None` if limits would change little. `workload` must hold the
    /// jobs of the case's first seed.
    pub fn of(case: &'a Case, workload: &'a Workload) -> Option<MissingTimeLimits<'a>> {
        let jobs = &workload.jobs;
        let without = jobs.iter().filter(|job| job.requested.is_none()).count();
        let differ = jobs.windows(2).any(|pair| {
            (pair[0].needs, pair[0].instances, pair[0].whole_node)
                != (pair[1].needs, pair[1].instances, pair[1].whole_node)
        });
        let backfills = case.scenario.pools.iter().any(|pool| pool.policy.backfill != Backfill::None);
        (without * 4 >= jobs.len() && differ && backfills).then_some(MissingTimeLimits {
            case,
            workload,
            without,
        })
    }

    /// Returns the case with time limits added to all jobs, or `None` if the jobs hardly waited in the simulation
    /// `without` limits.
    pub fn case(&self, without: &Simulated) -> Option<Case> {
        let boots = first(without, Figure::WaitForBoot)? * 3600.0 / first(without, Figure::Jobs)?;
        if first(without, Figure::WaitMean)? - boots < SHORT {
            return None;
        }
        let mut workload = self.workload.clone();
        for job in &mut workload.jobs {
            job.requested.get_or_insert(Micros(job.runs.0.max(1).saturating_mul(MARGIN)));
        }
        let jobs = Jobs { source: StudyWorkload::Trace(Arc::new(workload)), load: 100 };
        Some(Case { jobs, ..self.case.clone() })
    }

    /// Returns a sentence that says how many jobs have no time limit.
    pub fn fact(&self) -> String {
        format!(
            "{} of {} jobs have no time limit, so they can hardly be backfilled: started early in a gap before a larger job.",
            number(self.without as f64),
            number(self.workload.jobs.len() as f64)
        )
    }

    /// Returns the sentence of `fact`, followed by the wait that limits would save, based on the first seed of both
    /// simulations. Returns `None` if a mean wait is missing.
    pub fn describe_saving(&self, without: &Simulated, with: &Simulated) -> Option<String> {
        let without = first(without, Figure::WaitMean)?;
        let with = first(with, Figure::WaitMean)?;
        Some(format!(
            "{} With limits of twice their run times, the mean wait of the first seed would be {} instead of {}.",
            self.fact(),
            span(with),
            span(without)
        ))
    }
}

/// Returns the value of `figure` for all jobs in the first seed, or `None` if the figure is missing or the simulation
/// was stopped early.
fn first(simulated: &Simulated, figure: Figure) -> Option<f64> {
    let figures = simulated.figures.first().filter(|_| simulated.is_complete)?;
    Some(figures.get(&Group::All)?.get(&figure)?.value)
}
