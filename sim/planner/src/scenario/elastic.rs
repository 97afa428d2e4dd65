//! Jobs that can have any size in a range, and whose work proceeds in proportion to their size.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use tidegate_scheduler::job::Elasticity;
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::Micros;

use super::check::refuse;
use super::{Scenario, ScenarioError};
use crate::workload::WorkloadJob;

/// The sizes that an elastic job may have. The job's run time is that with its own number of instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ElasticRange {
    pub min: u32,
    pub max: u32,
    /// The difference between two neighbouring sizes.
    pub step: u32,
    /// What the scheduler expects a restart to cost. What it really costs follows from the scenario's checkpoints.
    pub restart_time: Millis,
}

/// Makes all jobs of one size elastic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ElasticJobs {
    /// The number of instances that these jobs have in the workload.
    pub instances: u32,
    pub range: ElasticRange,
}

impl ElasticRange {
    /// Creates a range with the step and the restart time that a job has by default.
    pub fn new(min: u32, max: u32) -> ElasticRange {
        let Elasticity { step, restart_time, .. } = Elasticity::new(max);
        ElasticRange { min, max, step, restart_time }
    }

    pub(crate) fn to_elasticity(self) -> Elasticity {
        let mut elasticity = Elasticity::new(self.max);
        (elasticity.step, elasticity.restart_time) = (self.step, self.restart_time);
        elasticity
    }

    /// Refuses a range that the core would refuse, or that does not contain `instances`. The error names `field`.
    pub(crate) fn check(self, field: &str, instances: u32) -> Result<(), ScenarioError> {
        let ElasticRange { min, max, step, .. } = self;
        let reason = if min == 0 || max <= min {
            format!("{min} to {max} is no range; give a minimum of at least 1, and a maximum above it")
        } else if max > agreed::MEMBERS {
            format!("at most {} instances can start at once; lower the maximum", agreed::MEMBERS)
        } else if !(min..=max).contains(&instances) {
            format!("{min} to {max} does not contain the {instances} instances of its jobs; widen the range")
        } else if step == 0 || !(max - min).is_multiple_of(step) {
            format!("steps of {step} do not lead from {min} to {max}; change the step or the range")
        } else {
            return Ok(());
        };
        refuse(field, reason)
    }
}

impl Scenario {
    /// Returns the range of a job, or `None` if its size is fixed. A range that the job was recorded with comes first.
    pub(crate) fn find_range(&self, job: &WorkloadJob) -> Option<ElasticRange> {
        job.range.or_else(|| Some(self.elastic.iter().find(|jobs| jobs.instances == job.instances)?.range))
    }

    /// Returns a job as it is submitted. An elastic one asks for its minimum, and for the time that it needs at that size.
    pub(crate) fn scale_to_minimum<'a>(&self, job: &'a WorkloadJob) -> Cow<'a, WorkloadJob> {
        let Some(range) = self.find_range(job) else { return Cow::Borrowed(job) };
        let scale = |time: Micros| Micros(scale_time(time.0, job.instances, range.min));
        Cow::Owned(WorkloadJob {
            instances: range.min,
            range: Some(range),
            requested: job.requested.map(scale),
            runs: scale(job.runs),
            ..job.clone()
        })
    }

    pub(super) fn check_elastic_jobs(&self) -> Result<(), ScenarioError> {
        for (at, jobs) in self.elastic.iter().enumerate() {
            let field = format!("elastic[{at}]");
            if self.elastic[..at].iter().any(|other| other.instances == jobs.instances) {
                return refuse(field, "the same jobs have a range already; keep one");
            }
            jobs.range.check(&field, jobs.instances)?;
        }
        Ok(())
    }
}

/// Returns how long `to` instances need for the work that `from` instances do in `time`, rounded up.
pub(crate) fn scale_time(time: u64, from: u32, to: u32) -> u64 {
    let scaled = (u128::from(time) * u128::from(from.max(1))).div_ceil(to.max(1).into());
    u64::try_from(scaled).unwrap_or(u64::MAX)
}
