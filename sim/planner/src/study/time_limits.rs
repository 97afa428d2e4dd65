//! What it costs that jobs do not say how long they take: a job may start ahead of its turn only if it is known to end in time.

use std::sync::Arc;

use tidegate_scheduler::policy::Backfill;

use super::{Case, Jobs, Simulated, StudyWorkload};
use crate::summary::text::{number, span};
use crate::summary::{Figure, Group};
use crate::workload::Workload;
use tidegate_sim_base::Micros;

/// People leave a margin, so the limits that are tried are so many times the run time.
const MARGIN: u64 = 2;
/// Shorter mean waits, in seconds and without boots, are not worth another simulation.
const SHORT: f64 = 60.0;

/// Jobs of unlike sizes of which many have no time limit, on pools that would backfill.
#[derive(Debug)]
pub struct MissingTimeLimits<'a> {
    case: &'a Case,
    workload: &'a Workload,
    without: usize,
}

impl<'a> MissingTimeLimits<'a> {
    /// `None` if limits would change little. `workload` has the jobs of the case's first seed.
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

    /// The same case with limits; `None` if its jobs hardly waited without them.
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

    /// What is missing, as a sentence.
    pub fn fact(&self) -> String {
        format!(
            "{} of {} jobs have no time limit, so they can hardly be backfilled: started early in a gap before a larger job.",
            number(self.without as f64),
            number(self.workload.jobs.len() as f64)
        )
    }

    /// The same with what limits would save, by the first seed of both simulations.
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

/// A figure of all jobs with the first seed, if that was simulated to its end.
fn first(simulated: &Simulated, figure: Figure) -> Option<f64> {
    let figures = simulated.figures.first().filter(|_| simulated.is_complete)?;
    Some(figures.get(&Group::All)?.get(&figure)?.value)
}
