//! The reasons why a run waits, with their numbers.

use crate::allowance::Allowance;
use crate::command::After;
use crate::job::AfterMilestone;
use crate::plan::MoveObstacle;
use crate::run_quota::{QuotaUnit, RunQuotaKey};
use crate::state::rentals::SpendingKind;
use crate::time::WallMicros;
use serde::{Deserialize, Serialize};

fn one() -> u32 {
    1
}

/// The share of a team in a pool: its present and its recent use, divided by its weight.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TeamShare {
    /// Empty for runs without a team.
    pub team: String,
    pub percent: u32,
}

/// The share of a person among those of a team who wait: present and recent use, divided by the person's weight.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PersonShare {
    pub user: String,
    pub percent: u32,
}

/// A resource of a node, named after the unit of its amounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ResourceKind {
    /// Thousandths of a GPU.
    GpuMilli,
    Vcpu,
    MemoryMib,
}

/// A resource of which a node has too little for one element.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MissingResource {
    pub resource: ResourceKind,
    pub needed: u64,
    /// Only what the element could use: unused GPUs if it needs whole ones, and the largest part of one otherwise.
    pub free: u64,
}

/// A number of GPUs of one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GpuStock {
    /// The model, or an empty string if it is unknown.
    pub model: String,
    /// The memory of each GPU, or 0 if it is unknown.
    pub memory_mib: u64,
    pub count: u32,
}

/// The kind of a [`GpuOutage`](crate::gpu_record::GpuOutage).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum GpuOutageCause {
    Unhealthy,
    Drained,
    Foreign,
}

/// The present or next window of a booking.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BookedPeriod {
    pub from: WallMicros,
    pub until: WallMicros,
    /// This is 0 while the booking is in force.
    pub starts_in_ms: u64,
    pub ends_in_ms: u64,
}

