//! The figures that simulations are judged by.

use serde::Serialize;

/// A quantity that simulations measure. Reports spell its name in snake case, such as `wait_p90`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Figure {
    /// The number of jobs that can never start.
    NeverFit,
    /// The fraction of the work that belongs to jobs that can never start.
    WorkThatNeverFits,
    StillWaiting,
    StillRunning,
    /// The fraction of the work that an overloaded pool leaves waiting at the end of the cost window, or 0 if the pool
    /// keeps up. For all jobs together, this is the value of the worst pool.
    Overload,
    /// The number of nodes that the work of a pool would keep busy throughout the cost window.
    NodesOfWork,
    /// The number of jobs that the other figures cover.
    Jobs,
    WaitP50,
    WaitP90,
    WaitP95,
    WaitP99,
    WaitWorst,
    WaitMean,
    Slowdown,
    /// The number of times that jobs were stopped and queued again.
    Stops,
    /// The number of jobs that were stopped at the time limit that their users had requested.
    StoppedAtLimit,
    /// The number of jobs that were given up because their VMs failed too often.
    Failed,
    WaitForQuota,
    WaitForCapacity,
    WaitForStock,
    WaitForBoot,
    WaitForGang,
    WaitForOthers,
    Cost,
    CostPerWeek,
    CostOfWork,
    /// The cost of the capacity of busy nodes that no job was using.
    CostOfUnused,
    CostOfLostWork,
    CostOfCheckpoints,
    CostOfBoot,
    CostOfIdle,
    CostOfDrain,
    VmHours,
    HoursOfWork,
    HoursOfUnused,
    HoursOfLostWork,
    HoursOfCheckpoints,
    HoursOfBoot,
    HoursOfIdle,
    HoursOfDrain,
    MostVms,
    Evictions,
    /// The fraction of the VM time that was spent on work that was kept. A job counts with the largest fraction that it
    /// takes of any resource of a VM.
    Use,
    /// The fraction of the paid vCPUs that jobs had allocated.
    VcpuUse,
    /// The fraction of the paid GPUs that jobs had allocated. Absent if the nodes have no GPUs.
    GpuUse,
    /// The number of jobs that can never start because of a limit on runs. Absent if the scenario has no rules for
    /// users.
    Rejected,
    /// The GPU hours that jobs held, including those of lost work. Only groups of one user have this figure, unless the
    /// scenario has rules for users.
    GpuHours,
    /// The mean time in the queue over all attempts. By contrast, the wait figures count only the time until the first
    /// start.
    QueueMean,
    QueueP99,
    QueueWorst,
    /// The mean time from a job's submission to its end.
    CompletionMean,
    CompletionWorst,
    /// The time from the first submission to the last end.
    Makespan,
    /// The number of times that jobs yielded at a checkpoint to jobs that had run for less time.
    Yields,
    /// The number of times that jobs were moved to free capacity for a waiting job, or to cheaper VMs.
    Moves,
    /// The time spent on repeated work and on loading checkpoints, as a fraction of the jobs' own work.
    LostWork,
    /// The work that jobs have kept, in hours of nodes. Unfinished jobs count with what they had done at the end.
    WorkDone,
    /// The mean number of instances of distributed jobs while they ran. Absent if none ran.
    MeanSize,
    /// How often jobs started again with another number of instances. Absent if no job is elastic.
    Resizes,
    /// The number of jobs that had not ended at their deadline. Absent if no job has one.
    MissedDeadlines,
}

/// The unit of a figure, which determines how it is formatted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Unit {
    Count,
    Seconds,
    Hours,
    Dollars,
    /// A fraction from 0 to 1.
    Part,
    /// A ratio of two times.
    Times,
}

impl Figure {
    pub const WAITS_BY_LIMIT: [Figure; 6] = [
        Figure::WaitForQuota,
        Figure::WaitForCapacity,
        Figure::WaitForStock,
        Figure::WaitForBoot,
        Figure::WaitForGang,
        Figure::WaitForOthers,
    ];

    pub const COSTS_BY_REASON: [Figure; 7] = [
        Figure::CostOfWork,
        Figure::CostOfUnused,
        Figure::CostOfLostWork,
        Figure::CostOfCheckpoints,
        Figure::CostOfBoot,
        Figure::CostOfIdle,
        Figure::CostOfDrain,
    ];

    /// The node-hour figures that correspond to `COSTS_BY_REASON`, in the same order.
    pub const HOURS_BY_REASON: [Figure; 7] = [
        Figure::HoursOfWork,
        Figure::HoursOfUnused,
        Figure::HoursOfLostWork,
        Figure::HoursOfCheckpoints,
        Figure::HoursOfBoot,
        Figure::HoursOfIdle,
        Figure::HoursOfDrain,
    ];

    /// The figures that show the effects of stopping jobs and queueing them again.
    pub const OF_INTERRUPTIONS: [Figure; 6] =
        [Figure::QueueMean, Figure::QueueP99, Figure::Stops, Figure::Yields, Figure::Moves, Figure::LostWork];

