//! Records how a trace was interpreted, so that its owner can spot a misreading.

use std::collections::BTreeSet;
use std::ops::AddAssign;

use serde::Serialize;
use tidegate_sim_base::Micros;

use super::WorkloadJob;

/// A summary of what was read from a trace.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct TraceReading {
    /// The name of the format as which the file was read.
    pub format: &'static str,
    pub columns_used: Vec<UsedColumn>,
    pub columns_ignored: Vec<String>,
    /// The hours of work of all rows that have a size and a run time, before any repair.
    pub hours_in_file: WorkHours,
    pub backlog: TraceBacklog,
    /// The known VM sizes that jobs ran on, in lower case.
    #[serde(skip)]
    pub vm_sizes: BTreeSet<String>,
    /// A sentence that describes how CPUs or memory were [cut](super::cutting), or `None` if they were not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cuts: Option<String>,
}

/// A column of the trace, and the field and units as which its values were read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UsedColumn {
    pub column: String,
    /// The name of the job field, as spelt in `--columns`.
    pub field: &'static str,
    pub units: Vec<&'static str>,
}

/// Jobs that had not ended when the trace was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct TraceBacklog {
    pub waiting: u64,
    pub running: u64,
    pub longest_wait_seconds: f64,
}

/// The hours for which jobs hold each resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct WorkHours {
    pub gpu: f64,
    pub vcpu: f64,
    /// The node hours of jobs that take whole nodes of any size.
    pub node: f64,
}

impl WorkHours {
    /// Returns the resource hours that `job` uses in one hour.
    pub fn of(job: &WorkloadJob) -> WorkHours {
        let instances = f64::from(job.instances);
        WorkHours {
            gpu: instances * f64::from(job.needs.gpu_milli) / 1000.0,
            vcpu: instances * f64::from(job.needs.vcpu),
            node: if job.whole_node { instances } else { 0.0 },
        }
    }

    /// Scales `self`, the usage of one hour, to the duration `time`.
    pub fn during(self, time: Micros) -> WorkHours {
        let hours = time.0 as f64 / 3600e6;
        WorkHours { gpu: self.gpu * hours, vcpu: self.vcpu * hours, node: self.node * hours }
    }
}

/// The fraction of the work that a cost may leave out and still count as the cost of the jobs.
pub const MUCH_WORK: f64 = 0.05;

/// Returns the fraction of the work that belongs to the jobs marked `true`. This is their fraction of the GPU, vCPU or
/// node hours, whichever is largest.
pub(crate) fn part_of_work<'a>(jobs: impl Iterator<Item = (&'a WorkloadJob, bool)>) -> f64 {
    let mut all = WorkHours::default();
    let mut marked = WorkHours::default();
    for (job, is_marked) in jobs {
        let hours = WorkHours::of(job).during(job.runs);
        all += hours;
        if is_marked {
            marked += hours;
        }
    }
    // A resource that no job uses yields NaN, which `max` ignores.
    [marked.gpu / all.gpu, marked.vcpu / all.vcpu, marked.node / all.node].into_iter().fold(0.0, f64::max)
}

impl AddAssign for WorkHours {
    fn add_assign(&mut self, more: WorkHours) {
        self.gpu += more.gpu;
        self.vcpu += more.vcpu;
        self.node += more.node;
    }
}
