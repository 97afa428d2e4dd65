//! What a simulation of a cluster gives.

use std::fmt;
use std::sync::Arc;

use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::time::Millis;

use super::costs::{ByReason, ResourceUse};
use super::gauge::QUANTITIES;
use super::series::LoadSeries;
use super::waits::WaitsByLimit;
use super::window::CostWindow;
use crate::outcome::JobOutcome;
use crate::workload::Workload;
use crate::workload::reading::{MUCH_WORK, part_of_work};
use tidegate_sim_base::Micros;

/// The result of one simulation.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterOutcome {
    pub seed: u64,
    /// What became of each job, in the order of the workload.
    pub jobs: Vec<SimulatedJob>,
    /// In the order of the scenario.
    pub pools: Vec<PoolOutcome>,
    /// Teams by name; jobs without a team come first.
    pub teams: Vec<TeamOutcome>,
    /// The time that the costs are for.
    pub window: CostWindow,
    /// The last moment of the simulation, counted from the beginning of the workload.
    pub ended: Micros,
    /// Whether the simulation came to its end. If not, it was stopped, and later jobs are missing.
    pub is_complete: bool,
}

/// What became of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct SimulatedJob {
    pub outcome: JobOutcome,
    pub fate: Fate,
    /// How often it was stopped and queued again.
    pub stops: u32,
    /// How many of those stops were yields at a checkpoint.
    pub yields: u32,
    /// How many of them were moves that made room for a waiting job.
    pub moves: u32,
    /// How long it waited, also after it was stopped, by limit.
    pub waits: WaitsByLimit,
    /// The part of that after a later job of another team, no smaller, had started.
    pub overtaken: Millis,
    /// The number of the pool in which it was last queued.
    pub pool: Option<u16>,
    /// Work of each instance that was kept, or that nothing had taken away when the simulation ended. For an elastic job, this
    /// and the next two times are converted to the number of instances that it has in the workload.
    pub done: Millis,
    /// Work of each instance that was done more than once.
    pub lost: Millis,
    /// How long each instance spent on loading checkpoints.
    pub loading: Millis,
    /// How long its attempts lasted.
    pub run_time: Millis,
    /// The sum of each attempt's duration times its number of instances.
    pub instance_time: Millis,
    /// How often an attempt had another number of instances than the one before it.
    pub resizes: u32,
    /// How long it held GPUs in all attempts, in milliseconds times thousandths of a GPU.
    pub gpu_time: u64,
}

/// The state of a job at the end of a simulation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    /// It is submitted only after the end of the simulation.
    #[default]
    Later,
    /// It can never start, or was rejected, so it was not queued.
    NeverFits(Misfit),
    Waiting,
    Running,
    Completed,
    /// It ran into the time that its user had requested.
    StoppedAtLimit,
    /// Its VMs broke too often.
    Failed,
}

/// Why a job can never start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Misfit {
    TooLarge,
    TooManyAtOnce,
    BeyondQuota,
    /// The core refuses such a job, however large the cluster is.
    TooManyInstances,
    BeyondPoolLimits,
    BeyondRunQuota,
    /// It came when a limit on queued runs was reached. This depends on the other jobs.
    QueueFull,
}

impl Misfit {
    /// Returns whether a limit that an operator has set keeps the job out, and not the size of the cluster.
    pub fn is_rejection(self) -> bool {
        matches!(self, Misfit::BeyondPoolLimits | Misfit::BeyondRunQuota | Misfit::QueueFull)
    }
}

impl fmt::Display for Misfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Misfit::TooLarge => f.write_str("no VM of its pool is large enough for an instance"),
            Misfit::TooManyAtOnce => f.write_str("it needs more VMs at once than its pool may have"),
            Misfit::BeyondQuota => {
                f.write_str("it needs more vCPU at once than the quota of its pool allows")
            }
            Misfit::BeyondPoolLimits => f.write_str("it exceeds the `limits` of its pool or class"),
            Misfit::BeyondRunQuota => f.write_str("it exceeds a limit of the quota of runs by itself"),
            Misfit::QueueFull => f.write_str("the limit on queued runs was reached when it came"),
            Misfit::TooManyInstances => {
                write!(f, "it has more than {} instances, the most that can start at once", agreed::MEMBERS)
            }
        }
    }
}

/// What became of a pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolOutcome {
    pub name: String,
    /// What its VMs did while they were paid for, in milliseconds of VMs. VMs that always exist count for the window.
    pub vm_time: ByReason,
    /// In millionths of a dollar; `None` if the price is unknown.
    pub cost: Option<ByReason>,
    pub vcpu: ResourceUse,
    /// In thousandths of a GPU.
    pub gpus: ResourceUse,
    /// Milliseconds of VMs that had a job.
    pub busy: u64,
    /// VMs that existed.
    pub vms: u64,
    /// The most VMs at one moment.
    pub max_vms: u32,
    pub evictions: u64,
    /// VMs that the provider did not have.
    pub refused: u64,
    /// The average number of VMs, and the demand of running and of waiting jobs, in thousandths of a VM. It begins with the
    /// first job.
    pub series: LoadSeries<QUANTITIES>,
}

/// What a team used in all pools. Boots, idle VMs and drains are divided by what the teams used of each pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TeamOutcome {
    /// `None` for jobs without a team.
    pub team: Option<Arc<str>>,
    /// In milliseconds of VMs.
    pub vm_time: u64,
    /// In millionths of a dollar; `None` if the price of a pool that it used is unknown.
    pub cost: Option<u64>,
}

/// The parts of the work that the cost of a simulation does not pay for, from 0 to 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize)]
pub struct UnpaidWork {
    /// Of jobs that can never start.
    pub never_starts: f64,
    /// Of jobs that have not started when the simulation ends.
    pub still_waits: f64,
}

impl UnpaidWork {
    /// Whether the cost is only a lower bound.
    pub(crate) fn is_much(&self) -> bool {
        self.never_starts + self.still_waits > MUCH_WORK
    }
}

impl ClusterOutcome {
    pub(crate) fn unpaid_work(&self, workload: &Workload) -> UnpaidWork {
        let part = |is_unpaid: &dyn Fn(&SimulatedJob) -> bool| {
            let came =
                workload.jobs.iter().zip(&self.jobs).filter(|(_, simulated)| simulated.fate != Fate::Later);
            part_of_work(came.map(|(job, simulated)| (job, is_unpaid(simulated))))
        };
        UnpaidWork {
            never_starts: part(&|job| matches!(job.fate, Fate::NeverFits(_))),
            still_waits: part(&|job| job.fate == Fate::Waiting && job.outcome.started.is_none()),
        }
    }

    /// The cost of all pools by reason, or the names of those whose price is unknown.
    ///
    /// # Errors
    /// The price of some pools that had VMs is unknown, so that any sum would be too low.
    pub fn cost(&self) -> Result<ByReason, Vec<&str>> {
        let unknown = self.pools.iter().filter(|pool| pool.cost.is_none()).map(|pool| &*pool.name);
        let unknown: Vec<&str> = unknown.collect();
        if !unknown.is_empty() {
            return Err(unknown);
        }
        Ok(self.pools.iter().filter_map(|pool| pool.cost).sum())
    }
}
