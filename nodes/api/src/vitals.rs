//! Types of the route by which one controller tells what it observes. Times are seconds since 1970.

use crate::{ConfigDifference, ControllerView, NodeState, PoolView, ProviderView, QuotaView, WebhookStatus};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// What one controller observes. Without a leader, all that it tells of the cluster is as it last knew it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct VitalsView {
    /// Number of the controller that answers.
    pub controller: u64,
    /// Its release, with the commit if that is known.
    pub version: String,
    /// Its clock, when it answered.
    pub clock: i64,
    /// Its data directory.
    pub data: String,
    /// The disk of that directory. Absent if it cannot be read.
    pub disk: Option<DiskView>,
    /// When its certificate expires. Absent if its file cannot be read.
    pub certificate_expires: Option<i64>,
    /// When the certificate of `http.certificate` expires, if there is one.
    pub https_certificate_expires: Option<i64>,
    /// Why the files of `http.certificate` cannot be used now.
    pub https_problem: Option<String>,
    /// The other controllers to which it has a link.
    pub peers: Vec<u64>,
    /// The leader, if a majority has just confirmed one.
    pub leader: Option<u64>,
    /// The Raft term, which rises with every election.
    pub term: u64,
    /// Index of the last log entry that it has applied.
    pub applied: u64,
    /// How many events of each kind it has applied as the leader, since it started.
    pub events: BTreeMap<String, u64>,
    /// Why new runs are refused. Absent if they are accepted.
    pub refusing: Option<String>,
    /// Whether the whole cluster is drained.
    pub draining: bool,
    /// Whether the cluster was restored, and has not taken over.
    #[serde(default)]
    pub standby: bool,
    /// All controllers of the cluster.
    pub controllers: Vec<ControllerView>,
    /// The nodes of all pools.
    pub nodes: Vec<NodeVitalsView>,
    /// The pools of all workspaces.
    pub pools: Vec<PoolView>,
    /// The accounts from which pools rent VMs.
    pub providers: Vec<ProviderView>,
    /// The quotas that have a limit.
    pub quotas: Vec<QuotaView>,
    /// Where the files of controllers disagree with the cluster's configuration, or with each other.
    #[serde(default)]
    pub config_differences: Vec<ConfigDifference>,
    /// The webhooks whose last delivery has failed.
    #[serde(default)]
    pub failing_webhooks: Vec<WebhookStatus>,
}

/// The space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiskView {
    /// What Tidegate can still write.
    pub free_bytes: u64,
    /// The size of the file system.
    pub total_bytes: u64,
}

/// A node. What its agent reports is absent while it has no link to this controller.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeVitalsView {
    /// The node's name.
    pub name: String,
    /// Name of the machine, if it joined by itself.
    pub machine: Option<String>,
    /// The workspace that owns its pool.
    pub workspace: String,
    /// The pool that it belongs to.
    pub pool: String,
    /// The node's current state.
    pub state: NodeState,
    /// Why it is unusable, draining or drained.
    pub reason: Option<String>,
    /// The release of its agent.
    pub version: Option<String>,
    /// By how many seconds its clock is ahead of the controller's.
    pub clock_offset: Option<i64>,
    /// The disk of its directory.
    pub disk: Option<DiskView>,
    /// When its certificate expires.
    pub certificate_expires: Option<i64>,
    /// Why the memory of its runs is not limited. Absent if it is.
    pub unlimited: Option<String>,
}
