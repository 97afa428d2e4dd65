//! Commands in the replicated log. They are decided before they enter the log, and `apply` checks them again.

mod machine_version;

use crate::access::{Act, Requester, UserChange};
use crate::allowance::Allowance;
use crate::authority::NewAuthority;
use crate::controllers::ControllerCard;
use crate::gpus::Devices;
use crate::ids::{ContentId, ControllerId, Fence, NodeId, PoolId, RequestKey, RunId, Slot};
pub use crate::job::{After, DependsOn, OnDisconnect, Scheduling, Submit};
use crate::job::{Job, RunSetting};
use crate::machine::{JoinToken, JoiningMachine};
use crate::message::Report;
use crate::policy::{PoolPolicy, Scarcity};
use crate::resources::{Tier, VmSize};
use crate::stored::{self, Unreadable};
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};

/// One log entry: commands that are applied in order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The cluster's time. `State::now` becomes this value, but never goes back.
    pub now: Millis,
    /// The leader's wall clock, for records, budget periods and `keep_until`.
    pub wall: WallMicros,
    pub commands: Vec<Command>,
}

impl Entry {
    pub(crate) fn encode(&self) -> Vec<u8> {
        // A placement takes about 20 bytes.
        let mut data = Vec::with_capacity(64 * (1 + self.commands.len()));
        stored::append(self, &mut data);
        data
    }

    /// Reads an entry from the log.
    ///
    /// # Errors
    /// The bytes are damaged, or hold a command that this release does not know.
    pub fn decode(data: &[u8]) -> Result<Entry, Unreadable> {
        stored::read(data)
    }
}

/// One change of the replicated state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    Client {
        /// Idempotency key: a request that is repeated with the same key is applied once.
        key: Option<RequestKey>,
        command: ClientCommand,
    },
    Plan(PlanCommand),
    /// Reported by an agent, a provider or the leader.
    Observed(Observation),
}