/// One reason why elements of a run wait.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "reason", rename_all = "snake_case")]
pub enum Blocker {
    Dependency {
        runs: Vec<After>,
    },
    Concurrency {
        running: u32,
        max_concurrent: u32,
    },
    WorkspaceLimit {
        workspace: String,
        running: u32,
        max_running: u32,
        /// How many elements of the run start together.
        #[serde(default = "one")]
        members: u32,
    },
    /// What the workspace may still run is reserved for a gang that has waited long.
    WorkspaceKept {
        workspace: String,
        max_running: u32,
        members: u32,
        /// The name of the gang.
        run: String,
    },
    /// The run was on nodes already, and had to leave them.
    Interrupted {
        preempted: u16,
        evicted: u16,
    },
    /// The first pool of the run could get no node, so the run waits for another pool.
    Moved {
        from: String,
        pool: String,
    },
    /// The run is on schedule for its deadline: it waits for a low-priority VM before it moves to a dedicated pool.
    InTime {
        pool: String,
        /// How long it waits at most.
        left_ms: u64,
    },
    /// Other runs come first.
    Queue {
        pool: String,
        /// Elements before the run, of any demand; a gang counts as one.
        ahead: u64,
    },
    /// The next nodes of the pool go to another team, which has a lower share.
    Share {
        pool: String,
        team: String,
        /// All teams that run or wait in the pool, the lowest share first.
        shares: Vec<TeamShare>,
    },
    /// No node has enough free capacity.
    Capacity {
        pool: String,
        need: String,
        ready: u64,
        /// The most that a single node has free, measured by what the run needs.
        best_free: Option<String>,
        /// Some of the runs on these nodes, those with the most elements first.
        runs: Vec<String>,
        /// How many other runs are there.
        others: u64,
        /// Labels that the run requires, such as `gpu: A100`. Only nodes with all of them count.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        labels: Vec<String>,
        /// Machines that are too small for the run are not counted.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        large_only: bool,
    },
    /// The instances start together, and there is not enough free capacity for all.
    Gang {
        pool: String,
        members: u32,
        need: String,
        /// How many instances fit.
        room: u64,
        /// How many of the nodes with free capacity are idle.
        idle: u64,
        /// Hourly price of the idle nodes in millionths of a US dollar; 0 if it is unknown.
        hour_micros: u64,
    },
    /// The resources that are missing on the node that comes closest. It follows `Capacity` or `Gang`.
    #[non_exhaustive]
    Shortage {
        pool: String,
        node: String,
        /// The name of the machine, if the node is one that joined.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        machine: Option<String>,
        /// For a gang, the free amounts are what the instances that fit would leave.
        gang: bool,
        missing: Vec<MissingResource>,
    },
    /// The instances must be in one domain, and none has enough free capacity for all.
    Domain {
        pool: String,
        members: u32,
        /// The domain with the most free capacity; empty if the provider names none.
        domain: String,
        /// How many instances fit there.
        room: u64,
    },
    /// There is free capacity, but it is reserved for a run that comes first.
    Kept {
        pool: String,
        nodes: u64,
        run: String,
        /// Milliseconds until that run should start; absent if that is unknown.
        until_ms: Option<u64>,
    },
    /// The pool would request nodes if the run were submitted.
    Grows {
        pool: String,
        nodes: u64,
    },
    Booting {
        pool: String,
        nodes: u64,
        /// Milliseconds since the first of them was requested.
        for_ms: u64,
    },
    /// The pool has reached its `max_instances`, or would exceed it.
    PoolMax {
        pool: String,
        max_instances: u32,
        /// Nodes that exist or are on their way.
        nodes: u32,
        /// How many more nodes the run needs.
        lacks: u64,
    },
    /// The nodes of the pool are machines that joined, and the usable ones are too few even when they are empty.
    Machines {
        pool: String,
        nodes: u32,
        /// How many more nodes the run needs.
        lacks: u64,
    },
    /// No node of the pool has the labels that the run requires.
    Labels {
        pool: String,
        /// Such as `gpu: A100`.
        labels: Vec<String>,
    },
    /// Quota is too small for the nodes that the run lacks.
    Quota {
        limit_of: String,
        /// In vCPU, as are `used` and `needed`.
        limit: u64,
        used: u64,
        /// How many more nodes the run needs.
        lacks: u64,
        needed: u64,
        /// The command that raises the limit.
        suggestion: String,
    },
    /// There is quota, but other accounts use it or keep it for themselves.
    QuotaLent {
        limit_of: String,
        /// What all accounts have together, in vCPU.
        all: u64,
        used: u64,
        /// How many more nodes the run needs.
        lacks: u64,
        needed: u64,
    },
    /// Nodes on borrowed quota are being released, because its owner reclaims it.
    Reclaiming {
        nodes: u64,
        pools: Vec<String>,
    },
    /// Nodes of accounts with a larger share take no new run, and are released when their runs have ended.
    GivingWay {
        nodes: u64,
        pools: Vec<String>,
    },
    Budget {
        budget_of: String,
        vcpu_hours: u64,
        period: String,
        /// Milliseconds until the next period begins.
        resets_in_ms: u64,
    },
    /// The provider could not make nodes.
    BootFailed {
        pool: String,
        /// The last error of the provider.
        error: String,
        /// How many failures in a row.
        failures: u32,
        /// Milliseconds until the next try.
        retry_in_ms: u64,
    },
    /// The provider refuses nodes to all pools of a family, or of a region.
    Scarce {
        region: String,
        /// The VM family that the provider is out of; absent if it refuses because of too many requests.
        family: Option<String>,
        error: String,
        /// Milliseconds until the next request.
        retry_in_ms: u64,
    },
    /// Nodes with a silent agent take no new run.
    Silent {
        pool: String,
        nodes: u64,
    },
    PoolDeleting {
        pool: String,
    },
    /// A client holds the run.
    Held {
        run: String,
    },
    /// A client drained the pool.
    PoolDrained {
        pool: String,
        /// As the client gave it; may be empty.
        why: String,
    },
    /// Nodes that clients drained take no new run.
    NodesDrained {
        pool: String,
        nodes: u64,
    },
    /// The cluster is being stopped, and starts no more runs.
    Stopping,
    /// Machines that joined are away, or fail a health check.
    Unfit {
        pool: String,
        nodes: u64,
        /// The first of these nodes, with the name of its machine and what is wrong there.
        node: String,
        machine: String,
        why: String,
    },
    /// The leader cannot list or delete the VMs of the pool's account.
    Provider {
        provider: String,
        problem: String,
    },
    /// A limit on spending allows no more VMs.
    Spending {
        /// Such as `pool gpu` or `provider aws`.
        limit_of: String,
        kind: SpendingKind,
        /// In VMs, or in millionths of a US dollar, as is `used`.
        limit: u64,
        used: u64,
    },
    /// No machine of the pool could hold an element, even if it were empty.
    TooLarge {
        pool: String,
        need: String,
        /// The names and sizes of the machines with the most vCPU, memory and GPUs.
        largest: Vec<String>,
    },
    /// The cluster was restored, and has not taken over yet.
    Standby,
    /// The run has not waited for the `fallback_after` of its pool yet.
    FallbackNotDue {
        pools: Vec<String>,
        /// Milliseconds until it may move there.
        left_ms: u64,
    },
    /// The run cannot move to these fallbacks, or back to the pool that it was submitted to.
    CannotMove {
        pools: Vec<String>,
        obstacle: MoveObstacle,
    },
    /// Other runs are being stopped for the run, and what they free is kept for it.
    Preempting {
        runs: Vec<String>,
    },
    /// The run would exceed a limit on what runs hold. Amounts are in [steps](QuotaUnit::scale) of the key's unit.
    #[non_exhaustive]
    RunQuota {
        key: Box<RunQuotaKey>,
        /// Whether the key's user has the limit that is set for each user.
        is_for_each_user: bool,
        limit: u64,
        used: u64,
        /// If this exceeds `limit`, the end of other runs does not help.
        needed: u64,
        /// How many nodes are closed to the run, if the limit does not hold on all, as one on a GPU model.
        nodes: Option<u64>,
        /// The allowance with which the key would admit the run.
        raised: Allowance,
    },
    /// A budget on what runs hold is used up. The fields are as for [`Blocker::RunQuota`].
    #[non_exhaustive]
    RunBudget {
        key: Box<RunQuotaKey>,
        is_for_each_user: bool,
        /// The budget, in hours of the key's unit.
        hours: u64,
        period: String,
        /// Milliseconds until the next period begins.
        resets_in_ms: u64,
        nodes: Option<u64>,
        raised: Allowance,
    },
    /// Other teams own an amount that they neither use nor lend. The fields are as for [`Blocker::RunQuota`].
    #[non_exhaustive]
    QuotaWithheld {
        unit: QuotaUnit,
        teams: Vec<String>,
        kept: u64,
        needed: u64,
        nodes: Option<u64>,
    },
    /// A later run of another person in the team comes first, because that person has a lower share.
    #[non_exhaustive]
    PersonalShare {
        pool: String,
        /// The name of the team, which is empty for runs without one.
        team: String,
        user: String,
        /// The lowest shares, in ascending order, and that of `user`.
        shares: Vec<PersonShare>,
    },
    /// The run would borrow, so it comes after this run, which is within the guarantee of `team`.
    #[non_exhaustive]
    OwnerFirst {
        pool: String,
        team: String,
        run: String,
    },
    /// The run is within the guarantee of its team, and runs that borrow will be stopped for it.
    #[non_exhaustive]
    Reclaims {
        pool: String,
        team: String,
        /// The teams that borrow. An empty name stands for runs without a team.
        borrowers: Vec<String>,
        /// Milliseconds until the first borrower has had its `min_run_time`.
        left_ms: u64,
    },
    /// The run could preempt these runs and then start, but they have `preemptible: false`.
    #[non_exhaustive]
    Protected {
        pool: String,
        runs: Vec<String>,
        /// How many further runs are not named.
        others: u64,
    },
    /// The run has no GPU, and the free capacity that it needs is kept for the GPUs of these nodes.
    #[non_exhaustive]
    KeptForGpus {
        pool: String,
        need: String,
        per_gpu: String,
        nodes: u64,
        /// The most that one of the nodes leaves to the run.
        best_spare: String,
    },
    /// A GPU that would suit the run gets no new run.
    #[non_exhaustive]
    GpuOutOfService {
        pool: String,
        node: String,
        /// The name of the machine, if the node is one that joined.
        machine: Option<String>,
        device: u8,
        cause: GpuOutageCause,
        /// The failed check, the operator's reason or the foreign process. It may be empty.
        why: String,
        /// How many further GPUs are not named. Only the last of these reasons counts them.
        others: u64,
    },
    /// No node of the pool has enough GPUs of the model and the memory that the run requires.
    #[non_exhaustive]
    NoSuchGpus {
        pool: String,
        /// How many GPUs an element needs, or `None` if it takes all those of its node.
        needed: Option<u32>,
        model: Option<String>,
        min_memory_mib: u64,
        is_uniform: bool,
        /// All GPUs of the pool.
        present: Vec<GpuStock>,
    },
    /// Enough GPUs are free, but the run requires one model, and they are of several.
    #[non_exhaustive]
    MixedGpuModels {
        pool: String,
        free: Vec<GpuStock>,
    },
    /// A booking for others, or maintenance, is in force or would begin before the run ends.
    #[non_exhaustive]
    Booked {
        pool: String,
        booking: String,
        /// Such as `team nlp`, or `None` for maintenance.
        holder: Option<String>,
        period: BookedPeriod,
        /// How many of the nodes that could hold the run it concerns.
        nodes: u64,
        /// How many of their GPUs it holds, or `None` if it holds these nodes as a whole.
        gpus: Option<u64>,
        /// The run's expected time. Without one, it is assumed to take a day.
        expected_ms: Option<u64>,
        /// Whether the run may be stopped for a booking.
        may_cross: bool,
    },
    /// The run holds a booking, which has not begun, is being cleared, or has too little free.
    #[non_exhaustive]
    OwnBooking {
        pool: String,
        booking: String,
        period: BookedPeriod,
        /// Some of the runs that are being stopped for the booking.
        leaving: Vec<String>,
    },
    /// The run's earliest start has not come.
    #[non_exhaustive]
    Deferred {
        begin: WallMicros,
        left_ms: u64,
    },
    /// The run has given way at a checkpoint, and has not started since.
    #[non_exhaustive]
    Yielded {
        for_ms: u64,
    },
    /// The run would fit if these long runs gave way to it, which each may do just after a checkpoint.
    #[non_exhaustive]
    AwaitsYield {
        pool: String,
        runs: Vec<String>,
        /// How many further runs are not named.
        others: u64,
        /// Milliseconds until the first of them has had its pool's `yield_after`.
        left_ms: u64,
    },
    /// The run names the only machines that it may use, or those that it must not use.
    #[non_exhaustive]
    NamedMachines {
        only: Vec<String>,
        except: Vec<String>,
        /// Whether that leaves no machine of its pool.
        leaves_none: bool,
    },
    /// The run waits for the start of other runs, or for the end of single elements.
    #[non_exhaustive]
    Milestones {
        awaited: Vec<AfterMilestone>,
    },
}
