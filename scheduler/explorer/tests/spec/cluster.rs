//! Everything that the rules know about a cluster at one moment. Pools, nodes, runs and teams are indexes.

use super::Seconds;
use super::amounts::HostAmounts;
use super::gpu_set::GpuSet;
use super::partitions::PARTITIONS;

pub(crate) const TEAMS: usize = 3;
/// The user who owns the cluster, in a case that has nodes for owners: the first of team c.
pub(crate) const CLUSTER_OWNER: usize = 4;

#[derive(Clone, Debug, Default)]
pub(crate) struct TinyCluster {
    pub(crate) now: Seconds,
    /// The other pools are by default the fallbacks of the first, in order.
    pub(crate) pools: Vec<TinyPool>,
    pub(crate) nodes: Vec<TinyNode>,
    /// All other GPUs are A100s.
    pub(crate) v100s: GpuSet,
    /// The GPUs that are unhealthy or drained, or whose node is drained.
    pub(crate) out_of_service: GpuSet,
    /// The GPUs and hosts of the VMs that the scheduler need not count on: they are booting, being deleted or drained for
    /// another pool, or the provider's stock or the quota of their family may not allow them.
    pub(crate) unready: GpuSet,
    /// The GPUs and hosts of the VMs that have not been requested.
    pub(crate) unrented: GpuSet,
    /// The GPUs of nodes that are evicted, or past the deadline of a drain.
    pub(crate) leaving: GpuSet,
    /// The GPUs and hosts of the nodes that cannot confine runs, and so take one user at a time.
    pub(crate) for_one_user: GpuSet,
    /// Those of the nodes that take only the cluster's owners.
    pub(crate) for_owners: GpuSet,
    /// Those of the machines that cannot build images.
    pub(crate) without_engine: GpuSet,
    pub(crate) teams: [TeamQuota; TEAMS],
    pub(crate) user_quota: UserQuota,
    /// The workspace's limit on running members.
    pub(crate) max_running: Option<u32>,
    /// The last time at which a client has changed a quota or that limit.
    pub(crate) quota_changed: Seconds,
    /// The last time at which a booking has ended under a unit, which may have started there without quota.
    pub(crate) exemption_ended: Seconds,
    pub(crate) bookings: Vec<TinyBooking>,
    /// The runs, in order of submission.
    pub(crate) runs: Vec<TinyRun>,
    /// What is on the nodes, in order of start.
    pub(crate) units: Vec<RunningUnit>,
    /// Whether any job of the case is not [plain](TinyJob::is_plain), so that CPUs or memory can run out before GPUs do.
    pub(crate) has_uneven_jobs: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TinyPool {
    /// Whether the nodes are VMs. A VM that the pool could rent counts as an idle node.
    pub(crate) is_rented: bool,
    /// The time in which a VM boots, and in which one is deleted.
    pub(crate) boot_time: Seconds,
    /// Whether the VMs are of the family whose quota the pools share.
    pub(crate) shares_family: bool,
    pub(crate) order: TinyOrder,
    pub(crate) backfill: TinyBackfill,
    pub(crate) preempts_by_band: bool,
    pub(crate) preempts_by_share: bool,
    pub(crate) min_run_time: Seconds,
    pub(crate) yield_after: Option<Seconds>,
    pub(crate) defragments: bool,
    pub(crate) short_first: bool,
    pub(crate) fallback_after: Seconds,
    /// Whether the VMs are of low priority, so that runs with a deadline may leave them for any other pool.
    pub(crate) is_spot: bool,
    pub(crate) access: PoolAccess,
}

/// How runs get into a pool other than the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum PoolAccess {
    #[default]
    Fallback,
    /// The pool is no fallback, but everyone may use it.
    Open,
    /// The pool is no fallback, and belongs to a team that has none of the case's users.
    Foreign,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum TinyOrder {
    #[default]
    People,
    Fair,
    Strict,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum TinyBackfill {
    #[default]
    Easy,
    Conservative,
    None,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct TinyNode {
    pub(crate) pool: usize,
    pub(crate) gpus: GpuSet,
}

/// A team's quota of GPUs, in all pools together.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TeamQuota {
    pub(crate) guarantee: u32,
    pub(crate) limit: Option<u32>,
    pub(crate) lending_limit: Option<u32>,
    pub(crate) a100_limit: Option<u32>,
    /// The team's budget for the month in seconds of one CPU, and what it has used since it got one.
    pub(crate) budget: Option<u64>,
    pub(crate) spent: u64,
}

impl TeamQuota {
    pub(crate) fn has_spent_budget(&self) -> bool {
        self.budget.is_some_and(|budget| self.spent >= budget)
    }
}

/// The limits that each user has separately.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UserQuota {
    pub(crate) gpus: Option<u32>,
    pub(crate) runs: Option<u32>,
}

/// A booking whose window has not ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TinyBooking {
    /// The team that holds the booking, or `None` for maintenance.
    pub(crate) holder: Option<usize>,
    /// The only user of the team who holds the booking, if it is personal.
    pub(crate) person: Option<usize>,
    pub(crate) pool: usize,
    pub(crate) gpus: GpuSet,
    /// The number of GPUs, if the scheduler chooses them.
    pub(crate) count: Option<u32>,
    pub(crate) from: Seconds,
    pub(crate) until: Seconds,
}

