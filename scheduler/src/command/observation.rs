//! Observations: the facts that agents, providers and the leader report.

use crate::build_tools::BuildTools;
use crate::controllers::ControllerCard;
use crate::gpu_record::GpuRecord;
use crate::ids::{ContentId, ControllerId, Fence, NodeId};
use crate::isolation::Isolation;
use crate::message::Report;
use crate::policy::Scarcity;
use crate::stall::StallReport;
use crate::time::Millis;
use serde::{Deserialize, Serialize};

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
        /// A random number that changes whenever the node's directory is recreated.
        incarnation: u64,
    },
    /// The provider reported the domain of the VM.
    NodePlaced {
        node: NodeId,
        /// The name of the domain, such as a rack. Nodes of one domain are near each other.
        domain: String,
    },
    /// The agent reported the address at which other nodes can reach its node.
    NodeReachable {
        node: NodeId,
        /// A host name or an IP address.
        address: String,
    },
    /// The provider is evicting the VM.
    NodeEvicted {
        node: NodeId,
        /// The time until the node is gone; 0 if it is gone already.
        notice: Millis,
    },
    /// The provider refused to create the VM because of a shortage.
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
    /// A checkpoint without a new save is in the store.
    SnapshotStored {
        fence: Fence,
        content: ContentId,
    },
    /// A node has begun to upload a save that its program finished `age` ago.
    SaveCaptured {
        fence: Fence,
        age: Millis,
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
    /// The result of a machine's health checks has changed.
    MachineChecked {
        node: NodeId,
        /// The reason why no run can start on the machine, or `None` if all checks pass.
        problem: Option<String>,
    },
    /// A node has presented its certificate during a renewal of the cluster's CA.
    NodeCertified {
        node: NodeId,
        /// The id of the CA that issued the certificate.
        authority: ContentId,
    },
    /// The leader has stored its copy of the logs of an attempt that has ended.
    LogsSalvaged {
        node: NodeId,
        report: Box<Report>,
    },
    /// The cloud has created the VM of a rented node.
    NodeCreated {
        node: NodeId,
        /// The cloud's id of the VM.
        vm: String,
        /// The time since billing for the VM started. It is capped at the time since the node was requested.
        ago: Millis,
    },
    /// The cluster had no leader until now, while rented VMs continued to be billed.
    Outage {
        /// The part of the outage that is not included in the cluster time.
        span: Millis,
    },
    /// The full list of stalls on a node, reported after one has started or ended.
    Stalls {
        node: NodeId,
        stalls: Vec<StallReport>,
    },
    /// The provider has terminated the VM because its runs exceeded a limit.
    NodeOverused {
        node: NodeId,
        reason: String,
    },
    /// The records of all GPUs of a node, after any of them has changed.
    GpusReported {
        node: NodeId,
        records: Vec<GpuRecord>,
    },
    /// The protocol version of a node's agent has become known, or has changed.
    AgentIdentified {
        node: NodeId,
        protocol: u32,
    },
    /// The VM has ended because its runs took all its memory. The `suspects` were above their requests.
    NodeOutOfMemory {
        node: NodeId,
        reason: String,
        suspects: Vec<Fence>,
    },
    /// The cloud has announced, moved or cancelled the end of a rented VM.
    EndAnnounced {
        node: NodeId,
        /// The time until that end, or `None` if it is cancelled.
        ends_in: Option<Millis>,
    },
    /// It has become known, or has changed, whose runs a node can take.
    IsolationReported {
        node: NodeId,
        isolation: Isolation,
    },
    /// It has become known, or has changed, which build tools a machine or a rented VM lacks.
    ToolsReported {
        node: NodeId,
        missing: BuildTools,
    },
    /// The cloud has stopped billing the VM of a rented node, this long `ago`.
    BillingEnded {
        node: NodeId,
        ago: Millis,
    },
}
