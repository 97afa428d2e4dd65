//! The messages about runs that controllers and agents exchange. Both drivers transport them.

use crate::build_tools::BuildTools;
use crate::gpu_record::{GpuPolicy, GpuRecord};
use crate::gpus::Devices;
use crate::ids::{ContentId, Fence, Slot};
use crate::isolation::Isolation;
use crate::job::{AttemptSettings, OnDisconnect, ResumeFrom};
use crate::resources::Resources;
use crate::stall::StallReport;
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};

/// The first protocol version in which agents and controllers distinguish saves from other snapshots.
#[doc(hidden)]
pub const SAVES_PROTOCOL: u32 = 9;

/// The first protocol version that has [`FromWorker::Outlook`].
#[doc(hidden)]
pub const OUTLOOK_PROTOCOL: u32 = 11;

/// How long before an announced end of a VM its runs are evicted. Until then, the cloud may move or cancel that end.
pub const EVICTION_LEAD: Millis = Millis::seconds(300);

/// A message to an agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ToWorker {
    /// Start an attempt. An attempt that the agent knows already is not started twice.
    Start(Box<Assignment>),
    /// Stop an attempt: send SIGTERM, then SIGKILL after its grace period.
    Stop { fence: Fence, cause: StopCause },
    /// The result is durable (or was refused as superseded): forget the attempt and its folder.
    Acknowledge { fence: Fence },
    /// The node is being evicted: write each run's notice file, and stop the run before the node is gone.
    Evicted {
        /// The time until the node is gone.
        notice: Millis,
    },
    /// The checkpoint is in the log. Earlier ones of the attempt may be deleted.
    CheckpointKept { fence: Fence, content: ContentId },
    /// Report all attempts to the leader of `term`. An agent that has seen a later term ignores this message.
    Attach { term: u64 },
    /// The node is released: stop everything and exit.
    Leave,
    /// The lease of a machine that joined is renewed: no leased attempt there starts elsewhere before `lost_after` has passed
    /// since the machine sent its request.
    Renewed {
        /// The `sent` value of the [`FromWorker::Renew`] that this message responds to.
        sent: Millis,
        lost_after: Millis,
    },
    /// Replace the time limit with which a running attempt started. 0 means no limit.
    TimeLimit { fence: Fence, limit: Millis },
    /// The attempts that are valid under a lease. Only these attempts may be thawed. This message precedes the
    /// `Renewed` with the same `sent`.
    Valid { sent: Millis, fences: Vec<Fence> },
    /// The timeouts of the [rules](crate::stall::StallRules) that apply to a running attempt. Idle GPUs are reported
    /// only if `idle_gpus` is set.
    StallTimes { fence: Fence, no_progress: Option<Millis>, idle_gpus: Option<Millis> },
    /// The attempt and the rest of its gang have just become stalled: capture its stack traces.
    Stalled { fence: Fence },
    /// End an attempt that is being stopped at once, without the rest of its grace period.
    Kill { fence: Fence },
}

/// Everything that an agent needs to start one attempt of an element.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Assignment {
    pub fence: Fence,
    pub slot: Slot,
    /// The number of elements in the run, which is 1 for a run that is not an array.
    pub count: u32,
    pub run: String,
    pub workspace: String,
    /// The number of the attempt, counted from 1.
    pub attempt: u32,
    pub resources: Resources,
    pub devices: Devices,
    /// The checkpoint of an earlier attempt, to continue from.
    pub checkpoint: Option<ContentId>,
    /// The addresses of the gang's members, or `None` if the run is not a gang.
    pub gang: Option<Rendezvous>,
    /// Digest of the run's specification.
    pub body: ContentId,
    /// The action to take after losing contact with the controllers.
    pub on_disconnect: OnDisconnect,
    /// The time between SIGTERM and SIGKILL when the attempt is stopped.
    pub grace: Millis,
    /// Whether the attempt may run only while its machine has a lease, which the leader renews.
    #[serde(default)]
    pub is_leased: bool,
    /// The Unix user under which the attempt executes, or `None` for the agent's own user.
    #[serde(default)]
    pub unix_user: Option<Box<str>>,
    #[serde(default)]
    pub settings: AttemptSettings,
    #[serde(default)]
    pub resume: ResumeOrder,
    /// The settings with which the attempt's pool assigns its GPUs.
    #[serde(default)]
    pub gpu_policy: GpuPolicy,
    /// Whether the attempt's user has the machine alone, so that the files of earlier users must be deleted first.
    #[serde(default)]
    pub is_alone: bool,
    /// The user from whose attempt the agent must keep its own files and those of other users. `None` for an owner of
    /// the cluster, and if the users trust each other.
    #[serde(default)]
    pub tenant: Option<Tenant>,
}

/// A user whose runs are confined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenant {
    pub name: Box<str>,
    /// The first of the user's [`Tenant::IDS`] Unix ids. They are the same on all machines, and no other user ever gets
    /// them.
    pub id: u32,
}

