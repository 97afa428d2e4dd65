//! Quotas on the resources that runs hold: limits, guarantees, budgets and weights for teams and users.

use serde::{Deserialize, Serialize};
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::gpu_model;
use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::run_quota::{QuotaHolder, QuotaUnit};

use super::{PlannedPool, PricedSize, Scenario};
use crate::workload::WorkloadJob;

/// One quota on the resources that runs hold, as created by `tidegate quota set`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PlannedRunQuota {
    /// The resource that is counted. Defaults to GPUs.
    pub unit: QuotaUnit,
    /// The team or user whose jobs count. Defaults to everyone together.
    pub holder: QuotaHolder,
    /// The pool in which jobs count, or `None` for all pools together.
    pub pool: Option<String>,
    /// The class of the jobs that count, or `None` for any class.
    pub class: Option<String>,
    pub allowance: Allowance,
}

impl PlannedRunQuota {
    /// Returns whether `self` and `other` have the same unit, pool and class, regardless of their holders.
    pub(super) fn has_scope_of(&self, other: &PlannedRunQuota) -> bool {
        (&self.unit, &self.pool, &self.class) == (&other.unit, &other.pool, &other.class)
    }

    /// Returns whether the quota counts a GPU model that VMs of `size` have.
    pub(crate) fn names_model_of(&self, size: &PricedSize) -> bool {
        let QuotaUnit::GpusOfModel(wanted) = &self.unit else { return false };
        size.gpu_model.as_deref().is_some_and(|model| gpu_model::matches(model, 0, wanted))
    }

    /// Returns how many [steps](QuotaUnit::scale) of the unit a job uses, if each of its instances holds `each`.
    fn measure(&self, job: &WorkloadJob, each: &Resources, size: &PricedSize) -> u64 {
        let instances = u64::from(job.instances.max(1));
        match self.unit {
            QuotaUnit::GpusOfModel(_) if !self.names_model_of(size) => 0,
            QuotaUnit::Gpus | QuotaUnit::GpusOfModel(_) => instances * u64::from(each.gpu_milli),
            QuotaUnit::Vcpus => instances * u64::from(each.vcpu),
            QuotaUnit::MemoryGib => instances * each.memory_mib,
            QuotaUnit::RunningRuns | QuotaUnit::QueuedRuns => 1,
            _ => 0,
        }
    }
}

impl PlannedPool {
    /// Returns the class that `job` has in this pool. As with Slurm's `--qos`, a class that the pool does not define
    /// counts as none.
    pub fn find_class<'a>(&self, job: &'a WorkloadJob) -> Option<&'a str> {
        job.class.as_deref().filter(|class| self.options.classes.contains_key(*class))
    }
}

impl Scenario {
    /// Returns the index of the pool that a quota calls `name`. If a search has replaced that pool, returns the
    /// replacement; if it has removed the pool, returns `None`.
    pub(crate) fn find_counted_pool(&self, name: &str) -> Option<usize> {
        let named = self.pools.iter().position(|pool| pool.name == name);
        named.or_else(|| self.pools.iter().position(|pool| pool.instead_of.as_deref() == Some(name)))
    }

    /// Returns whether `job` alone exceeds a run quota in pool `number`, if each instance holds the resources `each` on
    /// a node of `size`.
    pub(crate) fn exceeds_run_quota(
        &self,
        job: &WorkloadJob,
        number: usize,
        size: &PricedSize,
        each: &Resources,
    ) -> bool {
        let pool = &self.pools[number];
        let is_own = |holder: &QuotaHolder| matches!(holder, QuotaHolder::User(user) if Some(&**user) == job.user.as_deref());
        let is_replaced = |quota: &PlannedRunQuota| {
            let mut own = self.run_quotas.iter().filter(|other| is_own(&other.holder));
            own.any(|other| other.has_scope_of(quota) && other.allowance.most().is_some())
        };
        let counts = |quota: &&PlannedRunQuota| {
            quota.pool.as_ref().is_none_or(|name| self.find_counted_pool(name) == Some(number))
                && quota.class.as_deref().is_none_or(|class| pool.find_class(job) == Some(class))
                && match &quota.holder {
                    QuotaHolder::Everyone => true,
                    QuotaHolder::Team(team) => job.team.as_deref().or(pool.team.as_deref()) == Some(team),
                    QuotaHolder::EachUser => !is_replaced(quota),
                    holder => is_own(holder),
                }
        };
        self.run_quotas.iter().filter(counts).any(|quota| {
            quota.allowance.most().is_some_and(|limit| {
                quota.measure(job, each, size) > limit.saturating_mul(quota.unit.scale())
            })
        })
    }
}
