//! The jobs that a plan simulates.

use std::sync::Arc;

use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::time::WallMicros;

use crate::scenario::ElasticRange;
use tidegate_sim_base::Micros;

pub mod cutting;
pub mod generate;
pub mod reactions;
pub mod reading;
pub mod rows;
pub mod scale;
pub mod spot;
pub mod trace;

pub use generate::Generator;
pub use reactions::{Reaction, reactions};
pub use rows::{RowCounts, RowRule};
pub use spot::{SpotTraces, read_spot};
pub use trace::{
    ColumnNames, DateOrder, SwfRules, TraceError, TraceFormat, TraceOptions, read, read_swf_rows,
};

/// Jobs in the order of their submission.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Workload {
    pub jobs: Vec<WorkloadJob>,
    /// The date of moment 0, if the trace has dates.
    pub begins: Option<WallMicros>,
    /// For how long jobs were drawn. A trace does not say for how long it was recorded.
    pub drawn_for: Option<Micros>,
    /// The jobs are those of the span of a cluster's history that its user has asked about.
    pub is_history: bool,
    /// Number of processors of the machine that the trace was recorded on, if the trace says it.
    pub cpus: Option<u32>,
    /// What became of each row of the trace.
    pub rows: RowCounts,
    /// What a reader of the plan must know about these jobs: assumptions where the trace says nothing, as sentences.
    pub notes: Vec<String>,
    /// How the trace was understood.
    pub reading: reading::TraceReading,
}

/// A job as it was submitted, and how long it then really ran.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WorkloadJob {
    /// The job's name or number in the trace.
    pub name: Arc<str>,
    /// Since the beginning of the workload.
    pub submitted: Micros,
    /// Instances of a distributed job: all of them start, or none.
    pub instances: u32,
    /// The sizes that the job may have instead, if it was submitted as an elastic run.
    pub range: Option<ElasticRange>,
    /// What each instance needs.
    pub needs: Resources,
    /// The model of its GPUs, in the [spelling of the catalogue](tidegate_scheduler::gpu_model::canonical).
    pub gpu_model: Option<Arc<str>>,
    /// The memory that each of its GPUs must have, or 0 if any will do. Only a pool of machines heeds it.
    pub gpu_memory_mib: u64,
    /// Each instance gets a node of its own, of any size. `needs` is then empty.
    pub whole_node: bool,
    /// How long the job may run, as its user has said. No scheduler sees more than this. Only in Tidegate's own history
    /// is it an expectation, which a job may exceed.
    pub requested: Option<Micros>,
    /// How long the job really runs.
    pub runs: Micros,
    pub user: Option<Arc<str>>,
    /// The account, group or virtual cluster that the job is charged to.
    pub team: Option<Arc<str>>,
    /// The pool, partition or queue that the user asked for.
    pub pool: Option<Arc<str>>,
    /// The class of the pool, or Slurm's QOS, that the user asked for.
    pub class: Option<Arc<str>>,
    /// From 0 to 100; more urgent jobs have more.
    pub priority: Option<u8>,
    /// Whether the job must never be stopped for another one.
    pub is_protected: bool,
    /// How long the job waited when the trace was recorded.
    pub waited: Option<Micros>,
}

impl WorkloadJob {
    /// Processors, if each instance needs one and nothing else matters. A node of its own counts as one.
    pub fn cpus(&self) -> u32 {
        let each = if self.whole_node { 1 } else { self.needs.vcpu };
        self.instances.saturating_mul(each)
    }

    /// Microseconds that the job occupies processors, summed over them.
    pub fn work(&self) -> u128 {
        u128::from(self.cpus()) * u128::from(self.runs.0)
    }

    /// How long the job runs if it is stopped when the time that its user has asked for is over.
    pub fn runs_within_limit(&self) -> Micros {
        self.requested.map_or(self.runs, |limit| self.runs.min(limit))
    }
}