impl Tenant {
    /// The lowest id of a user. The range lies above the ids of SSSD and of systemd's containers, and below 2^31.
    pub const FIRST_ID: u32 = 2_001_000_000;
    /// The number of ids of one user. A container needs more than one, because packages bring system accounts.
    pub const IDS: u32 = 2048;
}

/// The information that an agent needs, in addition to [`Assignment::checkpoint`], to fill the checkpoint directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeOrder {
    pub from: ResumeFrom,
    /// For a gang, the rank and the checkpoint of each member that has one.
    pub members: Vec<(u32, ContentId)>,
}

/// The addresses and port by which the members of a gang find each other. An element's index is its rank.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rendezvous {
    /// The address of each member, by rank.
    pub addresses: Vec<String>,
    /// The port on which rank 0 listens. It changes with each start of the gang.
    pub port: u16,
}

/// The reason why an attempt is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopCause {
    Canceled,
    /// A later attempt replaced this one.
    Superseded,
    NodeLeaving,
    Evicted,
    /// A more entitled run needs the resources.
    Preempted,
    /// Another member of its gang ended early.
    GangBroken,
    /// The run is ahead of its deadline and can continue on cheaper VMs.
    Postponed,
    /// The deadline of its node's drain has passed.
    Drained,
    /// The attempt's pool or provider account has reached its monthly spending limit.
    Capped,
    /// The attempt has made no progress, or left its GPUs idle, for as long as a stall rule allows.
    Stalled,
    /// A booking needs the attempt's resources.
    Booked,
    /// The attempt yields, just after a checkpoint, to a run that has had less execution time.
    Yielded,
    /// The attempt moves to another node, which lets a waiting run start.
    Relocated,
    /// Its elastic gang restarts with more members.
    Growing,
    /// Its elastic gang restarts with fewer members, because a waiting run needs what the gang has borrowed.
    Shrinking,
    /// The attempt has just saved, and continues where it costs less: on low-priority VMs, or beside other runs.
    Economizing,
}

impl StopCause {
    /// Returns whether the attempt is stopped so that its elastic gang can change its size.
    #[inline]
    pub fn is_resize(self) -> bool {
        matches!(self, StopCause::Growing | StopCause::Shrinking)
    }

    /// Returns the cause to send to an agent. Agents of earlier releases cannot decode the later causes.
    #[doc(hidden)]
    pub fn for_agent(self) -> StopCause {
        match self {
            StopCause::Drained | StopCause::Capped => StopCause::NodeLeaving,
            StopCause::Booked | StopCause::Yielded | StopCause::Relocated => StopCause::Preempted,
            StopCause::Growing | StopCause::Shrinking | StopCause::Economizing => StopCause::Preempted,
            StopCause::Canceled
            | StopCause::Superseded
            | StopCause::NodeLeaving
            | StopCause::Evicted
            | StopCause::Preempted
            | StopCause::GangBroken
            | StopCause::Postponed
            | StopCause::Stalled => self,
        }
    }
}

/// A message from an agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum FromWorker {
    /// All attempts on the node. This is the response to `ToWorker::Attach`.
    Attach {
        /// A random number that changes whenever the node's directory is recreated.
        incarnation: u64,
        /// The attempts that have not been acknowledged, each with its phase and the time at which the phase started.
        attempts: Vec<(Fence, Phase, WallMicros)>,
    },
    Heartbeat,
    /// An attempt entered its next phase.
    Phase {
        fence: Fence,
        phase: Phase,
        /// The time at which the phase started.
        at: WallMicros,
    },
    /// The address at which other nodes can reach this node. Sent after each `Attach`.
    Reachable {
        /// A host name or an IP address.
        address: String,
    },
    /// A checkpoint with a new save is in the store. Sent again on each connection until it is acknowledged.
    Checkpoint {
        fence: Fence,
        content: ContentId,
    },
    /// Like `Checkpoint`, but without a new save: for example, only logs have changed.
    Snapshot {
        fence: Fence,
        content: ContentId,
    },
    /// The node has captured a save, and uploads it even if the command is stopped now.
    SaveCaptured {
        fence: Fence,
        /// For how long the save had been waiting, as it does behind a slow upload.
        age: Millis,
    },
    /// The progress of an attempt, as its program reports it.
    Progress {
        fence: Fence,
        progress: Progress,
    },
    /// An attempt ended. Sent again on each connection until it is acknowledged.
    Ended(Box<Report>),
    /// Renew the lease of the machine. Sent once a second while it has leased attempts.
    Renew {
        /// The time at which the request was sent, on the agent's clock. The response echoes it.
        sent: Millis,
    },
    /// The result of the node's health checks. Sent before each `Attach`, and after each check.
    Health {
        /// The reason why no run can start on the node, or `None` if all checks pass.
        problem: Option<String>,
        /// The machine's wall clock.
        clock: WallMicros,
    },
    /// The cloud has notified a rented VM that it is being evicted. Sent again after each `Attach`.
    Evicted {
        /// The time until the VM is gone.
        notice: Millis,
    },
    /// All stalls on the node. Sent after each `Attach`, even if there is none, and whenever one begins or ends.
    Stalls(Vec<StallReport>),
    /// All GPUs of the node, by device number. Sent before each `Attach` and after each check.
    Gpus(Vec<GpuRecord>),
    /// What the cloud announces for a rented VM that is not being evicted yet. Sent after each `Attach`, on each change,
    /// and every few seconds.
    Outlook {
        /// The time until the cloud ends or restarts the VM, or `None` if it has no such plan.
        ends_in: Option<Millis>,
        /// Whether the cloud warns that an eviction has become likely, without naming a time.
        is_at_risk: bool,
    },
    /// Whose runs the node can take. Sent before each `Attach` and after each check.
    Isolation(Isolation),
    /// The tools for building environments that the node does not have. Sent before each `Attach` and after each check,
    /// except while the pool's setup command runs.
    MissingTools(BuildTools),
}