/// What a client may request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ClientCommand {
    /// Submits a run. The same name and digest again are the same run.
    Submit(Box<Submit>),
    Cancel(RunSelector),
    /// Queues failed and cancelled elements again.
    Retry(RunSelector),
    /// Creates a pool, or changes one.
    ApplyPool(Box<PoolSettings>),
    DeletePool {
        workspace: String,
        pool: String,
        /// Cancel the pool's runs instead of refusing.
        force: bool,
    },
    /// Lets a new controller join.
    AddController {
        /// The controller votes once it has caught up. Otherwise it stays a learner.
        voter: bool,
        /// This controller leaves when the new one votes.
        replaces: Option<ControllerId>,
    },
    RemoveController {
        id: ControllerId,
    },
    /// Sets or lifts the limits on a workspace's runs.
    SetWorkspace {
        /// Created if it does not exist.
        workspace: String,
        limits: RunLimits,
    },
    /// A drill: drains a node as if its provider evicted it.
    EvictNode {
        node: NodeId,
        /// How long the node stays.
        notice: Millis,
    },
    SetQuota {
        key: QuotaKey,
        /// `None` removes the allowance.
        allowance: Option<Allowance>,
    },
    /// Submits a run with settings that the first release did not know.
    SubmitJob(Box<Job>),
    /// Sets until when an ended run, its logs and its outputs are kept.
    Keep {
        workspace: String,
        run: String,
        /// At least until this moment; as long as other runs when absent.
        until: Option<WallMicros>,
    },
    /// Holds a run, so that none of its waiting elements starts, or releases it.
    Hold {
        workspace: String,
        run: String,
        held: bool,
    },
    /// Changes settings of a run that has not ended: all of them, or none.
    SetRun {
        workspace: String,
        run: String,
        settings: Vec<RunSetting>,
    },
    /// Removes an ended run with its logs and outputs.
    DeleteRun {
        workspace: String,
        run: String,
    },
    /// Cordons a node: no run starts there until it is resumed. Its runs end by themselves, and it is not released.
    DrainNode {
        node: NodeId,
        /// Shown to users; may be empty.
        reason: String,
    },
    ResumeNode {
        node: NodeId,
    },
    /// Cordons all nodes of a pool, also those on their way. The pool requests no more.
    DrainPool {
        workspace: String,
        pool: String,
        /// Shown to users; may be empty.
        reason: String,
    },
    ResumePool {
        workspace: String,
        pool: String,
    },
    /// Stores an encrypted secret of a workspace, or replaces it.
    SetSecret {
        /// Created if it does not exist.
        workspace: String,
        name: String,
        /// The encrypted key of all secrets. The first one is stored; a command with another one is refused.
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
        /// The value, encrypted with that key.
        #[serde(with = "serde_bytes")]
        value: Vec<u8>,
    },
    DeleteSecret {
        workspace: String,
        name: String,
    },
    /// Adds a version of an environment. The same version with the same definition again changes nothing.
    AddEnvironment {
        /// Created if it does not exist.
        workspace: String,
        name: String,
        /// The next number when absent, unless the latest version has this definition.
        version: Option<String>,
        /// The environment as a job defines it, in JSON.
        #[serde(with = "serde_bytes")]
        definition: Vec<u8>,
    },
    DeleteEnvironment {
        workspace: String,
        name: String,
        version: String,
    },
    /// Creates a pool whose nodes are machines that join, or changes one. The number of its nodes follows from them.
    ApplyMachinePool(Box<PoolSettings>),
    AddJoinToken {
        /// Digest of the token's secret.
        id: ContentId,
        token: JoinToken,
    },
    RemoveJoinToken {
        id: ContentId,
    },
    /// A machine joins a pool. The same machine again gets the same nodes.
    JoinMachine(Box<JoiningMachine>),
    /// A controller joins with a token.
    JoinController {
        /// Digest of the token's secret.
        token: ContentId,
    },
    /// Ends the membership of a machine, with all its nodes.
    RevokeMachine {
        /// One of its nodes.
        node: NodeId,
    },
    /// A command that a user sent. It is refused if the user lacks the right, and is part of the audit log.
    Requested(Box<UserRequest>),
    ChangeUser(UserChange),
    /// Asks whether the user may do something that changes no state, and notes it in the audit log. The caller does it
    /// afterwards, unless this is refused.
    Act(Act),
    /// Introduces a new certificate authority. Until the renewal ends, the present one is trusted too.
    RenewAuthority(Box<NewAuthority>),
    /// Ends the renewal of the certificate authority, even if some members still have certificates of the former one. The leader
    /// sends this itself once no member has any.
    EndAuthorityRenewal {
        /// The new authority. If it is that of another renewal, nothing changes.
        id: ContentId,
    },
}

/// A command with the user who sent it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UserRequest {
    pub by: Requester,
    pub command: ClientCommand,
}

impl ClientCommand {
    /// The command with the user who sent it. `None` is the program itself, which needs no right.
    #[must_use]
    pub fn requested_by(self, requester: Option<Requester>) -> ClientCommand {
        match requester {
            Some(by) => ClientCommand::Requested(Box::new(UserRequest { by, command: self })),
            None => self,
        }
    }

    /// The command without the user who sent it.
    pub fn bare(&self) -> &ClientCommand {
        if let ClientCommand::Requested(request) = self { request.command.bare() } else { self }
    }

    /// The run that this command submits, if any.
    pub fn submission(&self) -> Option<&Submit> {
        match self {
            ClientCommand::Submit(submit) => Some(submit),
            ClientCommand::SubmitJob(job) => Some(&job.submit),
            ClientCommand::Requested(request) => request.command.submission(),
            ClientCommand::Cancel(_)
            | ClientCommand::Retry(_)
            | ClientCommand::ApplyPool(_)
            | ClientCommand::DeletePool { .. }
            | ClientCommand::AddController { .. }
            | ClientCommand::RemoveController { .. }
            | ClientCommand::SetWorkspace { .. }
            | ClientCommand::EvictNode { .. }
            | ClientCommand::SetQuota { .. }
            | ClientCommand::Keep { .. }
            | ClientCommand::Hold { .. }
            | ClientCommand::SetRun { .. }
            | ClientCommand::DeleteRun { .. }
            | ClientCommand::DrainNode { .. }
            | ClientCommand::ResumeNode { .. }
            | ClientCommand::DrainPool { .. }
            | ClientCommand::ResumePool { .. }
            | ClientCommand::SetSecret { .. }
            | ClientCommand::DeleteSecret { .. }
            | ClientCommand::AddEnvironment { .. }
            | ClientCommand::DeleteEnvironment { .. }
            | ClientCommand::ApplyMachinePool(_)
            | ClientCommand::AddJoinToken { .. }
            | ClientCommand::RemoveJoinToken { .. }
            | ClientCommand::JoinMachine(_)
            | ClientCommand::JoinController { .. }
            | ClientCommand::RevokeMachine { .. }
            | ClientCommand::ChangeUser(_)
            | ClientCommand::Act(_)
            | ClientCommand::RenewAuthority(_)
            | ClientCommand::EndAuthorityRenewal { .. } => None,
        }
    }
}

