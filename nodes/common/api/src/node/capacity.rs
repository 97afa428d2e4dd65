//! Types for the capacity of a cluster: all nodes at a glance, who holds them, and the capacity planner's results.

use super::NodeState;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The nodes of one pool and domain, as columns of equal length.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeMapGroup {
    pub workspace: String,
    pub pool: String,
    /// The domain of the nodes, such as a rack. Empty if the provider reports none.
    pub domain: String,
    /// The number of each node, such as 7 for `n7`.
    pub nodes: Vec<u64>,
    /// The state of each node.
    pub states: Vec<NodeState>,
    /// The load of each node: the highest percentage of any resource that runs have reserved, from 0 to 100.
    pub loads: Vec<u8>,
}

/// The users and teams that currently hold a pool's nodes. `region`, `family`, `tier`, `workspace` and `team` identify
/// the quotas that the nodes count against.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PoolHolders {
    pub workspace: String,
    pub pool: String,
    pub region: String,
    pub family: String,
    pub tier: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// The number of vCPU on all nodes of the pool, including those that are booting or idle.
    pub vcpu: u64,
    /// The number of GPUs on those nodes.
    #[serde(default)]
    pub gpus: f64,
    pub queued_elements: u64,
    /// The holders of the pool's resources, starting with the one that has the most vCPU.
    pub holders: Vec<PoolHolder>,
}

/// The resources that the runs of one user and team hold in a pool.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = QuotaHolder)]
pub struct PoolHolder {
    pub user: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    pub vcpu: u64,
    pub gpus: f64,
    /// Number of runs on nodes.
    pub run_count: u64,
    /// The names of up to five runs that hold the most vCPU.
    pub runs: Vec<String>,
}

/// The planner's answer to a question about the cluster's own history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PlanAnswer {
    /// The answer as one sentence, with nodes, quota, cost and waiting time.
    pub sentence: String,
    /// The assumptions behind the answer that a reader may not expect.
    pub caveats: Vec<String>,
    /// The commands that make the recommended change. Empty if no change is needed.
    pub commands: Vec<String>,
    /// The statistic of the waiting time that `curve` shows, such as `p90 wait`.
    pub curve_shows: String,
    /// The cost and waiting time of configurations near the answer, starting with the longest wait.
    pub curve: Vec<PlanPoint>,
    /// The full report that `tidegate plan` prints, with tables and assumptions.
    pub report: String,
}

/// A simulated configuration of nodes, with its cost and waiting time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PlanPoint {
    /// The simulated nodes, such as `6 x D4s_v5`.
    pub what: String,
    /// The monthly cost in US dollars. Absent if a price is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost_per_month: Option<f64>,
    /// The waiting time in seconds, by the statistic that `curve_shows` names.
    pub wait_seconds: f64,
    /// Whether this configuration is the planner's answer.
    pub is_answer: bool,
}

/// The request that a server writes to the standard input of its planner process, which then prints a [`PlanReply`].
#[derive(Serialize, Deserialize)]
pub struct PlanOrder {
    pub server: String,
    /// The certificate of the cluster's CA in PEM.
    pub authority: String,
    pub token: String,
    pub workspace: String,
    pub question: String,
    pub seconds: u64,
}

/// The reply that the planner process prints for a `PlanOrder`.
#[derive(Debug, Serialize, Deserialize)]
pub enum PlanReply {
    Answer(Box<PlanAnswer>),
    /// Why the question cannot be answered.
    Refused(String),
}
