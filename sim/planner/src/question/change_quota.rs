//! Finds out what more quota buys, and what less costs.

use super::findings::{Findings, Promise, promise};
use super::forms::QuotaChange;
use super::simulations::{Halt, Simulations};
use super::sizing::{counts, cover_teams, set_nodes, vcpu};
use crate::scenario::{PlannedPool, PlannedQuota, Scenario};
use tidegate_sim_base::Micros;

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
        cover_teams(&mut scenario);
        Some(scenario)
    }

    pub(super) fn answer(&self, simulations: &mut Simulations<'_>, change: i64) -> Result<Findings, Halt> {
        let mut findings = Findings::default();
        let Some(changed) = self.with(change) else {
            let there = self.quota.vcpu;
            findings.why_none = Some(format!("there are only {there} vCPU, so {} less cannot be", -change));
            return Ok(findings);
        };
        let sizes = self.pools.iter().map(|pool| vcpu(self.scenario, &self.scenario.pools[*pool]));
        let step = sizes.min().unwrap_or(1).max(1);
        simulations.left = 3 * simulations.seeds.count;
        simulations.best_so_far = Some(changed.clone());
        let seeds = simulations.seeds_of_answer();
        simulations.simulate(self.scenario, seeds)?;
        let with_jobs = simulations
            .simulate(&changed, seeds)?
            .first()
            .map(|simulation| simulation.pools())
            .unwrap_or_default();
        let pools: Vec<usize> = self.pools.iter().copied().filter(|pool| with_jobs.contains(pool)).collect();
        findings.targets = promise(simulations, (&changed, &pools), Promise::Wait, Micros(0))?;
        if findings.targets.len() < pools.len() {
            findings
                .notes
                .push("Many jobs still wait when the scenario ends: this quota is far too small.".to_owned());
        }
        let (before, after) = (self.quota.vcpu / step, self.quota.vcpu.saturating_add_signed(change) / step);
        if before == after {
            findings.notes.push(format!(
                "This changes nothing: a VM has {step} vCPU, and the quota allows {before} of them before and after."
            ));
        }
        findings.less = self.with(change - step as i64);
        findings.others.extend(self.with(change * 2));
        findings.best = Some(changed);
        Ok(findings)
    }
}