/// The order in which a pool's runs start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueueOrder {
    /// By band (low, medium, high). Within a band the team with the lowest share comes first. Within a team the
    /// longest wait comes first, and a point of priority counts as six minutes.
    #[default]
    Fair,
    /// By priority, then by submission, across all teams.
    Strict,
}

/// Limits on the runs of a workspace. Absent limits do not apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunLimits {
    /// Elements that run at once.
    pub max_running: Option<u32>,
    /// Runs that have not ended; an array counts once.
    pub max_open: Option<u32>,
}

/// A run, or one element of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunSelector {
    pub workspace: String,
    pub run: String,
    /// One element; all when absent.
    pub element: Option<u32>,
}

/// The result of a client's command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The run is queued.
    Submitted {
        run: RunId,
        /// A run with the same name and digest existed already.
        known: bool,
    },
    /// The number of elements that were cancelled or queued again.
    Touched {
        elements: u64,
    },
    /// The number of the controller that may join.
    Controller {
        id: ControllerId,
    },
    /// The nodes of the machine that joined.
    Machine {
        nodes: Vec<NodeId>,
    },
    /// The version of the environment that has the definition.
    Environment {
        version: String,
        /// It existed already.
        known: bool,
    },
    Done,
}

/// A pool's settings, as its owner sets them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolSettings {
    pub workspace: String,
    pub name: String,
    /// The team that the pool's nodes count against; the workspace itself when absent.
    pub team: Option<String>,
    /// Quota is counted by region.
    pub region: String,
    /// Copied from the catalogue.
    pub size: VmSize,
    pub tier: Tier,
    pub min_instances: u32,
    pub max_instances: u32,
    /// How long an idle node is kept.
    pub idle_time_before_scale_down: Millis,
    pub order: QueueOrder,
    pub policy: PoolPolicy,
    /// Settings for the provider, opaque to the scheduler.
    #[serde(with = "serde_bytes")]
    pub provider: Vec<u8>,
}

/// What an allowance applies to: vCPU of one family and tier in a region, for the whole region, a workspace
/// or a team.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QuotaKey {
    pub region: String,
    /// All families together when absent.
    pub family: Option<String>,
    /// Each tier has its own quota.
    pub tier: Tier,
    /// The whole region when absent.
    pub workspace: Option<String>,
    /// The whole workspace when absent.
    pub team: Option<String>,
}

impl std::fmt::Display for QuotaKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let family = self.family.as_deref().unwrap_or("all families");
        write!(f, "{family} ({}, {}", self.tier, self.region)?;
        if let Some(workspace) = &self.workspace {
            write!(f, ", workspace {workspace}")?;
        }
        if let Some(team) = &self.team {
            write!(f, ", team {team}")?;
        }
        write!(f, ")")
    }
}