/// A run's progress, as its program reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Progress {
    /// The completed fraction in thousandths, from 0 to 1000.
    pub permille: u16,
    /// The program's status message, of at most 200 characters.
    pub message: String,
}

/// The phase of an attempt on its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    /// The folder, inputs and environment are being prepared.
    Preparing,
    /// The command has been handed to the keeper.
    Starting,
    Running,
    /// Outputs and logs are being stored.
    Finalizing,
}

/// An agent's report on an attempt that has ended. The attempt's outputs and logs are already in the store.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Report {
    pub fence: Fence,
    pub end: End,
    /// The time at which the command started, or 0 if it never did.
    pub started: WallMicros,
    pub ended: WallMicros,
    /// CPU time in microseconds.
    pub cpu_micros: u64,
    /// The highest resident memory, in KiB.
    pub max_rss_kib: u64,
    /// References to what the attempt left in the store, by role. Opaque to the scheduler.
    #[serde(with = "serde_bytes")]
    pub artifacts: Vec<u8>,
    /// Messages for the run's owner, such as a warning about the environment or about a truncated log.
    pub notes: Vec<String>,
}

impl Report {
    /// Returns the report of an attempt that is only simulated, so that nothing counts but its `end`.
    pub fn without_usage(fence: Fence, end: End, at: WallMicros) -> Report {
        Report {
            fence,
            end,
            started: at,
            ended: at,
            cpu_micros: 0,
            max_rss_kib: 0,
            artifacts: Vec::new(),
            notes: Vec::new(),
        }
    }
}

/// The way in which an attempt ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum End {
    /// The command returned 0.
    Succeeded,
    /// The command returned a non-zero exit code.
    Exited { code: i32 },
    Signaled {
        signal: i32,
        /// Whether the run was killed because it used too much memory.
        out_of_memory: bool,
    },
    /// The run took longer than `limits.timeout`.
    TimedOut,
    /// The run was stopped on request.
    Stopped,
    /// The command could not start, and a retry would not help: for example, the program does not exist.
    CannotStart { reason: String },
    /// The system failed: for example, the keeper was lost or the disk was full.
    System { reason: String },
    /// The worker handed the attempt back although nothing failed, so it counts against no retry limit.
    GivenBack { reason: String },
    /// A [rule](crate::stall::StallRule) stopped the attempt. The core substitutes this for the end that the agent
    /// reports.
    Stalled { reason: String },
}

impl End {
    /// Returns whether this is a failure of the command that a broken GPU could explain.
    #[inline]
    pub fn may_be_caused_by_gpu(&self) -> bool {
        matches!(
            self,
            End::Exited { .. }
                | End::Signaled { out_of_memory: false, .. }
                | End::TimedOut
                | End::CannotStart { .. }
        )
    }

    /// Returns `true` if the system caused the end, and not the run's program.
    #[inline]
    pub fn is_system(&self) -> bool {
        matches!(self, End::System { .. })
    }
}

impl std::fmt::Display for End {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            End::Succeeded => write!(f, "exit code 0"),
            End::Exited { code } => write!(f, "exit code {code}"),
            End::Signaled { signal, out_of_memory: false } => write!(f, "killed by signal {signal}"),
            End::Signaled { out_of_memory: true, .. } => write!(f, "out of memory"),
            End::TimedOut => write!(f, "ran longer than limits.timeout"),
            End::Stopped => write!(f, "stopped"),
            End::CannotStart { reason } => write!(f, "could not start: {reason}"),
            End::System { reason } => write!(f, "system failure: {reason}"),
            End::GivenBack { reason } => write!(f, "given back: {reason}"),
            End::Stalled { reason } => write!(f, "stalled: {reason}"),
        }
    }
}
