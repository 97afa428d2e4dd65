//! Limits of vCPU, and the weights of teams.

use serde::{Deserialize, Serialize};
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::resources::Tier;

use super::{PlannedPool, PricedSize};

/// The most vCPU of the VMs in a region, of all teams or of one. Quotas of several levels hold at once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedQuota {
    /// As in the pools; the region without a name when absent.
    #[serde(default)]
    pub region: String,
    /// All families together when absent.
    #[serde(default)]
    pub family: Option<String>,
    /// Dedicated and low-priority VMs count apart. Required.
    pub tier: Tier,
    /// The whole region when absent.
    #[serde(default)]
    pub team: Option<String>,
    /// The limit itself. Required.
    pub vcpu: u64,
    /// How many more vCPU the team may borrow while others do not use theirs; 0 when absent.
    #[serde(default)]
    pub borrow: u64,
    /// How many of its vCPU the team lends to others; all when absent.
    #[serde(default)]
    pub lend: Option<u64>,
}

/// How much of the shared capacity a team should have beside others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TeamWeight {
    /// The name of the team. Required.
    pub team: String,
    /// From 0 to 1000: a team with 2 gets twice as much as one with 1. Required.
    pub weight: u32,
}

impl PlannedQuota {
    /// So many vCPU stand for no limit.
    pub const UNLIMITED: u64 = 1 << 30;

    /// The vCPU with those that may be borrowed; the nominal ones alone if borrowing has no limit.
    pub(crate) fn limit(&self) -> u64 {
        if self.borrow < Self::UNLIMITED { self.vcpu + self.borrow } else { self.vcpu }
    }

    /// Whether the VMs of this pool count against the quota.
    pub fn counts(&self, pool: &PlannedPool, size: &PricedSize) -> bool {
        !pool.has_machines()
            && self.region == pool.region
            && self.tier == pool.tier
            && self.family.as_ref().is_none_or(|family| *family == size.family)
            && self.team.as_ref().is_none_or(|team| Some(team) == pool.team.as_ref())
    }

    pub(crate) fn allowance(&self) -> Allowance {
        Allowance {
            nominal: self.vcpu,
            borrowing_limit: Some(self.borrow),
            lending_limit: self.lend,
            ..Allowance::default()
        }
    }
}
