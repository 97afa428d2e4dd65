//! The types that describe a run as a client submits it. They are shared by the log, the state and the API.

use crate::build_tools::BuildTools;
use crate::gpu_record::GpuRequirement;
use crate::ids::{ContentId, FNV_OFFSET, OfferId, PoolId, fnv1a};
use crate::machine::{Labels, MachineChoice, requirement_hash};
use crate::partition::PartitionChoice;
use crate::policy::{Gang, Serverless};
use crate::resources::{Need, Resources};
use crate::stall::StallRules;
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};

/// The end of the year 9999, the last time that RFC 3339 can express. As `keep_until` it means for ever.
pub const FOR_EVER: WallMicros = WallMicros(253_402_300_799_999_000);

/// The optional settings of a run. The state keeps them only for runs that have some.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct JobSettings {
    /// The principal that submitted the run. The server derives it from the request's token, never from the request's
    /// content.
    #[serde(default)]
    pub owner: Option<String>,
    /// The time until which the run, its logs and its outputs are kept at least.
    #[serde(default)]
    pub keep_until: Option<WallMicros>,
    /// The labels that a machine must have for the run to use it.
    #[serde(default)]
    pub require: Labels,
    /// Whether the run continues when its machine loses contact with the controllers, and so may overlap with its next
    /// attempt. This only matters on machines that joined, since other nodes have no leases.
    #[serde(default)]
    pub survives_silence: bool,
    /// Whether the run is held from its submission, so that it cannot start before a client releases it.
    #[serde(default)]
    pub starts_held: bool,
    /// Settings that are sent to agents together with the specification.
    #[serde(default)]
    pub attempts: AttemptSettings,
    /// The run's parent, and whether the run has steps.
    #[serde(default)]
    pub tree: TreeSettings,
    /// Hashes of the run's data and environment, the most important first. Among equally good nodes the run prefers one
    /// that has recently started a run with the same hashes.
    #[serde(default)]
    pub locality: Vec<u64>,
    /// The group of runs with which this run should not share a node. It has no effect on a gang.
    #[serde(default)]
    pub spread: Option<NodeSpread>,
    /// The minimum capacity of the machines that the run may use. It applies even if the run needs a whole machine.
    #[serde(default)]
    pub least_machine: Option<Box<Resources>>,
    /// The VM sizes of further provider accounts and of the other tier, in addition to those of
    /// [`Scheduling::serverless`]. The state stores all of them as [`offers`](Self::offers).
    #[serde(default)]
    pub other_accounts: Vec<Serverless>,
    /// What stood for [`offers`](Self::offers) before machine version 8. The core ignores the value in a submission.
    #[doc(hidden)]
    #[serde(default)]
    pub suitable_pools: Vec<PoolId>,
    /// The run's own stall rules. Each replaces the pool's rule of the same kind.
    #[serde(default)]
    pub stall_rules: Option<Box<StallRules>>,
    /// The pools of VMs that count as having the labels in `require`. VMs have no labels, and only the submitter knows the
    /// GPU model of a VM size.
    #[serde(default)]
    pub matching_pools: Vec<PoolId>,
    /// The [class](crate::policy::PoolOptions::classes) of the pool whose defaults, limits and quota apply to the run.
    #[serde(default)]
    pub class: Option<String>,
    /// Whether the run is an interactive session, of which a quota may allow fewer than of other runs.
    #[serde(default)]
    pub is_session: bool,
    /// The settings that the job states explicitly, and so does not take from the defaults of its pool.
    #[serde(default)]
    pub stated: StatedSettings,
    /// The run's requirements on its GPUs, other than their model.
    #[serde(default)]
    pub gpus: GpuRequirement,
    /// The earliest time at which the run may start. A time in the past has no effect.
    #[serde(default)]
    pub begin: Option<WallMicros>,
    /// Whether the run may start on resources that a booking for others needs before the run ends, and be stopped then. If
    /// this is `None`, it may once it has a checkpoint, unless it is [protected](Scheduling::protected).
    #[serde(default)]
    pub crosses_bookings: Option<bool>,
    /// Whether the run serves requests, as an instance of a deployment does. Such a run never yields and is never moved.
    #[serde(default)]
    pub is_service: bool,
    /// The sizes that a gang may have above its `count`, or `None` if its size is fixed.
    #[serde(default)]
    pub elasticity: Option<Elasticity>,
    /// The machines that the run may use, and whether its members may share one.
    #[serde(default)]
    pub machines: MachineChoice,
    /// What must happen in other runs before this one starts, beside the ends in [`Scheduling::after`].
    #[serde(default)]
    pub milestones: Vec<AfterMilestone>,
    /// Whether an element fails if it is interrupted, instead of being queued again. Such a run never yields, is never
    /// moved to another node, and never crosses a booking.
    #[serde(default)]
    pub starts_once: bool,
    /// What the run overrides of its owner's notification settings.
    #[serde(default)]
    pub notifications: Option<Box<crate::notification::RunNotifications>>,
    /// The oldest protocol version whose agents can honour all of the job, or 0 if any agent can. The run does not start
    /// on a node whose agent is known to be older.
    #[serde(default)]
    pub min_agent_protocol: u32,
    /// The [partitions](crate::policy::PoolOptions::partitions) that the job names, and the one that the run is in.
    #[serde(default)]
    pub partitions: Option<Box<PartitionChoice>>,
    /// The paths that a client has named as scratch since the submission. They apply in addition to those of the job.
    #[serde(default)]
    pub scratch: Vec<String>,
    /// The tools with which a node builds the run's environment. The run does not start on a machine that lacks one.
    #[serde(default)]
    pub build_tools: BuildTools,
    /// Whether each element takes a whole GPU of the server's own machine, although the job names none. It waits for one
    /// only behind other such runs, and otherwise starts without. The core adds the GPU to the run's need, and removes it.
    #[serde(default)]
    pub has_optional_gpu: bool,
    /// The offers on which a run that names no pool may execute. The first has the tier that the job asks for. The core
    /// fills this in, and ignores the value in a submission.
    #[serde(default)]
    pub offers: Vec<OfferId>,
    /// The most that the run may pay for those offers.
    #[serde(default)]
    pub price_bound: PriceBound,
    /// The time that the run waits for a low-priority VM before it may take a dedicated one.
    #[serde(default)]
    pub dedicated_after_time: Option<Millis>,
    /// Whether the program continues from its saves, so that the run may be moved to cheaper VMs. If this is `None`, it
    /// may once it has shown that.
    #[serde(default)]
    pub resumes: Option<bool>,
}