/// A decision of the planner. `apply` refuses it if it no longer fits.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum PlanCommand {
    Start {
        slot: Slot,
        node: NodeId,
        devices: Devices,
    },
    StartGang {
        run: RunId,
        /// One placement for each element, in order.
        places: Vec<Place>,
    },
    RequestNode {
        pool: PoolId,
    },
    /// Requests all nodes that a gang lacks, or none.
    RequestNodes {
        pool: PoolId,
        count: u32,
    },
    /// Stops attempts so that a more entitled run can start. The stopped elements are queued again.
    Preempt {
        /// The run that is to start.
        run: RunId,
        victims: Vec<Fence>,
    },
    /// Reclaims quota: drains a node and stops its runs.
    ReclaimNode {
        node: NodeId,
        /// The pool that gets the quota.
        pool: PoolId,
    },
    /// Fair-share drain: no run starts on the node any more, and it is released when its runs have ended.
    GiveWay {
        node: NodeId,
        /// The pool that gets the quota.
        pool: PoolId,
    },
    /// Ends a fair-share drain, because the quota is no longer needed or another node is drained instead.
    Stay {
        node: NodeId,
    },
    /// Stops a run on dedicated VMs that is ahead of its deadline. It returns to its low-priority pool.
    Postpone {
        run: RunId,
    },
    /// Queues a run for another pool of its workspace. None of its elements may be on a node.
    Move {
        run: RunId,
        pool: PoolId,
    },
    /// Releases a node that is idle, broken or no longer needed.
    ReleaseNode {
        node: NodeId,
        reason: ReleaseReason,
    },
    /// Drops a controller that has left from the table.
    ForgetController {
        id: ControllerId,
    },
    /// Raises runs that have waited for a day to the next band.
    Promote {
        runs: Vec<RunId>,
    },
    /// Raises the machine version; every controller must support the new one.
    RaiseVersion {
        to: u32,
    },
    /// Drops runs that ended long ago.
    Forget {
        runs: Vec<RunId>,
    },
}

/// The node and the GPUs for a member of a gang.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    pub node: NodeId,
    pub devices: Devices,
}

/// Why a node is released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReleaseReason {
    /// Idle for longer than the pool's `idle_time_before_scale_down`.
    Idle,
    Unusable,
    /// The pool is being deleted, or `max_instances` was lowered.
    PoolShrunk,
    Evicted,
    /// Its quota went to another account.
    Reclaimed,
    /// Kept for a gang that could not get all its nodes.
    Incomplete {
        run: RunId,
    },
    /// The cluster is being drained, and the node has no run left.
    Drained,
    /// The cluster is being stopped at once. The node's runs are queued again.
    Stopped,
}

/// A report from an agent, a provider or the leader.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Observation {
    /// A controller reported its addresses and supported version.
    ControllerSeen {
        id: ControllerId,
        card: ControllerCard,
    },
    /// The provider is creating the VM.
    NodeBooting {
        node: NodeId,
    },
    /// The agent has attached.
    NodeReady {
        node: NodeId,
        /// Drawn anew each time a node's folder is created.
        incarnation: u64,
    },
    /// The provider reported the domain of the VM.
    NodePlaced {
        node: NodeId,
        /// For example a rack. Nodes of one domain are near to each other.
        domain: String,
    },
    /// The agent reported where other nodes reach this one.
    NodeReachable {
        node: NodeId,
        /// A host name or an IP address.
        address: String,
    },
    /// The provider takes the VM away.
    NodeEvicted {
        node: NodeId,
        /// How long the node stays; 0 if it is gone already.
        notice: Millis,
    },
    /// The provider has no VM to give.
    NodeRefused {
        node: NodeId,
        scarce: Scarcity,
        reason: String,
    },
    /// A checkpoint of an attempt is in the store.
    Checkpointed {
        fence: Fence,
        content: ContentId,
    },
    /// The VM could not be created, or broke.
    NodeFailed {
        node: NodeId,
        reason: String,
    },
    /// The node was silent for longer than `Limits::lost_after`.
    NodeLost {
        node: NodeId,
    },
    /// The provider confirmed that the VM is gone.
    NodeGone {
        node: NodeId,
    },
    Ended {
        node: NodeId,
        report: Box<Report>,
    },
    /// An agent attached again without an attempt that it should have.
    AttemptLost {
        fence: Fence,
    },
    /// The health checks of a machine that joined have another result.
    MachineChecked {
        node: NodeId,
        /// Why no run can start there; absent if all checks pass.
        problem: Option<String>,
    },
    /// During a renewal of the cluster's authority: a node has shown its certificate.
    NodeCertified {
        node: NodeId,
        /// The authority that has issued it.
        authority: ContentId,
    },
    /// The leader has stored its copy of the logs of an attempt that has ended.
    LogsSalvaged {
        node: NodeId,
        report: Box<Report>,
    },
}
