//! Limits of vCPU, and the weights of teams.

use serde::{Deserialize, Serialize};
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::resources::Tier;

use super::{PlannedPool, PricedSize};

/// A limit on the total vCPUs of the VMs in a region, for all teams or for one. Quotas at several levels apply at the
/// same time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedQuota {
    /// The region, named as in the pools. Defaults to the region with the empty name.
    #[serde(default)]
    pub region: String,
    /// The VM family, or `None` for all families together.
    #[serde(default)]
    pub family: Option<String>,
    /// The tier. Dedicated and low-priority VMs are counted separately. Required.
    pub tier: Tier,
    /// The team, or `None` for the whole region.
    #[serde(default)]
    pub team: Option<String>,
    /// The nominal limit in vCPUs. Required.
    pub vcpu: u64,
    /// The number of additional vCPUs that the team may borrow while other teams do not use theirs. Defaults to 0.
    #[serde(default)]
    pub borrow: u64,
    /// The number of its vCPUs that the team lends to others. If `None`, it lends all of them.
    #[serde(default)]
    pub lend: Option<u64>,
}

/// A team's weight in the fair share of capacity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TeamWeight {
    /// The name of the team. Required.
    pub team: String,
    /// The weight, from 0 to 1000. A team with weight 2 gets twice as much as one with weight 1. Required.
    pub weight: u32,
}

impl PlannedQuota {
    /// The number of vCPUs that stands for no limit.
    pub const UNLIMITED: u64 = 1 << 30;

    /// Returns the nominal vCPUs plus those that may be borrowed, or only the nominal ones if borrowing is unlimited.
    pub(crate) fn limit(&self) -> u64 {
        if self.borrow < Self::UNLIMITED { self.vcpu + self.borrow } else { self.vcpu }
    }

    /// Returns `true` if the VMs of `pool`, which have `size`, count against this quota.
    pub fn counts(&self, pool: &PlannedPool, size: &PricedSize) -> bool {
        self.covers(pool, size) && self.team.as_ref().is_none_or(|team| Some(team) == pool.team.as_ref())
    }

    /// Returns `true` if those VMs count against this quota when they are rented for its team.
    pub(crate) fn covers(&self, pool: &PlannedPool, size: &PricedSize) -> bool {
        !pool.has_machines()
            && self.region == pool.region
            && self.tier == pool.tier
            && self.family.as_ref().is_none_or(|family| *family == size.family)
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