/// A bound on the part of a VM's price that one element of a serverless run pays.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PriceBound {
    /// The bound in millionths of a US dollar an hour, if the job or its team has one.
    pub max: Option<u64>,
    /// Whether the job names its price or its sizes. Otherwise the bound is at most twice the cheapest offer of a tier.
    pub is_stated: bool,
}

/// A dependency that can be met while the other run goes on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AfterMilestone {
    /// The name of a run of the same workspace.
    pub run: String,
    pub milestone: Milestone,
}

impl AfterMilestone {
    /// Creates a dependency that is met when the run named `run` reaches `milestone`.
    pub fn new(run: impl Into<String>, milestone: Milestone) -> AfterMilestone {
        AfterMilestone { run: run.into(), milestone }
    }
}

/// A point in the life of a run for which another run can wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Milestone {
    /// Each of its elements has started or was cancelled.
    Started,
    /// The element at this position has ended as `on` requires. If it ends otherwise, the dependent run is cancelled.
    ElementEnded { element: u32, on: DependsOn },
}

/// The sizes that an elastic gang may have. The `count` of its submission is its minimum.
///
/// The gang changes its size by restarting all members from their checkpoints. Its expected time is that at the minimum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Elasticity {
    /// The largest number of members.
    pub max: u32,
    /// The difference between two neighbouring sizes.
    pub step: u32,
    /// How long the program needs to stop, start again and load its checkpoint. The gang grows only if it gains more than that.
    pub restart_time: Millis,
}

