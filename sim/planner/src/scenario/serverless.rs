//! Serverless runs, and the provider accounts from which VMs are rented.
//!
//! Each offer is one of the scenario's pools, so that it has a provider and a bill like any other. The core chooses among
//! them.

use serde::{Deserialize, Serialize};
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::sorting::CompactSort;
use tidegate_scheduler::time::Millis;

use super::{PlannedPool, PricedSize, Scenario};
use crate::cluster::list_first_pools;
use crate::workload::WorkloadJob;

/// What a job says about the VMs that are rented for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RentalWish {
    /// Whether a serverless job asks for low-priority VMs.
    pub is_low_priority: bool,
    /// The only sizes that a serverless job may use, or empty for all that suit it.
    pub sizes: Vec<String>,
    /// Whether the job has named the pool of an offer, and so uses no other.
    pub names_pool: bool,
    /// The most that one instance's part of a VM may cost in an hour. If `None`, the core's default bound applies.
    pub max_price: Option<u64>,
    pub deadline: Option<PlannedDeadline>,
    /// The number of evictions after which the job takes dedicated VMs.
    pub dedicated_after: Option<u16>,
    /// The time that the job waits for a low-priority VM before it may take a dedicated one.
    pub dedicated_after_time: Option<Millis>,
    /// Whether the job is known to continue from its checkpoints, whatever the scenario says.
    pub resumes: bool,
}

/// The time from its submission within which a job must end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlannedDeadline {
    Time(Millis),
    /// A percentage of the job's expected time.
    Percent(u32),
}

/// The limits of a provider account. They apply to the VMs of all pools of its region that are not paid for already.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedAccount {
    #[serde(default)]
    pub region: String,
    pub max_vms: u32,
    /// The limit on the sum of the hourly prices of all VMs.
    #[serde(default)]
    pub max_hourly_cost: Option<u64>,
    /// The limit on the cost of a calendar month.
    #[serde(default)]
    pub max_monthly_cost: Option<u64>,
}

impl RentalWish {
    pub fn tier(&self) -> Tier {
        if self.is_low_priority { Tier::LowPriority } else { Tier::Dedicated }
    }

    pub(crate) fn allows(&self, size: &str) -> bool {
        self.sizes.is_empty() || self.sizes.iter().any(|allowed| allowed.eq_ignore_ascii_case(size))
    }

    /// Returns whether a job that asks for low-priority VMs may be moved to dedicated ones.
    pub fn may_leave_spot(&self) -> bool {
        self.deadline.is_some() || self.dedicated_after.is_some() || self.dedicated_after_time.is_some()
    }

    /// Returns the expected time of `job` and its deadline, if it has one. A deadline needs an expected time, so a job
    /// that requests none states its true run time.
    pub(crate) fn find_deadline(&self, job: &WorkloadJob) -> Option<(Millis, Millis)> {
        let expected = Millis(job.requested.unwrap_or(job.runs).0.div_ceil(1000).max(1));
        let deadline = match self.deadline? {
            PlannedDeadline::Time(time) => time,
            PlannedDeadline::Percent(percent) => Millis(expected.0.saturating_mul(percent.into()) / 100),
        };
        Some((expected, deadline.max(expected)))
    }
}

impl PlannedAccount {
    pub(crate) fn has_limits(&self) -> bool {
        self.max_vms < agreed::INSTANCES || self.max_hourly_cost.is_some() || self.max_monthly_cost.is_some()
    }

    /// Returns how many VMs with the hourly `price` the account may have at once.
    pub fn count_vms(&self, price: Option<u64>) -> u64 {
        let has_limit = self.max_hourly_cost.is_some() || self.max_monthly_cost.is_some();
        match price.filter(|price| *price > 0) {
            None if has_limit => 0,
            None => self.max_vms.into(),
            Some(price) => self.max_hourly_cost.map_or(u64::MAX, |max| max / price).min(self.max_vms.into()),
        }
    }
}

impl Scenario {
    /// Adds an offer for each of `sizes`, with the tier, the provider and the settings of `like`.
    pub fn add_offers(&mut self, like: &PlannedPool, sizes: &[PricedSize]) {
        let mut sizes = sizes.to_vec();
        sizes.compact_sort_by_key(|size| {
            (size.capacity.gpu_milli > 0, like.hourly_price(size).unwrap_or(u64::MAX))
        });
        for size in sizes {
            let suffix = if like.tier == Tier::LowPriority { "-low-priority" } else { "" };
            let name = format!("serverless-{}{suffix}", size.name);
            let size = self.add_size(size);
            self.pools.push(PlannedPool { name, size, is_offer: true, ..like.clone() });
        }
    }

    /// Returns the scenario with an ordinary pool in place of each offer that is the first choice of one of `jobs`. A search
    /// for numbers of nodes needs that, because serverless jobs would evade the limit of one size.
    pub fn with_offers_as_pools(&self, jobs: &[WorkloadJob]) -> Scenario {
        if self.serverless.is_none() {
            return self.clone();
        }
        let unlimited = Scenario { quotas: Vec::new(), accounts: Vec::new(), ..self.clone() };
        let homes = list_first_pools(&unlimited, jobs);
        let is_named = |pool: &PlannedPool| jobs.iter().any(|job| job.pool.as_deref() == Some(&pool.name));

        let numbered = self.pools.iter().enumerate();
        let kept = numbered
            .filter(|(at, pool)| !pool.is_offer || homes.contains(at) || is_named(pool) || homes.is_empty());
        let pools = kept.map(|(_, pool)| PlannedPool { is_offer: false, ..pool.clone() }).collect();
        Scenario { pools, serverless: None, ..self.clone() }
    }

    /// Returns whether `job` runs serverless, which it does unless it names an ordinary pool of the scenario.
    pub(crate) fn is_serverless(&self, job: &WorkloadJob) -> bool {
        let is_named = |name: &str| self.pools.iter().any(|pool| !pool.is_offer && pool.name == name);
        self.serverless.is_some() && !job.pool.as_deref().is_some_and(is_named)
    }

    /// Returns what `job` says about rented VMs. A serverless job that says nothing has the scenario's wish.
    pub(crate) fn find_wish<'a>(&'a self, job: &'a WorkloadJob) -> Option<&'a RentalWish> {
        job.rental.as_deref().or(self.serverless.as_ref().filter(|_| self.is_serverless(job)))
    }

    /// Returns the account that pays for the VMs of `pool`, if the scenario has one.
    pub(crate) fn find_account(&self, pool: &PlannedPool) -> Option<&PlannedAccount> {
        let is_rented = !pool.is_paid && pool.commitment.is_none();
        self.accounts.iter().find(|account| is_rented && account.region == pool.region)
    }
}