    /// What shows whether elastic jobs pay off.
    pub const OF_ELASTIC_JOBS: [Figure; 5] =
        [Figure::WorkDone, Figure::MeanSize, Figure::Resizes, Figure::Cost, Figure::HoursOfIdle];

    /// What the bill says about each offer for serverless jobs.
    pub const OF_OFFERS: [Figure; 5] =
        [Figure::Cost, Figure::CostOfUnused, Figure::VmHours, Figure::MostVms, Figure::Evictions];

    pub fn unit(self) -> Unit {
        match self {
            Figure::NeverFit
            | Figure::StillWaiting
            | Figure::StillRunning
            | Figure::Jobs
            | Figure::Stops
            | Figure::StoppedAtLimit
            | Figure::Failed
            | Figure::Rejected
            | Figure::Yields
            | Figure::Moves
            | Figure::Resizes
            | Figure::MissedDeadlines
            | Figure::MostVms
            | Figure::Evictions => Unit::Count,
            Figure::WaitP50
            | Figure::WaitP90
            | Figure::WaitP95
            | Figure::WaitP99
            | Figure::WaitWorst
            | Figure::WaitMean
            | Figure::QueueMean
            | Figure::QueueP99
            | Figure::QueueWorst
            | Figure::CompletionMean
            | Figure::CompletionWorst
            | Figure::Makespan => Unit::Seconds,
            Figure::Slowdown | Figure::NodesOfWork | Figure::MeanSize => Unit::Times,
            Figure::Use
            | Figure::VcpuUse
            | Figure::GpuUse
            | Figure::Overload
            | Figure::WorkThatNeverFits
            | Figure::LostWork => Unit::Part,
            Figure::VmHours | Figure::GpuHours | Figure::WorkDone => Unit::Hours,
            figure if Figure::WAITS_BY_LIMIT.contains(&figure) => Unit::Hours,
            figure if Figure::HOURS_BY_REASON.contains(&figure) => Unit::Hours,
            _ => Unit::Dollars,
        }
    }

    /// Returns a human-readable name for the figure.
    pub fn label(self) -> &'static str {
        match self {
            Figure::NeverFit => "jobs that can never start",
            Figure::WorkThatNeverFits => "work that can never start",
            Figure::StillWaiting => "jobs still waiting at the end",
            Figure::StillRunning => "jobs still running at the end",
            Figure::Overload => "work left waiting by overload",
            Figure::NodesOfWork => "nodes that the work keeps busy",
            Figure::Jobs => "jobs",
            Figure::WaitP50 => "median wait",
            Figure::WaitP90 => "90th percentile of waits",
            Figure::WaitP95 => "95th percentile of waits",
            Figure::WaitP99 => "99th percentile of waits",
            Figure::WaitWorst => "longest wait",
            Figure::WaitMean => "mean wait",
            Figure::Slowdown => "mean bounded slowdown",
            Figure::Stops => "jobs stopped and queued again",
            Figure::StoppedAtLimit => "jobs stopped at their time limit",
            Figure::Failed => "jobs given up",
            Figure::WaitForQuota => "waiting for quota",
            Figure::WaitForCapacity => "waiting for a node of a full pool",
            Figure::WaitForStock => "waiting for the provider to have VMs",
            Figure::WaitForBoot => "waiting for a VM to boot",
            Figure::WaitForGang => "waiting for enough free nodes at once",
            Figure::WaitForOthers => "waiting behind a job for which free nodes are held",
            Figure::Cost => "cost",
            Figure::CostPerWeek => "cost a week",
            Figure::CostOfWork | Figure::HoursOfWork => "work",
            Figure::CostOfUnused | Figure::HoursOfUnused => "unused part of busy nodes",
            Figure::CostOfLostWork | Figure::HoursOfLostWork => "work done twice",
            Figure::CostOfCheckpoints | Figure::HoursOfCheckpoints => "checkpoints",
            Figure::CostOfBoot | Figure::HoursOfBoot => "boots",
            Figure::CostOfIdle | Figure::HoursOfIdle => "idle nodes",
            Figure::CostOfDrain | Figure::HoursOfDrain => "nodes being released",
            Figure::VmHours => "node hours",
            Figure::MostVms => "most nodes at once",
            Figure::Evictions => "evictions",
            Figure::Use => "use of the nodes",
            Figure::VcpuUse => "vCPU in use",
            Figure::GpuUse => "GPUs in use",
            Figure::Rejected => "jobs that a limit rejects",
            Figure::GpuHours => "GPU hours",
            Figure::QueueMean => "mean time in the queue",
            Figure::QueueP99 => "p99 time in the queue",
            Figure::QueueWorst => "longest time in the queue",
            Figure::CompletionMean => "mean time to completion",
            Figure::CompletionWorst => "longest time to completion",
            Figure::Makespan => "makespan",
            Figure::Yields => "yields",
            Figure::Moves => "moves",
            Figure::LostWork => "lost work",
            Figure::WorkDone => "work done",
            Figure::MeanSize => "mean size",
            Figure::Resizes => "resizes",
            Figure::MissedDeadlines => "missed deadlines",
        }
    }
}