impl Elasticity {
    /// Creates a range that has every size up to `max`, for a program that restarts in two minutes.
    #[inline]
    pub fn new(max: u32) -> Elasticity {
        Elasticity { max, step: 1, restart_time: Millis::seconds(120) }
    }
}

/// A record of which settings a job states explicitly, for the settings whose value in [`Submit`] cannot be
/// distinguished from a default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StatedSettings {
    /// The time limit in the specification, which the core cannot read. 0 means that the run must have none.
    pub time_limit: Option<Millis>,
    /// Whether the job states its priority. Any priority other than 50 counts as stated.
    pub priority: bool,
    /// Whether the job states that it is preemptible.
    pub preemptible: bool,
    /// Whether the job states its grace period. Any period other than [`DEFAULT_GRACE`] counts as stated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub grace: bool,
}

/// The time between SIGTERM and SIGKILL if neither a job nor its pool sets one.
pub const DEFAULT_GRACE: Millis = Millis::seconds(30);

impl JobSettings {
    /// Returns the partition that the run is in, if its pool has any.
    #[inline]
    pub fn find_partition(&self) -> Option<&str> {
        self.partitions.as_ref()?.current.as_deref()
    }

    /// Lists the partitions that the job names.
    pub fn list_named_partitions(&self) -> &[String] {
        self.partitions.as_ref().map_or(&[], |choice| choice.named.as_slice())
    }

    /// Replaces the named partitions, and removes the restriction to the machines of the present one.
    #[doc(hidden)]
    pub fn reset_partitions(&mut self, named: &[String]) {
        if let Some(choice) = self.partitions.take().filter(|choice| choice.current.is_some()) {
            self.machines.only = choice.own_machines;
        }
        self.partitions = PartitionChoice::from_names(named);
    }

    /// Returns the time limit of the run's attempts, as far as the core knows it. 0 means that there is none.
    #[inline]
    pub fn find_time_limit(&self) -> Option<Millis> {
        self.attempts.time_limit.or(self.stated.time_limit)
    }

    /// Returns whether the VMs of a pool count as having the labels, the GPUs and the names that the run requires.
    #[doc(hidden)]
    #[inline]
    pub fn accepts_vms(&self, pool: PoolId) -> bool {
        let has_only_choice = !self.machines.is_empty() && self.require.is_empty() && self.gpus.is_empty();
        let is_suitable = has_only_choice || self.matching_pools.contains(&pool) || !self.selects_machines();
        self.machines.allows(None) && is_suitable
    }

    /// Returns whether the run requires anything of a machine other than a recent agent and build tools, which a new node
    /// may have.
    #[doc(hidden)]
    #[inline]
    pub fn selects_machines(&self) -> bool {
        !(self.require.is_empty()
            && self.least_machine.is_none()
            && self.gpus.is_empty()
            && self.machines.is_empty())
    }

    /// Returns a hash of the run's requirements on machines, by which the queue groups runs. The hash is 0 if any
    /// machine is acceptable.
    #[doc(hidden)]
    pub fn requirement_hash(&self) -> u64 {
        let extend = |parts: &[u64]| {
            parts.iter().fold(FNV_OFFSET, |hash, part| fnv1a(hash, &part.to_le_bytes())).max(1)
        };
        let mut hash = requirement_hash(&self.require);
        if let Some(min) = &self.least_machine {
            hash = extend(&[hash, min.vcpu.into(), min.memory_mib, min.gpu_milli.into()]);
        }
        if !self.gpus.is_empty() {
            hash = extend(&[hash, self.gpus.min_memory_mib, self.gpus.is_uniform.into()]);
        }
        if !self.machines.is_empty() {
            hash = extend(&[hash, self.machines.to_hash()]);
        }
        if self.min_agent_protocol != 0 {
            hash = extend(&[hash, self.min_agent_protocol.into()]);
        }
        if !self.build_tools.is_empty() {
            hash = extend(&[hash, 0, self.build_tools.to_bits()]);
        }
        hash
    }
}

/// A rule that spreads a group of runs over nodes, so that the loss of one node stops few of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSpread {
    /// The id of the group. Of the nodes where the run fits, it takes one with the fewest runs of this group.
    pub group: u64,
    /// Whether the run waits for a new node if every node where it fits already has a run of the group, provided that
    /// the pool can get one.
    pub grows_pool: bool,
}