impl TinyBooking {
    pub(super) fn is_held_by(&self, job: &TinyJob) -> bool {
        self.holder == Some(job.team) && self.person.is_none_or(|user| user == job.user)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct TinyJob {
    pub(crate) name: char,
    pub(crate) home: usize,
    pub(crate) team: usize,
    /// Users of different teams have different numbers.
    pub(crate) user: usize,
    /// The priority band, from 0 for low to 2 for high. All runs of a band have the same priority.
    pub(crate) band: u8,
    /// The number of places of a member, which is 1 for a fraction and for a run without GPUs.
    pub(crate) gpus_per_member: u32,
    /// The thousandths that a member needs of each of its GPUs.
    pub(crate) gpu_milli: u32,
    /// The CPUs and memory of a member.
    pub(crate) amounts: HostAmounts,
    /// The number of members that start together. It is less than `max_size` if the run is elastic.
    pub(crate) min_size: u32,
    pub(crate) max_size: u32,
    /// The number of elements of an array, and otherwise 1.
    pub(crate) elements: u32,
    /// The true duration of every attempt. A run that states no time never ends.
    pub(crate) time: Option<Seconds>,
    pub(crate) grace: Seconds,
    pub(crate) is_protected: bool,
    pub(crate) crosses_bookings: Option<bool>,
    /// The GPUs that have the required model and are on a machine that the job and its user may use, in the run's present
    /// partition.
    pub(crate) suitable: GpuSet,
    /// Those GPUs in each partition that the job names.
    pub(crate) partitions: [Option<GpuSet>; PARTITIONS],
    pub(crate) names_model: bool,
    pub(crate) needs_one_model: bool,
    pub(crate) needs_distinct_nodes: bool,
    /// Whether the run is an instance of a deployment, which the scheduler knows never to end.
    pub(crate) is_service: bool,
    /// The run that waits for this one, and lends it its resources.
    pub(crate) parent: Option<usize>,
    pub(crate) deadline: Option<Seconds>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct TinyRun {
    pub(crate) job: TinyJob,
    pub(crate) pool: usize,
    /// If the job names partitions, the one that the run is in, and the first that has admitted it.
    pub(crate) partition: Option<usize>,
    pub(crate) first_partition: Option<usize>,
    /// The number of units that are not on nodes and have not ended.
    pub(crate) pending: u32,
    /// The time of the submission, or the earliest start if that is later.
    pub(crate) queued: Seconds,
    /// The last time at which the run was queued, started, stopped or moved to another pool.
    pub(crate) waits_since: Seconds,
    pub(crate) has_checkpoint: bool,
    /// Whether the run was retried, after which it may count as old or as new.
    pub(crate) is_retried: bool,
    /// The time that the run has spent in interrupted attempts.
    pub(crate) served: Seconds,
    pub(crate) promise: Option<StartPromise>,
    pub(crate) claim: Option<PaidClaim>,
    /// The time since which the run has had the first reservation of its pool, and the time at which that begins.
    pub(crate) reserved_since: Option<Seconds>,
    pub(crate) reserved_start: Option<Seconds>,
}

/// The quota and the slots that the scheduler has taken for a run before its start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PaidClaim {
    pub(crate) since: Seconds,
    pub(crate) size: u32,
}

/// A start that the scheduler owes a run because of an earlier decision.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StartPromise {
    pub(crate) reason: PromiseReason,
    pub(crate) since: Seconds,
    /// The least number of members with which the run must start.
    pub(crate) size: u32,
    /// Whether the promise still holds. Events that the scheduler could not foresee release it.
    pub(crate) is_binding: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PromiseReason {
    OthersStopped,
    /// Others were stopped for the further members of an elastic run.
    Growth,
    Restart,
    /// The run has moved to another pool, or to another partition.
    ChangedPool,
}

/// What starts and stops as a whole: a single run, an element of an array, or a gang.
#[derive(Clone, Debug)]
pub(crate) struct RunningUnit {
    /// A number that no other unit ever has.
    pub(crate) id: u64,
    pub(crate) run: usize,
    /// The GPUs of each member, by rank.
    pub(crate) members: Vec<GpuSet>,
    pub(crate) started: Seconds,
    /// The time of the last checkpoint since the start.
    pub(crate) saved: Option<Seconds>,
    pub(crate) notice: Option<UnitNotice>,
    /// The CPUs and memory that the unit has taken from its node, if it runs on a loan.
    pub(crate) taken: Option<HostAmounts>,
}

/// The request to a unit to stop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnitNotice {
    pub(crate) kind: NoticeKind,
    /// The run for which the unit is stopped.
    pub(crate) beneficiary: Option<usize>,
    pub(crate) reaches_all_members: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoticeKind {
    Cancel,
    NodeLeaves,
    Booking,
    Preempt,
    Yield,
    Move,
    Shrink,
    Grow,
    /// The run is ahead of its deadline, and returns to low-priority VMs.
    Postpone,
    /// A cause for which no case gives an occasion.
    Other,
}

impl NoticeKind {
    /// Returns whether the unit starts again at once, instead of going back to the queue.
    pub(super) fn restarts(self) -> bool {
        matches!(self, NoticeKind::Move | NoticeKind::Shrink | NoticeKind::Grow)
    }
}

impl RunningUnit {
    pub(crate) fn gpus(&self) -> GpuSet {
        self.members.iter().copied().collect()
    }

    pub(crate) fn size(&self) -> u32 {
        self.members.len() as u32
    }

    /// Returns the time since which work is lost if the unit stops.
    pub(super) fn unsaved_since(&self) -> Seconds {
        self.saved.unwrap_or(self.started)
    }
}

impl TinyCluster {
    pub(crate) fn job(&self, run: usize) -> &TinyJob {
        &self.runs[run].job
    }

    pub(super) fn pool_of(&self, run: usize) -> &TinyPool {
        &self.pools[self.runs[run].pool]
    }

    pub(crate) fn gpus_of_pool(&self, pool: usize) -> GpuSet {
        self.nodes.iter().filter(|node| node.pool == pool).map(|node| node.gpus).collect()
    }

    /// Returns the GPUs that the selected jobs hold, also while they stop.
    pub(super) fn held_by(&self, selects: impl Fn(&TinyJob) -> bool) -> GpuSet {
        self.units.iter().filter(|unit| selects(self.job(unit.run))).map(RunningUnit::gpus).collect()
    }

    /// Lists the runs that have something to start now.
    pub(crate) fn list_waiting(&self) -> impl Iterator<Item = usize> {
        (0..self.runs.len()).filter(|run| self.runs[*run].pending > 0 && self.runs[*run].queued <= self.now)
    }

    pub(crate) fn find_end(&self, unit: &RunningUnit) -> Option<Seconds> {
        Some(unit.started + self.job(unit.run).time?)
    }

    /// Returns the cluster without the selected units.
    pub(super) fn without(&self, selects: impl Fn(&RunningUnit) -> bool) -> TinyCluster {
        let mut cluster = self.clone();
        cluster.units.retain(|unit| !selects(unit));
        cluster
    }

    /// Returns the cluster with one more unit of `run`, on `gpus`.
    pub(super) fn with_start(&self, run: usize, gpus: GpuSet) -> TinyCluster {
        let mut cluster = self.clone();
        let (members, started) = (vec![gpus], self.now);
        cluster.units.push(RunningUnit {
            id: u64::MAX,
            run,
            members,
            started,
            saved: None,
            notice: None,
            taken: None,
        });
        cluster
    }

    /// Returns the cluster with `run` queued in `pool`.
    pub(super) fn with_move(&self, run: usize, pool: usize) -> TinyCluster {
        let mut cluster = self.clone();
        cluster.runs[run].pool = pool;
        cluster
    }

    /// Lets time pass until `time`, and charges the budgets for it. Returns whether one of them has run out.
    pub(crate) fn spend_until(&mut self, time: Seconds) -> bool {
        let before = self.teams.map(|quota| quota.has_spent_budget());
        for unit in &self.units {
            let job = &self.runs[unit.run].job;
            let [cpus, _] = unit.taken.unwrap_or(job.amounts);
            if self.teams[job.team].budget.is_some() {
                self.teams[job.team].spent += u64::from(cpus * unit.size()) * (time - self.now);
            }
        }
        self.now = time;
        before != self.teams.map(|quota| quota.has_spent_budget())
    }

    /// Returns the cluster at a later time, if nothing starts or is stopped until then.
    pub(super) fn advance_to(&self, time: Seconds) -> TinyCluster {
        let mut cluster = self.without(|unit| self.find_end(unit).is_some_and(|end| end <= time));
        cluster.bookings.retain(|booking| booking.until > time);
        TinyCluster { now: time, ..cluster }
    }
}
