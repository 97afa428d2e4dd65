//! Types that show how a pool is divided between teams and people.

use super::runs::RunQuotaView;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Who holds what in one pool, and what is free.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PoolShareView {
    /// The name of the pool.
    pub pool: String,
    /// The workspace of the pool.
    pub workspace: String,
    /// The order of its queue: `people`, `fair` or `strict`.
    pub order: String,
    /// The GPUs of its nodes, by model.
    pub gpu_models: Vec<GpuModelView>,
    /// The teams that run, wait, have lately run or have a quota there.
    pub teams: Vec<TeamShareView>,
}

/// The GPUs of one model in a pool.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct GpuModelView {
    /// The model as machines report it, or the name of the VM size if the model is unknown.
    pub model: String,
    /// The number of GPUs on all nodes.
    pub total: f64,
    /// The GPUs that runs hold.
    pub used: f64,
    /// The GPUs that no run holds, on nodes that take new runs.
    pub free: f64,
}

/// The share of one team in a pool.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TeamShareView {
    /// The name of the team. Absent for runs without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// What all runs of the team hold and may hold.
    pub share: ShareView,
    /// The users who run, wait or have lately run for the team.
    pub people: Vec<PersonShareView>,
}

/// The share of one user within a team.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PersonShareView {
    /// The name of the user.
    pub user: String,
    /// What the user's runs for this team hold, and what the user may hold.
    pub share: ShareView,
}

/// What a team or a user holds in a pool, and may hold.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ShareView {
    /// The GPUs that its runs hold.
    pub gpus: f64,
    /// The same GPUs by model.
    pub gpu_models: BTreeMap<String, f64>,
    /// The vCPUs that its runs hold.
    pub vcpu: u64,
    /// The number of its elements on nodes.
    pub running: u64,
    /// The number of its elements that wait.
    pub queued: u64,
    /// Its standing in fair share. Absent for a team that has not used the pool, and for users unless the order is `people`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fair_share: Option<FairShareView>,
    /// Its guarantees, limits and budgets that apply in this pool.
    pub quotas: Vec<RunQuotaView>,
}

/// Fractions of a pool from 0 to 1, measured by the dominant resource.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct FairShareView {
    /// The weight among the other teams, or among the other users of the team.
    pub weight: u32,
    /// What the weight gives among those who run or wait now.
    pub entitled: f64,
    /// The fraction of what all runs hold now.
    pub present: f64,
    /// The fraction of all past use, in which that of a week ago counts half.
    pub recent: f64,
}