/// The position of a run in a tree of runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TreeSettings {
    /// The name of the parent, which has the same workspace and owner. A parent ends only after all its children.
    #[serde(default)]
    pub parent: Option<String>,
    /// Whether the run consists of steps. Such a run is never placed: a driver submits its steps and ends it; see
    /// `tree`.
    #[serde(default)]
    pub has_steps: bool,
    /// Whether the run keeps its own priority instead of inheriting its parent's.
    #[serde(default)]
    pub has_own_priority: bool,
}

impl TreeSettings {
    /// Returns `true` if nothing is set. Only then can earlier releases read a value that contains these settings.
    #[inline]
    pub fn is_empty(&self) -> bool {
        *self == TreeSettings::default()
    }
}

/// Settings of attempts that are not part of the specification, and so do not affect whether two submissions are the
/// same run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct AttemptSettings {
    /// The blob with the modification times of the run's code.
    #[serde(default)]
    pub code_times: Option<ContentId>,
    /// The maximum size, in bytes, up to which files that the command writes in addition to its outputs are kept.
    /// With `None`, the agent applies its default.
    #[serde(default)]
    pub keep_bytes: Option<u64>,
    /// A time limit that replaces the one in the specification. 0 means no limit.
    #[serde(default)]
    pub time_limit: Option<Millis>,
    /// The longest time that the pool allows for the job's preparation. The core sets it in each assignment.
    #[serde(default)]
    pub preparation_limit: Option<Millis>,
    /// Whether the pool limits idle GPUs, so that a declared purpose cannot exempt the run. The core sets it in each
    /// assignment.
    #[serde(default)]
    pub limits_idle_gpus: bool,
}

impl AttemptSettings {
    /// Returns `true` if nothing is set. Only then can earlier releases read a value that contains these settings.
    #[inline]
    pub fn is_empty(&self) -> bool {
        *self == AttemptSettings::default()
    }
}

/// A change to one setting of a run that has not ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunSetting {
    /// The run's priority. Higher values start first.
    Priority(u8),
    /// The run's team, or `None` for no team.
    Team(Option<String>),
    /// The expected duration of one element, or `None` if it is unknown.
    ExpectedTime(Option<Millis>),
    /// The maximum number of elements that run at the same time, or `None` for no limit.
    MaxConcurrent(Option<u32>),
    /// The time limit, or 0 for none. It applies to running attempts too, and may be set on an ended run before a retry.
    TimeLimit(Millis),
    /// Chooses the checkpoint from which one element, or every element, resumes until it saves a new one. It may be set on
    /// an ended run before a retry.
    Resume { element: Option<u32>, from: ResumeFrom },
    /// Changes where and when a run starts. None of its elements may be on a node.
    Repair(Box<RunRepair>),
    /// Replaces [`AttemptSettings::keep_bytes`]. It may be set on an ended run before a retry.
    KeepBytes(u64),
    /// Replaces [`JobSettings::scratch`]. It may be set on an ended run before a retry.
    Scratch(Vec<String>),
}

/// Corrections to the submission of a queued run. `None` leaves a setting unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct RunRepair {
    /// The pool that becomes the run's home.
    pub pool: Option<String>,
    /// The run's class. An empty name selects the pool's default.
    pub class: Option<String>,
    /// The earliest start. A time in the past lets the run start now.
    pub begin: Option<WallMicros>,
    /// Replaces all dependencies and milestones. They may also be set on an ended run before a retry.
    pub after: Option<Vec<After>>,
    /// The run's partitions. An empty list selects the pool's default.
    #[serde(default)]
    pub partitions: Option<Vec<String>>,
    /// The number of members of a gang that has never started. Each keeps its resources.
    #[serde(default)]
    pub members: Option<u32>,
}

/// The stored checkpoint from which an element resumes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResumeFrom {
    #[default]
    Latest,
    Previous,
    /// The element starts with an empty checkpoint directory.
    Nothing,
    /// The kept save with this number.
    Save(u32),
}

