//! Finds out what more quota buys, and what less costs.

use super::effort::Halt;
use super::find_nodes::NodeSearch;
use super::findings::Findings;
use super::forms::QuotaChange;
use super::sizing::{counts, cover_teams, set_nodes, vcpu};
use crate::scenario::{PlannedPool, PlannedQuota, Scenario};

/// The quota that a question is about.
pub(super) struct ChangedQuota<'a> {
    scenario: &'a Scenario,
    /// As it is. Without a quota, the nodes that the pools may have are the limit.
    quota: PlannedQuota,
    /// Its number in the scenario, if it is there.
    at: Option<usize>,
    /// The pools that it limits.
    pools: Vec<usize>,
}

impl<'a> ChangedQuota<'a> {
    /// `None` if no pool has such VMs.
    pub(super) fn find(scenario: &'a Scenario, change: &QuotaChange) -> Option<ChangedQuota<'a>> {
        let is_family = |family: &String| family.eq_ignore_ascii_case(&change.family);
        let family = |pool: &PlannedPool| scenario.size(&pool.size).map(|size| size.family.clone());
        let is_limited = |pool: &&PlannedPool| {
            let is_team = change.team.is_none() || pool.team == change.team;
            pool.tier == change.tier && is_team && family(pool).as_ref().is_some_and(is_family)
        };
        let first = scenario.pools.iter().find(is_limited)?;
        let at = scenario.quotas.iter().position(|quota| {
            quota.family.as_ref().is_some_and(is_family)
                && (quota.tier, &quota.team) == (change.tier, &change.team)
        });
        let mut quota = at.map_or_else(
            || PlannedQuota {
                region: first.region.clone(),
                family: family(first),
                tier: change.tier,
                team: change.team.clone(),
                vcpu: 0,
                borrow: 0,
                lend: None,
            },
            |at| scenario.quotas[at].clone(),
        );
        let pools = scenario.pools.iter().enumerate().filter(|(_, pool)| counts(scenario, &quota, pool));
        let pools: Vec<usize> = pools.map(|(number, _)| number).collect();
        if at.is_none() {
            let nodes = pools.iter().map(|pool| &scenario.pools[*pool]);
            quota.vcpu = nodes.map(|pool| u64::from(pool.max_nodes) * vcpu(scenario, pool)).sum();
        }
        Some(ChangedQuota { scenario, quota, at, pools })
    }

    /// The scenario with this much more or less quota; `None` if there is not so much. Pools may use what is added.
    fn with(&self, change: i64) -> Option<Scenario> {
        let vcpu_after = self.quota.vcpu.checked_add_signed(change)?;
        let mut scenario = self.scenario.clone();
        match self.at {
            Some(at) => scenario.quotas[at].vcpu = vcpu_after,
            None if change < 0 => {
                scenario.quotas.push(PlannedQuota { vcpu: vcpu_after, ..self.quota.clone() });
            }
            None => {}
        }
        let allowed = vcpu_after + self.quota.borrow;
        for pool in &self.pools {
            let of_vm = vcpu(self.scenario, &self.scenario.pools[*pool]).max(1);
            let pool = &mut scenario.pools[*pool];
            let most = u32::try_from(allowed / of_vm).unwrap_or(u32::MAX);
            let more = u32::try_from(change.max(0) as u64 / of_vm).unwrap_or(u32::MAX);
            let is_fixed = pool.min_nodes == pool.max_nodes;
            if change > 0 && pool.max_nodes < most {
                set_nodes(pool, pool.max_nodes.saturating_add(more).min(most));
            } else if is_fixed && pool.max_nodes > most {
                // Nodes that are always there must fit into the quota.
                set_nodes(pool, most.max(1));
            }
        }
        if let Some(at) = self.at.filter(|_| change > 0 && self.usable(&scenario) <= self.quota.vcpu) {
            scenario.quotas[at].vcpu = self.quota.vcpu;
        }
        cover_teams(&mut scenario);
        Some(scenario)
    }

    /// The vCPU of all nodes that its pools may have.
    fn usable(&self, scenario: &Scenario) -> u64 {
        let pools = self.pools.iter().map(|pool| &scenario.pools[*pool]);
        pools.map(|pool| u64::from(pool.max_nodes) * vcpu(scenario, pool)).sum()
    }

    pub(super) fn answer(&self, search: &mut NodeSearch<'_, '_>, change: i64) -> Result<Findings, Halt> {
        let there = self.quota.vcpu;
        let Some(changed) = self.with(change) else {
            let why_none = Some(format!("there are only {there} vCPU, so {} less cannot be", -change));
            return Ok(Findings { why_none, ..Findings::default() });
        };
        let sizes = self.pools.iter().map(|pool| vcpu(self.scenario, &self.scenario.pools[*pool]));
        let step = sizes.min().unwrap_or(1).max(1);
        let (after, usable) = (there.saturating_add_signed(change), self.usable(self.scenario));
        let mut findings = search.changed(changed, &self.pools, change > 0)?;
        if there / step == after / step {
            findings.notes.push(format!(
                "This changes nothing: a VM has {step} vCPU, and the quota allows {} of them before and after.",
                there / step
            ));
        }
        if change > 0 && usable + step <= there {
            findings.notes.push(format!(
                "This quota does not bind: `max_instances` lets its pools use only {usable} of its {there} vCPU. The figures \
                 are for as many more nodes."
            ));
        }
        let is_narrower = |(at, other): &(usize, &PlannedQuota)| {
            let is_shared =
                self.pools.iter().all(|pool| counts(self.scenario, other, &self.scenario.pools[*pool]));
            Some(*at) != self.at && is_shared && other.vcpu + other.borrow < after
        };
        for (_, other) in self.scenario.quotas.iter().enumerate().filter(is_narrower) {
            let family = other.family.as_deref().unwrap_or("all families");
            let team = other.team.as_ref().map_or(String::new(), |team| format!(" for team {team}"));
            findings.notes.push(format!("Another quota binds first: {} vCPU of {family}{team}.", other.vcpu));
        }
        if findings.best.is_some() {
            findings.less = self.with(change - step as i64);
            findings.others.extend(self.with(change * 2));
        }
        Ok(findings)
    }
}
