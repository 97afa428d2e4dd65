//! Type of the status route.

pub(crate) mod history;

use crate::controller::ControllerView;
use crate::pool::NodeCounts;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Status of the cluster, as its leader sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StatusView {
    /// The leader's release.
    pub version: String,
    /// The commit that the leader was built from. Absent if it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The machine version in force. It rises when all controllers support the next one.
    #[serde(default)]
    pub machine_version: u32,
    /// The leader's data directory.
    pub data: String,
    /// The number of the responding controller. This is the leader, whichever controller receives the request.
    pub controller: u64,
    /// Whether the responding controller is the leader.
    pub leader: bool,
    /// The current Raft term. It rises with every election.
    pub term: u64,
    /// All controllers of the cluster.
    pub controllers: Vec<ControllerView>,
    /// `true` while the leader starts no new runs and releases all nodes.
    pub draining: bool,
    /// Whether the drain outlasts a restart.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drain_persists: bool,
    /// `true` while a restored cluster has not taken over, and therefore touches no worker and no VM.
    #[serde(default)]
    pub standby: bool,
    /// The index of the last log entry that this response reflects.
    pub applied: u64,
    /// Seconds since the leader began to serve requests.
    pub uptime_seconds: f64,
    /// Why new runs are refused. Absent if they are accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusing: Option<String>,
    /// The names of the environments that the server's configuration defines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environments: Option<Vec<String>>,
    /// The kinds of environments that nodes prepare for runs. Absent in responses of older releases, whose nodes
    /// prepare none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preparation: Option<PreparationView>,
    /// Number of pools.
    pub pools: u64,
    /// Number of nodes in all pools by state.
    pub nodes: NodeCounts,
    /// The number of nodes that belong to joined machines and have no run. They remain when the cluster is drained.
    #[serde(default)]
    pub idle_machines: u64,
    /// Number of nodes that providers have ever evicted.
    #[serde(default)]
    pub evictions: u64,
    /// Number of runs that have not ended.
    pub open_runs: u64,
    /// Number of ended runs that are still kept.
    pub ended_runs: u64,
    /// Number of elements in queues.
    pub queued_elements: u64,
    /// Number of elements on nodes.
    pub running_elements: u64,
    /// The resources of its own machine that `tidegate up` offers to runs that request `cpus`, `memory` or `gpus`.
    /// Absent if there is no pool `this-machine`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub this_machine: Option<MachineView>,
    /// The cluster's CA. Absent in responses of older releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority: Option<AuthorityView>,
}

/// The kinds of environments that nodes prepare for runs, according to the server's configuration. A pool's settings
/// can differ.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PreparationView {
    /// Whether nodes create conda environments and install Python packages.
    pub conda: bool,
    /// Whether nodes run commands in container images.
    pub containers: bool,
    /// The addresses for which the server has local content. An address that ends with `/` matches all addresses with
    /// that prefix.
    #[serde(default)]
    pub addresses: Vec<String>,
    /// The capabilities of local nodes, which are on the server's machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local: Option<LocalPreparationView>,
}

/// The environments that the nodes on the server's own machine can build.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LocalPreparationView {
    /// Whether local nodes may install Python packages.
    pub packages: bool,
    /// Whether serverless jobs run on local nodes, because no provider rents VMs for them.
    pub serverless: bool,
    /// The kinds of tools that the machine has.
    pub tools: Vec<BuildTool>,
    /// The `PATH` in which runs without an environment find their programs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub search_path: Option<String>,
}

/// A kind of program that builds environments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BuildTool {
    Uv,
    Conda,
    Containers,
}

/// The CA that issues the cluster's certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuthorityView {
    /// The SHA-256 digest of the CA's certificate in hex, by which a client recognises the cluster. See
    /// `tidegate login`.
    pub fingerprint: String,
    /// The certificate in PEM, for HTTPS clients that are not part of Tidegate.
    pub certificate: String,
    /// The progress of the CA's renewal. Present only while the CA's key is being replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewal: Option<RenewalView>,
}

/// A renewal of the cluster's CA. Until it ends, the previous CA is trusted too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RenewalView {
    /// The fingerprint of the previous CA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former: Option<String>,
    /// Seconds until the renewal ends by itself; 0 if it only waits for missing members.
    pub ends_in_s: u64,
    /// Members that have no certificate of the new CA yet; at most 20.
    pub missing: Vec<MemberView>,
    /// The total number of members that have no certificate of the new CA yet.
    pub missing_count: u64,
}

/// A controller or node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberView {
    /// The member's name, such as `c3` or `n5`.
    pub name: String,
    /// The name of the node's machine. Absent unless the machine joined with a token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<String>,
    /// Whether the member is currently connected to the leader.
    pub connected: bool,
}

/// The resources that a machine offers to runs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MachineView {
    pub vcpu: u32,
    pub memory_mib: u64,
    pub gpus: f64,
    /// The number of vCPU that runs in the pools `default` and `this-machine` hold, or will get as soon as their nodes
    /// are up. If it exceeds `vcpu`, the machine is overbooked.
    #[serde(default)]
    pub booked_vcpu: u64,
}
