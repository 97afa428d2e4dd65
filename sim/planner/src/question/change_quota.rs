//! Finds out what more quota buys, and what less costs.

use super::effort::Halt;
use super::figures::find_binding_limit;
use super::find_nodes::NodeSearch;
use super::findings::Findings;
use super::forms::QuotaChange;
use super::sizing::{counts, cover_teams, set_nodes, vcpu};
use super::text::format_quota;
use crate::cluster::Limit;
use crate::scenario::{PlannedPool, PlannedQuota, Scenario};
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::sorting::CompactSort;

/// The family name that stands for all families together, as in `tidegate quota set`.
const ALL: &str = "all";

/// The quota that a question is about.
pub(super) struct ChangedQuota<'a> {
    scenario: &'a Scenario,
    /// The quota before the change. If the scenario has no such quota, the limit is given by the pools' maximum numbers
    /// of nodes.
    quota: PlannedQuota,
    /// The quota's index in the scenario, or `None` if the scenario has no such quota.
    at: Option<usize>,
    /// The indices of the pools that the quota limits.
    pools: Vec<usize>,
}

impl<'a> ChangedQuota<'a> {
    /// Finds the quota that `change` refers to. Returns `None` if no pool has VMs of that family, tier and team.
    pub(super) fn find(scenario: &'a Scenario, change: &QuotaChange) -> Option<ChangedQuota<'a>> {
        let is_all = change.family.eq_ignore_ascii_case(ALL);
        let is_family = |family: &String| family.eq_ignore_ascii_case(&change.family);
        let family = |pool: &PlannedPool| scenario.size(&pool.size).map(|size| size.family.clone());
        let is_limited = |pool: &&PlannedPool| {
            let is_team = change.team.is_none() || pool.team == change.team;
            pool.tier == change.tier && is_team && (is_all || family(pool).as_ref().is_some_and(is_family))
        };
        let first = scenario.pools.iter().find(is_limited)?;
        let at = scenario.quotas.iter().position(|quota| {
            quota.family.as_ref().map_or(is_all, is_family)
                && (quota.tier, &quota.team) == (change.tier, &change.team)
        });
        let mut quota = at.map_or_else(
            || PlannedQuota {
                region: first.region.clone(),
                family: family(first).filter(|_| !is_all),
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

    /// Returns the scenario with the quota changed by `change` vCPUs, or `None` if the quota would become negative.
    /// Pools are allowed to use the added quota.
    fn with(&self, change: i64) -> Option<Scenario> {
        let limit = self.quota.limit().checked_add_signed(change)?;
        let vcpu_after = self.quota.vcpu.saturating_add_signed(change);
        // A reduction that exceeds the nominal quota is taken from the borrowing limit.
        let is_beyond = self.quota.vcpu.checked_add_signed(change).is_none();
        let borrow = if is_beyond { limit } else { self.quota.borrow };
        let mut scenario = self.scenario.clone();
        match self.at {
            Some(at) => {
                scenario.quotas[at].vcpu = vcpu_after;
                scenario.quotas[at].borrow = borrow;
            }
            None if change < 0 => {
                scenario.quotas.push(PlannedQuota { vcpu: vcpu_after, ..self.quota.clone() });
            }
            None => {}
        }
        let allowed = vcpu_after + borrow;
        for pool in &self.pools {
            let of_vm = vcpu(self.scenario, &self.scenario.pools[*pool]).max(1);
            let pool = &mut scenario.pools[*pool];
            let max = u32::try_from(allowed / of_vm).unwrap_or(u32::MAX);
            let more = u32::try_from(change.max(0) as u64 / of_vm).unwrap_or(u32::MAX);
            let is_fixed = pool.min_nodes == pool.max_nodes;
            if change > 0 && pool.max_nodes < max && self.scenario.can_resize(pool) {
                set_nodes(pool, pool.max_nodes.saturating_add(more).min(max));
            } else if is_fixed && pool.max_nodes > max {
                // A fixed-size pool must fit within the quota.
                set_nodes(pool, max.max(1));
            }
        }
        if let Some(at) = self.at.filter(|_| change > 0 && self.usable(&scenario) <= self.quota.vcpu) {
            scenario.quotas[at].vcpu = self.quota.vcpu;
        }
        cover_teams(&mut scenario);
        Some(scenario)
    }

    /// Returns the total vCPUs of the maximum number of nodes of the quota's pools in `scenario`.
    fn usable(&self, scenario: &Scenario) -> u64 {
        let pools = self.pools.iter().map(|pool| &scenario.pools[*pool]);
        pools.map(|pool| u64::from(pool.max_nodes) * vcpu(scenario, pool)).sum()
    }

    /// Returns the other quotas of `changed` that are lower than `limit` and count either all of this quota's pools or
    /// the pool `bound`. The lowest quota comes first.
    fn narrower<'s>(&self, changed: &'s Scenario, limit: u64, bound: Option<usize>) -> Vec<&'s PlannedQuota> {
        let is_narrower = |(at, other): &(usize, &PlannedQuota)| {
            let is_counted = |pool: &usize| counts(changed, other, &changed.pools[*pool]);
            let is_shared = self.pools.iter().all(is_counted) || bound.iter().any(is_counted);
            Some(*at) != self.at && is_shared && other.vcpu + other.borrow < limit
        };
        let mut quotas: Vec<_> =
            changed.quotas.iter().enumerate().filter(is_narrower).map(|(_, other)| other).collect();
        quotas.compact_sort_by_key(|quota| quota.limit());
        quotas
    }

    pub(super) fn evaluate(&self, search: &mut NodeSearch<'_, '_>, change: i64) -> Result<Findings, Halt> {
        let there = self.quota.limit();
        let Some(changed) = self.with(change) else {
            let why_none = Some(format!("there are only {there} vCPU, so {} less cannot be", -change));
            return Ok(Findings { why_none, ..Findings::default() });
        };
        let sizes = self.pools.iter().map(|pool| vcpu(self.scenario, &self.scenario.pools[*pool]));
        let step = sizes.min().unwrap_or(1).max(1);
        let after = there.saturating_add_signed(change);
        let usable = self.usable(self.scenario);
        let judged: Vec<usize> =
            self.pools.iter().copied().filter(|pool| search.baseline.pools.contains(pool)).collect();
        let mut findings = search.evaluate_change(changed.clone(), &judged, change > 0)?;
        if there / step == after / step {
            findings.notes.push(format!(
                "This changes nothing: a VM has {step} vCPU, and the quota allows {} of them before and after.",
                there / step
            ));
        }
        if change > 0 && usable + step <= there {
            findings.notes.push(format!(
                "This quota is not the bottleneck: `max_instances` lets its pools use only {usable} of its {there} vCPU. The figures \
                 are for as many more nodes."
            ));
        }
        let bound = find_binding_limit(search.simulations.known(&changed), judged.into_iter());
        let bound = bound.filter(|(_, limit)| *limit == Limit::Quota).map(|(pool, _)| pool);
        let narrower = self.narrower(&changed, after, bound);
        findings.notes.extend(
            narrower.iter().map(|other| format!("Another quota is the bottleneck: {}.", format_quota(other))),
        );
        if let (None, Some(_), Some(other)) = (&findings.best, bound, narrower.first()) {
            let family = other.family.as_deref().unwrap_or(ALL).to_owned();
            let instead = QuotaChange { vcpu: change, tier: other.tier, family, team: other.team.clone() };
            findings.why_none = Some(format!(
                "this shortens no wait, since jobs wait for another quota, {}; ask \"{instead}\"",
                format_quota(other)
            ));
        }
        let is_low_priority = |other: &&PlannedQuota| other.tier == Tier::LowPriority;
        if let (Tier::Dedicated, None, Some(family)) = (self.quota.tier, &findings.best, &self.quota.family)
            && self
                .scenario
                .quotas
                .iter()
                .filter(is_low_priority)
                .any(|other| other.family.as_ref().is_none_or(|limited| limited == family))
        {
            findings.notes.push(format!(
                "This is the quota of dedicated VMs. For the other tier ask \"{change:+} low-priority vcpu of {family}\"."
            ));
        }
        if findings.best.is_some() {
            findings.less = self.with(change - step as i64);
            findings.others.extend(self.with(change * 2));
        }
        Ok(findings)
    }
}
