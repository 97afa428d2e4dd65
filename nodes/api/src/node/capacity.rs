//! Types for the capacity of a cluster: all nodes at a glance, who holds them, and the capacity planner's results.

use super::NodeState;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The nodes of one pool and domain, as columns of equal length.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeMapGroup {
    pub workspace: String,
    pub pool: String,
    /// Empty if the provider reports none.
    pub domain: String,
    /// Their numbers: 7 for `n7`.
    pub nodes: Vec<u64>,
    pub states: Vec<NodeState>,
    /// The largest part of any resource that runs have reserved, from 0 to 100.
    pub loads: Vec<u8>,
}

/// Who has the nodes of a pool now. `region`, `family`, `tier`, `workspace` and `team` say which quotas they count against.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PoolHolders {
    pub workspace: String,
    pub pool: String,
    pub region: String,
    pub family: String,
    pub tier: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// The vCPU of all its nodes, also of those that boot or are idle.
    pub vcpu: u64,
    pub queued_elements: u64,
    /// The user with the most vCPU first.
    pub holders: Vec<PoolHolder>,
}

/// What the runs of one user and team have of a pool.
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
    /// The five with the most vCPU.
    pub runs: Vec<String>,
}

/// The planner's answer to a question about the cluster's own history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PlanAnswer {
    /// The whole answer: nodes, quota, cost and wait.
    pub sentence: String,
    /// What the sentence rests on, and a reader may not expect.
    pub caveats: Vec<String>,
    /// The commands that make the change; none if nothing changes.
    pub commands: Vec<String>,
    /// Which wait the curve shows, such as `p90 wait`.
    pub curve_shows: String,
    /// Cost against wait around the answer, the longest wait first.
    pub curve: Vec<PlanPoint>,
    /// All that `tidegate plan` prints, with tables and assumptions.
    pub report: String,
}

/// Nodes that were simulated.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PlanPoint {
    /// Such as `6 x D4s_v5`.
    pub what: String,
    /// In US dollars. Absent if a price is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost_per_month: Option<f64>,
    pub wait_seconds: f64,
    pub is_answer: bool,
}

/// What a server gives the process that plans for it, on standard input. That prints a [`PlanReply`].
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

/// What that process prints.
#[derive(Debug, Serialize, Deserialize)]
pub enum PlanReply {
    Answer(Box<PlanAnswer>),
    /// Why the question cannot be answered.
    Refused(String),
}
