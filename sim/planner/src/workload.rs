//! The jobs that a plan simulates.

use std::sync::Arc;

use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::time::WallMicros;

use crate::scenario::{Checkpoints, ElasticRange, RentalWish};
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
    ColumnNames, DateOrder, SwfRules, TraceEncoding, TraceError, TraceFormat, TraceOptions, read,
    read_swf_rows,
};

/// Jobs in the order of their submission.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Workload {
    pub jobs: Vec<WorkloadJob>,
    /// The date of time 0, or `None` if the trace has no dates.
    pub begins: Option<WallMicros>,
    /// The period for which jobs were generated. `None` for a trace, which does not state for how long it was recorded.
    pub drawn_for: Option<Micros>,
    /// Whether the jobs come from a period of a cluster's history that the user has selected.
    pub is_history: bool,
    /// The number of processors of the machine on which the trace was recorded, if the trace states it.
    pub cpus: Option<u32>,
    /// The counts of trace rows that were used, repaired or left out.
    pub rows: RowCounts,
    /// Sentences that a reader of the plan must know about these jobs, such as assumptions made where the trace has no
    /// data.
    pub notes: Vec<String>,
    /// How the trace was interpreted.
    pub reading: reading::TraceReading,
}

/// A job as it was submitted, and how long it then really ran.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WorkloadJob {
    /// The job's name or number in the trace.
    pub name: Arc<str>,
    /// The submission time, relative to the beginning of the workload.
    pub submitted: Micros,
    /// The number of instances. The instances of a distributed job either all start or none does.
    pub instances: u32,
    /// The sizes that the job may have instead, if it was submitted as an elastic run.
    pub range: Option<ElasticRange>,
    /// The resources that each instance needs.
    pub needs: Resources,
    /// The model of the job's GPUs, if known, in the [spelling of the
    /// catalogue](tidegate_scheduler::gpu_model::canonical).
    pub gpu_model: Option<Arc<str>>,
    /// Whether the job asked for any GPU, and only happened to get `gpu_model`. That model still guides which VMs are
    /// rented, but does not tie the job to one of a pool's machines.
    pub accepts_any_gpu: bool,
    /// The number of checkpoints that the job really saved, if the trace records it.
    pub saves: Option<u32>,
    /// The memory that each of the job's GPUs must have, or 0 if any amount will do. Only a pool of machines enforces
    /// it.
    pub gpu_memory_mib: u64,
    /// Whether each instance gets a whole node of any size. `needs` is then empty.
    pub whole_node: bool,
    /// The time limit that the job's user requested, if any. Schedulers see only this, not `runs`. In Tidegate's own
    /// history it is an expected time instead, which a job may exceed.
    pub requested: Option<Micros>,
    /// How long the job really runs.
    pub runs: Micros,
    pub user: Option<Arc<str>>,
    /// The account, group or virtual cluster that the job is charged to.
    pub team: Option<Arc<str>>,
    /// The pool, partition or queue that the user requested.
    pub pool: Option<Arc<str>>,
    /// The class of the pool, or Slurm's QOS, that the user requested.
    pub class: Option<Arc<str>>,
    /// The priority from 0 to 100, if the job has one. Higher values are more urgent.
    pub priority: Option<u8>,
    /// Whether the job must never be stopped for another one.
    pub is_protected: bool,
    /// What the job said about rented VMs, if the trace records it.
    pub rental: Option<Arc<RentalWish>>,
    /// The time that the job really waited, if the trace records it.
    pub waited: Option<Micros>,
}

impl Workload {
    /// Says when the jobs save in a scenario with the [assumed checkpoints](Checkpoints::ASSUMED).
    pub fn describe_saves(&self) -> &'static str {
        match self.jobs.iter().filter(|job| job.saves.is_some()).count() {
            0 => Checkpoints::ASSUMPTION,
            count if count == self.jobs.len() => {
                "Each run saves as many checkpoints as it really did, at even intervals."
            }
            _ => {
                "Runs save as many checkpoints as they really did, at even intervals, or every 30 minutes where that is unknown."
            }
        }
    }
}

impl WorkloadJob {
    /// Returns the GPU model that the job must have.
    pub(crate) fn find_requested_model(&self) -> Option<&str> {
        self.gpu_model.as_deref().filter(|_| !self.accepts_any_gpu)
    }

    /// Returns how the job saves. Its recorded saves replace an assumption, but not what a scenario states.
    pub(crate) fn find_checkpoints(&self, given: &Checkpoints) -> Checkpoints {
        let Some(saves) = self.saves.filter(|_| *given == Checkpoints::ASSUMED) else { return given.clone() };
        // The recorded run time already includes loading.
        Checkpoints {
            interval: (self.runs.0 / 1000).checked_div(saves.into()).map(|time| Millis(time + 1)),
            ..Checkpoints::default()
        }
    }

    /// Returns the total number of processors that the job's instances need, ignoring all other resources. An instance
    /// that takes a whole node counts as one processor.
    pub fn cpus(&self) -> u32 {
        let each = if self.whole_node { 1 } else { self.needs.vcpu };
        self.instances.saturating_mul(each)
    }

    /// Returns the job's work in processor-microseconds: its number of processors times its run time.
    pub fn work(&self) -> u128 {
        u128::from(self.cpus()) * u128::from(self.runs.0)
    }

    /// Returns the job's run time, capped at the time that its user requested.
    pub fn runs_within_limit(&self) -> Micros {
        self.requested.map_or(self.runs, |limit| self.runs.min(limit))
    }
}
