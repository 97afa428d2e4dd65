//! The reasons why a run waits, with the figures that explain each reason.

mod figures;

pub use figures::{
    BookedPeriod, GpuOutageCause, GpuStock, MissingResource, PersonShare, ResourceKind, TeamShare,
};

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
        /// The number of the run's elements that start together.
        #[serde(default = "one")]
        members: u32,
    },
    /// The workspace's remaining allowance of running elements is reserved for a gang that has waited for a long time.
    WorkspaceKept {
        workspace: String,
        max_running: u32,
        members: u32,
        /// The name of the gang.
        run: String,
    },
    /// The run had already started, but was preempted or evicted.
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
        /// The maximum remaining wait, in milliseconds.
        left_ms: u64,
    },
    /// Other runs are ahead in the queue.
    Queue {
        pool: String,
        /// The number of elements ahead of the run, of any demand. A gang counts as one.
        ahead: u64,
    },
    /// The next nodes of the pool go to another team, which has a lower share.
    Share {
        pool: String,
        team: String,
        /// All teams with running or waiting runs in the pool, in ascending order of share.
        shares: Vec<TeamShare>,
    },
    /// No node has enough free capacity.
    Capacity {
        pool: String,
        need: String,
        ready: u64,
        /// The largest free capacity on a single node, in terms of the resources that the run needs.
        best_free: Option<String>,
        /// The names of some of the runs on the nodes, starting with those that have the most elements there.
        runs: Vec<String>,
        /// The number of further runs on the nodes that `runs` does not name.
        others: u64,
        /// Labels that the run requires, such as `gpu: A100`. Only nodes with all of them count.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        labels: Vec<String>,
        /// Whether machines that are too small for the run were left out of the count.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        large_only: bool,
    },
    /// The run's instances must start together, and there is not enough free capacity for all of them.
    Gang {
        pool: String,
        members: u32,
        need: String,
        /// The number of instances that fit.
        room: u64,
        /// The number of idle nodes among those with free capacity.
        idle: u64,
        /// The hourly price of the idle nodes in millionths of a US dollar, or 0 if it is unknown.
        hour_micros: u64,
    },
    /// The resources that are missing on the node that comes closest to fitting the run. This blocker follows
    /// `Capacity` or `Gang`.
    #[non_exhaustive]
    Shortage {
        pool: String,
        node: String,
        /// The name of the machine, if the node is one that joined.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        machine: Option<String>,
        /// Whether the run is a gang. If so, the free amounts are what would remain after placing the instances that
        /// fit.
        gang: bool,
        missing: Vec<MissingResource>,
    },
    /// The run's instances must be in one domain, and no domain has enough free capacity for all of them.
    Domain {
        pool: String,
        members: u32,
        /// The domain with the most free capacity; empty if the provider names none.
        domain: String,
        /// The number of instances that fit in `domain`.
        room: u64,
    },
    /// There is free capacity, but it is reserved for a run that comes first.
    Kept {
        pool: String,
        nodes: u64,
        run: String,
        /// The milliseconds until `run` should start, or `None` if that is unknown.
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
        /// The milliseconds since the first of the booting nodes was requested.
        for_ms: u64,
    },
    /// The pool has reached its `max_instances`, or would exceed it.
    PoolMax {
        pool: String,
        max_instances: u32,
        /// The number of nodes that exist or have been requested.
        nodes: u32,
        /// The number of additional nodes that the run needs.
        lacks: u64,
    },
    /// The nodes of the pool are machines that joined, and the usable ones are too few even when they are empty.
    Machines {
        pool: String,
        nodes: u32,
        /// The number of additional nodes that the run needs.
        lacks: u64,
    },
    /// No node of the pool has the labels that the run requires.
    Labels {
        pool: String,
        /// The required labels, such as `gpu: A100`.
        labels: Vec<String>,
    },
    /// The quota is too small for the additional nodes that the run needs.
    Quota {
        limit_of: String,
        /// The quota limit, in vCPUs. `used` and `needed` have the same unit.
        limit: u64,
        used: u64,
        /// The number of additional nodes that the run needs.
        lacks: u64,
        needed: u64,
        /// The command that raises the limit.
        suggestion: String,
    },
    /// There is quota, but other accounts use it or keep it for themselves.
    QuotaLent {
        limit_of: String,
        /// The combined quota of all accounts, in vCPUs.
        all: u64,
        used: u64,
        /// The number of additional nodes that the run needs.
        lacks: u64,
        needed: u64,
    },
    /// Nodes on borrowed quota are being released, because the quota's owner is reclaiming it.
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
    /// The provider failed to create nodes.
    BootFailed {
        pool: String,
        /// The last error of the provider.
        error: String,
        /// The number of consecutive failures.
        failures: u32,
        /// The milliseconds until the next retry.
        retry_in_ms: u64,
    },
    /// The provider refuses nodes to all pools of a family, or of a region.
    Scarce {
        region: String,
        /// The VM family for which the provider has no capacity, or `None` if it refuses because of too many requests.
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
    /// A client has put the run on hold.
    Held {
        run: String,
    },
    /// A client drained the pool.
    PoolDrained {
        pool: String,
        /// The reason that the client gave. May be empty.
        why: String,
    },
    /// Nodes that clients drained take no new run.
    NodesDrained {
        pool: String,
        nodes: u64,
    },
    /// The cluster is being stopped, and starts no more runs.
    Stopping,
    /// Machines that joined are disconnected, or fail a health check.
    Unfit {
        pool: String,
        nodes: u64,
        /// The first of the affected nodes. `machine` is the name of its machine, and `why` describes its problem.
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
        /// The pool or account that has the limit, such as `pool gpu` or `provider aws`.
        limit_of: String,
        kind: SpendingKind,
        /// The limit, in VMs or in millionths of a US dollar, depending on `kind`. `used` has the same unit.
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
        /// The milliseconds until the run may move to `pools`.
        left_ms: u64,
    },
    /// The run cannot move to `pools`, which are fallbacks or the pool that it was submitted to.
    CannotMove {
        pools: Vec<String>,
        obstacle: MoveObstacle,
    },
    /// Other runs are being stopped for the run, and the resources that they free are reserved for it.
    Preempting {
        runs: Vec<String>,
    },
    /// The run would exceed a run quota. Amounts are in [steps](QuotaUnit::scale) of the key's unit.
    #[non_exhaustive]
    RunQuota {
        key: Box<RunQuotaKey>,
        /// Whether the limit is the default for each user, and not one set for the key's user specifically.
        is_for_each_user: bool,
        limit: u64,
        used: u64,
        /// The amount that the run needs. If this exceeds `limit`, waiting for other runs to end does not help.
        needed: u64,
        /// The number of nodes that the limit closes to the run, or `None` if it applies on all nodes. For example, a
        /// limit on a GPU model applies only on some.
        nodes: Option<u64>,
        /// The allowance that the key would need in order to admit the run.
        raised: Allowance,
    },
    /// The budget of a run quota is exhausted. The fields are as for [`Blocker::RunQuota`].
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
    /// Other teams own quota that they neither use nor lend. The fields are as for [`Blocker::RunQuota`].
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
        /// The lowest shares, in ascending order, and the share of `user`.
        shares: Vec<PersonShare>,
    },
    /// The waiting run would borrow quota, so it comes after `run`, which is within the guarantee of `team`.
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
        /// The names of the teams that borrow. An empty name means runs without a team.
        borrowers: Vec<String>,
        /// The milliseconds until the first borrowing run has run for its `min_run_time`.
        left_ms: u64,
    },
    /// The run could start by preempting `runs`, but they have `preemptible: false`.
    #[non_exhaustive]
    Protected {
        pool: String,
        runs: Vec<String>,
        /// The number of further runs that `runs` does not name.
        others: u64,
    },
    /// The run uses no GPU, and the free capacity that it needs is reserved for the GPUs of the nodes.
    #[non_exhaustive]
    KeptForGpus {
        pool: String,
        need: String,
        per_gpu: String,
        nodes: u64,
        /// The largest capacity that any one of the nodes leaves for the run.
        best_spare: String,
    },
    /// A GPU that would suit the run is out of service, and takes no new run.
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
        /// The number of further GPUs that are out of service but not listed. Only the last `GpuOutOfService` blocker
        /// counts them.
        others: u64,
    },
    /// No node of the pool has enough GPUs of the model and the memory that the run requires.
    #[non_exhaustive]
    NoSuchGpus {
        pool: String,
        /// The number of GPUs that an element needs, or `None` if it takes all GPUs of its node.
        needed: Option<u32>,
        model: Option<String>,
        min_memory_mib: u64,
        is_uniform: bool,
        /// All GPUs of the pool.
        present: Vec<GpuStock>,
    },
    /// Enough GPUs are free, but the run requires all its GPUs to be of one model, and the free ones are of several.
    #[non_exhaustive]
    MixedGpuModels {
        pool: String,
        free: Vec<GpuStock>,
    },
    /// A booking for others, or maintenance, is active or would start before the run ends.
    #[non_exhaustive]
    Booked {
        pool: String,
        booking: String,
        /// The holder of the booking, such as `team nlp`, or `None` for maintenance.
        holder: Option<String>,
        period: BookedPeriod,
        /// The number of nodes that the booking affects, among those that could hold the run.
        nodes: u64,
        /// The number of GPUs that the booking reserves on those nodes, or `None` if it reserves the whole nodes.
        gpus: Option<u64>,
        /// The run's expected duration. With `None`, the run is assumed to take a day.
        expected_ms: Option<u64>,
        /// Whether the run may be stopped for a booking.
        may_cross: bool,
        /// Whether the run is an instance of a deployment, which cannot state a time.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_service: bool,
    },
    /// The run may use a booking, but the booking has not started, is being cleared of other runs, or has too little
    /// free capacity.
    #[non_exhaustive]
    OwnBooking {
        pool: String,
        booking: String,
        period: BookedPeriod,
        /// Some of the runs that are being stopped for the booking.
        leaving: Vec<String>,
    },
    /// The run's earliest start time has not been reached.
    #[non_exhaustive]
    Deferred {
        begin: WallMicros,
        left_ms: u64,
    },
    /// The run has yielded at a checkpoint, and has not started since.
    #[non_exhaustive]
    Yielded {
        for_ms: u64,
    },
    /// The run would fit if the long-running `runs` yielded to it, which each may do just after a checkpoint.
    #[non_exhaustive]
    AwaitsYield {
        pool: String,
        runs: Vec<String>,
        /// The number of further runs that `runs` does not name.
        others: u64,
        /// The milliseconds until the first of `runs` has run for its pool's `yield_after`.
        left_ms: u64,
    },
    /// The run names the only machines that it may use, or those that it must not use.
    #[non_exhaustive]
    NamedMachines {
        only: Vec<String>,
        except: Vec<String>,
        /// Whether that leaves no machine of its pool.
        leaves_none: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        partition: Option<String>,
    },
    /// The run waits for the start of other runs, or for the end of single elements.
    #[non_exhaustive]
    Milestones {
        awaited: Vec<AfterMilestone>,
    },
    /// A limit of a pool or a booking restricts the run, as the sentence `rule` says.
    #[non_exhaustive]
    LimitRule {
        rule: String,
    },
    /// The run would take quota that the same user's earlier `run` waits for.
    #[non_exhaustive]
    OwnRunFirst {
        run: String,
    },
    /// The run would fit if the elastic `runs` gave borrowed instances back, which each does at its next checkpoint.
    #[non_exhaustive]
    AwaitsShrink {
        pool: String,
        runs: Vec<String>,
        /// The number of further runs that `runs` does not name.
        others: u64,
        /// The milliseconds until `runs` shrink even without a checkpoint.
        left_ms: u64,
    },
    /// The run is within the guarantee of `team`, but other guaranteed runs leave too few GPUs together on any node.
    #[non_exhaustive]
    Scattered {
        pool: String,
        team: String,
        /// Whether the pool has `defragment` set.
        defragments: bool,
    },
    /// The pool has `short_first`, so later runs with a shorter predicted time can be ahead.
    ShortFirst {
        /// The run's own predicted time, or `None` if nothing is known about it.
        predicted_ms: Option<u64>,
    },
    /// Nodes that would suit the run have agents of a release that could not honour all of its job.
    #[non_exhaustive]
    OutdatedAgents {
        /// The names of the first joined machines, or the ids of other nodes.
        machines: Vec<String>,
        /// The number of further machines that `machines` does not name.
        others: u64,
    },
    /// The run would fit if some of `runs` moved to other nodes, which each may do just after a checkpoint.
    #[non_exhaustive]
    AwaitsMove {
        pool: String,
        runs: Vec<String>,
        /// The number of further runs that `runs` does not name.
        others: u64,
    },
    /// The other sizes within the price bound of a serverless run are not to be had either.
    #[non_exhaustive]
    OtherOffers {
        out_of_stock: Vec<String>,
        at_limit: Vec<String>,
    },
    /// A VM on which the serverless run fits is booting in `pool`, which holds another of its offers.
    #[non_exhaustive]
    BootingElsewhere {
        pool: String,
    },
    /// The quota, or the room under a spending limit, is kept for `run`, which is ahead in the serverless queue.
    #[non_exhaustive]
    KeptRental {
        run: String,
    },
    /// A VM of `size` could be rented now, but costs more than the serverless run allows.
    #[non_exhaustive]
    PriceBound {
        size: String,
        /// What one element would pay for it, in millionths of a US dollar an hour.
        hourly_micros: u64,
        /// What one element may pay.
        bound_micros: u64,
        /// The milliseconds in which such a VM should be ready.
        boot_ms: u64,
    },
    /// The free quota of the pool's VMs is kept for the gang `run`, whose start is reserved in the other `pool`.
    VmQuotaKept {
        pool: String,
        run: String,
    },
}
