//! The results of a cluster simulation.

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
    /// The outcome of each job, in the order of the workload.
    pub jobs: Vec<SimulatedJob>,
    /// The outcome of each pool, in the order of the scenario.
    pub pools: Vec<PoolOutcome>,
    /// The usage of each team, sorted by name. The entry for jobs without a team comes first.
    pub teams: Vec<TeamOutcome>,
    /// The period that the costs cover.
    pub window: CostWindow,
    /// The last moment of the simulation, counted from the beginning of the workload.
    pub ended: Micros,
    /// Whether the simulation ran to its end. If `false`, it was stopped early, and later jobs are missing.
    pub is_complete: bool,
}

/// The outcome of one job in a simulation.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct SimulatedJob {
    pub outcome: JobOutcome,
    pub fate: Fate,
    /// The number of times the job was stopped and queued again.
    pub stops: u32,
    /// The number of `stops` that were yields at a checkpoint.
    pub yields: u32,
    /// The number of `stops` that were moves: to free capacity for a waiting job, or to cheaper VMs.
    pub moves: u32,
    /// The time that the job waited, including waits after a stop, by the limit that blocked it.
    pub waits: WaitsByLimit,
    /// The part of the job's wait that came after a later job of another team, at least as large, had started.
    pub overtaken: Millis,
    /// The index of the pool in which the job was last queued, or `None` if it never was.
    pub pool: Option<u16>,
    /// Work of each instance that was kept, or that nothing had taken away when the simulation ended. For an elastic job, this
    /// and the next two times are converted to the number of instances that it has in the workload.
    pub done: Millis,
    /// The work that each instance lost and had to repeat.
    pub lost: Millis,
    /// The time that each instance spent loading checkpoints.
    pub loading: Millis,
    /// How long its attempts lasted.
    pub run_time: Millis,
    /// The sum of each attempt's duration times its number of instances.
    pub instance_time: Millis,
    /// How often an attempt had another number of instances than the one before it.
    pub resizes: u32,
    /// The job's GPU usage over all attempts, in milliseconds times thousandths of a GPU.
    pub gpu_time: u64,
}

/// The state of a job at the end of a simulation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    /// The job's submission time is after the end of the simulation.
    #[default]
    Later,
    /// The job was not queued, because it can never start or was rejected.
    NeverFits(Misfit),
    Waiting,
    Running,
    Completed,
    /// The job was stopped at the time limit that its user had requested.
    StoppedAtLimit,
    /// The job's VMs failed too often.
    Failed,
}

/// Why a job can never start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Misfit {
    TooLarge,
    TooManyAtOnce,
    BeyondQuota,
    /// The limits of the account, or the job's bound on the price, allow none of the VMs that the job needs.
    BeyondSpending,
    /// The job has more instances than the core accepts, however large the cluster is.
    TooManyInstances,
    BeyondPoolLimits,
    BeyondRunQuota,
    /// The job was submitted while a limit on queued runs was reached. This depends on the other jobs.
    QueueFull,
}

impl Misfit {
    /// Returns `true` if the job is kept out by a limit that an operator has set, rather than by the size of the
    /// cluster.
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
            Misfit::BeyondSpending => {
                f.write_str("its VMs would exceed `max_vms`, a limit on cost or `max_price`")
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

/// The usage and cost of one pool in a simulation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolOutcome {
    pub name: String,
    /// The paid time of the pool's VMs by what it was spent on, in VM-milliseconds. VMs that always exist count for the
    /// length of the cost window.
    pub vm_time: ByReason,
    /// The cost of `vm_time` in millionths of a dollar, or `None` if the price is unknown.
    pub cost: Option<ByReason>,
    pub vcpu: ResourceUse,
    /// The GPU usage, in thousandths of a GPU times milliseconds.
    pub gpus: ResourceUse,
    /// The time during which VMs had at least one job, in VM-milliseconds.
    pub busy: u64,
    /// The total number of VMs that existed.
    pub vms: u64,
    /// The peak number of VMs that existed at the same time.
    pub max_vms: u32,
    pub evictions: u64,
    /// The number of VM requests that the provider refused because it was out of stock.
    pub refused: u64,
    /// The time series of the average number of VMs, and of the demand of running and of waiting jobs, in thousandths
    /// of a VM. The series begins with the first job.
    pub series: LoadSeries<QUANTITIES>,
}

/// A team's usage of all pools. The boot, idle and drain time of each pool is shared among the teams in proportion to
/// their usage of that pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TeamOutcome {
    /// The team's name, or `None` for jobs without a team.
    pub team: Option<Arc<str>>,
    /// The team's VM time, in VM-milliseconds.
    pub vm_time: u64,
    /// The team's cost in millionths of a dollar, or `None` if the team used a pool whose price is unknown.
    pub cost: Option<u64>,
}

/// The fractions of the work, from 0 to 1, that the cost of a simulation does not cover.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize)]
pub struct UnpaidWork {
    /// The fraction of the work that belongs to jobs that can never start.
    pub never_starts: f64,
    /// The fraction of the work that belongs to jobs that have not started when the simulation ends.
    pub still_waits: f64,
}

impl UnpaidWork {
    /// Returns `true` if so much work is unpaid that the cost is only a lower bound.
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

    /// Returns the total cost of all pools by reason, or the names of the pools whose price is unknown.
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
