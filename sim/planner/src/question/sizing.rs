//! Makes scenarios that differ in the nodes of their pools. Quotas grow with them where they must.

use tidegate_scheduler::resources::Tier;

use super::low_priority;
use super::survey::Survey;
use crate::scenario::{PlannedPool, PlannedQuota, Scenario};

/// The pools whose nodes a search chooses.
#[derive(Clone, Debug)]
pub(super) struct Sizing<'a> {
    pub(super) base: &'a Scenario,
    pub(super) pools: Vec<usize>,
    /// The vCPU that each of the other pools can use.
    others: Vec<u64>,
    /// If given, each pool has so many nodes in all: those that are not chosen are low-priority.
    all_nodes: Option<Vec<u32>>,
}

impl<'a> Sizing<'a> {
    pub(super) fn of_nodes(base: &'a Scenario, survey: &Survey) -> Sizing<'a> {
        let vcpu = |(number, pool): (usize, &PlannedPool)| {
            if survey.pools.contains(&number) {
                0
            } else {
                u64::from(pool.max_nodes.min(survey.most_vms[number])) * vcpu(base, pool)
            }
        };
        let others = base.pools.iter().enumerate().map(vcpu).collect();
        Sizing { base, pools: survey.pools.clone(), others, all_nodes: None }
    }

    /// Chooses the dedicated nodes among this many nodes of each pool.
    pub(super) fn of_dedicated(&self, all_nodes: Vec<u32>) -> Sizing<'a> {
        Sizing { all_nodes: Some(all_nodes), ..self.clone() }
    }

    /// The scenario with this many nodes in each of the pools.
    pub(super) fn scenario(&self, nodes: &[u32]) -> Scenario {
        let mut scenario = self.base.clone();
        let mut chosen = self.pools.clone();
        for (at, (number, nodes)) in self.pools.iter().zip(nodes).enumerate() {
            set_nodes(&mut scenario.pools[*number], *nodes);
            match self.all_nodes.as_ref().map(|all| all[at].saturating_sub(*nodes)) {
                Some(0) => low_priority::remove(&mut scenario, *number),
                Some(low) => chosen.push(low_priority::add(&mut scenario, *number, low)),
                None => {}
            }
        }
        self.raise_quotas(&mut scenario, &chosen);
        scenario
    }

    /// Raises the quotas that do not allow all nodes of the chosen pools.
    fn raise_quotas(&self, scenario: &mut Scenario, chosen: &[usize]) {
        let needs = |quota: &PlannedQuota| -> u64 {
            let counted = scenario.pools.iter().enumerate().filter(|(_, pool)| counts(scenario, quota, pool));
            let vcpu = counted.map(|(number, pool)| {
                if chosen.contains(&number) {
                    u64::from(pool.max_nodes) * vcpu(scenario, pool)
                } else {
                    self.others.get(number).copied().unwrap_or(0)
                }
            });
            vcpu.sum()
        };
        let needed: Vec<u64> = scenario.quotas.iter().map(needs).collect();
        for (quota, needed) in scenario.quotas.iter_mut().zip(needed) {
            quota.vcpu = quota.vcpu.max(needed.saturating_sub(quota.borrow));
        }
        cover_teams(scenario);
    }
}

/// The quota of a region is never less than what its teams own.
pub(super) fn cover_teams(scenario: &mut Scenario) {
    let key = |quota: &PlannedQuota| (quota.region.clone(), quota.family.clone(), quota.tier);
    for at in 0..scenario.quotas.len() {
        if scenario.quotas[at].team.is_none() {
            let region = key(&scenario.quotas[at]);
            let teams = scenario.quotas.iter().filter(|quota| quota.team.is_some() && key(quota) == region);
            let owned = teams.map(|quota| quota.vcpu).sum();
            scenario.quotas[at].vcpu = scenario.quotas[at].vcpu.max(owned);
        }
    }
}

/// Nodes that are always there stay so: such a pool keeps a fixed number.
pub(super) fn set_nodes(pool: &mut PlannedPool, nodes: u32) {
    let is_fixed = pool.min_nodes == pool.max_nodes;
    pool.max_nodes = nodes;
    pool.min_nodes = if is_fixed { nodes } else { pool.min_nodes.min(nodes) };
}

pub(super) fn counts(scenario: &Scenario, quota: &PlannedQuota, pool: &PlannedPool) -> bool {
    scenario.size(&pool.size).is_some_and(|size| quota.counts(pool, size))
}

/// The vCPU of a VM of this pool.
pub(super) fn vcpu(scenario: &Scenario, pool: &PlannedPool) -> u64 {
    scenario.size(&pool.size).map_or(0, |size| size.capacity.vcpu.into())
}

/// Whether low-priority VMs could stand in for those of this pool.
pub(super) fn can_be_low_priority(pool: &PlannedPool) -> bool {
    pool.tier == Tier::Dedicated && !pool.is_paid
}