impl ResumeFrom {
    /// Returns `true` for `Latest`, which is the default and the only value that earlier releases support.
    #[inline]
    pub fn is_latest(&self) -> bool {
        *self == ResumeFrom::Latest
    }

    /// Returns the [`JobSettings::min_agent_protocol`] that a run needs to resume from this checkpoint.
    #[doc(hidden)]
    #[inline]
    pub fn min_agent_protocol(&self) -> u32 {
        match self {
            ResumeFrom::Latest | ResumeFrom::Previous | ResumeFrom::Nothing => 0,
            ResumeFrom::Save(_) => crate::message::SAVES_PROTOCOL,
        }
    }
}

/// A run as it is submitted. Everything that the scheduler does not need is in `body`.
///
/// Programs create it with [`Submit::new`], which may be the base of a struct literal.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Submit {
    /// The name that the client has chosen. It is both the run's identity and its idempotency key.
    pub name: String,
    pub workspace: String,
    /// The group under which the run is listed.
    pub experiment: String,
    /// The name of the pool. `None` selects the default pool, or one that is chosen by `scheduling.serverless`.
    pub pool: Option<String>,
    /// The number of elements, which is 1 for a run that is not an array.
    pub count: u32,
    /// The resources that each element needs.
    pub need: Need,
    /// The run's priority. Higher values start first.
    pub priority: u8,
    pub scheduling: Scheduling,
    /// The maximum number of times that an element is retried after its program fails.
    pub retries: u16,
    /// What an agent does with the run when it loses contact with the controllers.
    pub on_disconnect: OnDisconnect,
    /// The time between SIGTERM and SIGKILL when the run is stopped.
    pub grace: Millis,
    /// Digest of `body`. Submissions with the same name and digest are the same run.
    pub digest: ContentId,
    /// The run's specification, opaque to the scheduler.
    #[serde(with = "serde_bytes")]
    pub body: Vec<u8>,
    /// What most runs leave at its default. In the log, [`stored::submission`](crate::stored::submission) writes it.
    #[serde(skip)]
    pub settings: JobSettings,
}

/// The settings that control how a run is scheduled relative to others. By default a run depends on no other run and
/// belongs to no team.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Scheduling {
    /// The team for fair share within a pool.
    pub team: Option<String>,
    /// Runs of the same workspace that must end first.
    pub after: Vec<After>,
    /// The maximum number of elements that run at the same time, or `None` for no limit.
    pub max_concurrent: Option<u32>,
    /// If set, the elements form a gang: all of them start at once, or none does.
    pub gang: Option<Gang>,
    /// The expected duration of one element, if known. A run that takes longer is not stopped.
    pub expected_time: Option<Millis>,
    /// Whether the run is never stopped for another run, whatever its band or share.
    pub protected: bool,
    /// The number of evictions after which the run moves to a dedicated pool, if there is one.
    pub dedicated_after: Option<u16>,
    /// The time within which the run must finish. The run uses low-priority VMs as long as it is on schedule.
    pub deadline: Option<Millis>,
    /// VM sizes for a run that names no pool.
    pub serverless: Option<Box<Serverless>>,
}

/// A dependency on another run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct After {
    pub run: String,
    pub on: DependsOn,
}

/// The way in which a run must end for a dependent run to start. If it ends in another way, the dependent run is
/// cancelled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DependsOn {
    #[default]
    Completed,
    /// The run must fail or be cancelled, unless it was cancelled because it was not needed.
    Failed,
    /// The run may end in any way.
    Ended,
}

impl DependsOn {
    /// Returns `true` if a run that ends with `ending` meets this condition.
    pub fn is_met_by(self, ending: Ending) -> bool {
        match self {
            DependsOn::Completed => ending == Ending::Completed,
            DependsOn::Failed => ending != Ending::Completed,
            DependsOn::Ended => true,
        }
    }
}

/// The action that an agent takes for a run after a whole lease without contact with a controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnDisconnect {
    #[default]
    Continue,
    Stop,
}

/// The final state of a run or an element.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Ending {
    Completed,
    Failed,
    Canceled,
}
