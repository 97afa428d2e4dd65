//! What clients set for pools, workspaces and quotas.

use crate::policy::PoolPolicy;
use crate::resources::{Resources, Tier, VmSize};
use crate::time::Millis;
use serde::{Deserialize, Serialize};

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
    /// As `Fair`, but within a team the user with the lowest share comes first. One user's runs keep their order.
    People,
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

impl PoolSettings {
    /// Whether the settings give a node size. Only a pool of machines may omit it.
    pub fn has_size(&self) -> bool {
        self.size.capacity != Resources::default()
    }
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

impl QuotaKey {
    /// The team of a displayed key, which is the form that refusals and blockers have.
    pub fn team_in(displayed: &str) -> Option<&str> {
        displayed.split_once(", team ")?.1.strip_suffix(')')
    }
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
