//! Evaluates a change of nodes or quota. The answer reports figures, and recommends the change only if it helps.

use super::effort::Halt;
use super::figures::binds;
use super::find_nodes::NodeSearch;
use super::findings::{Findings, Promise, band, promise};
use super::sizing::{Sizing, counts, cover_teams, vcpu};
use super::target::{JobsOf, Statistic, Target, TargetLimit};
use crate::scenario::Scenario;
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::state::pools::THIS_MACHINE;
use tidegate_sim_base::Micros;

/// The fraction of today's mean wait below which the mean wait must fall for a change to count as helpful.
const HELPS: f64 = 0.98;

impl NodeSearch<'_, '_> {
    /// Evaluates adding `more` nodes to `pool`. A negative `more` removes nodes.
    pub(super) fn evaluate_node_change(&mut self, pool: usize, more: i32) -> Result<Findings, Halt> {
        let sizing = Sizing { pools: vec![pool], ..Sizing::of_nodes(self.scenario, self.baseline) };
        let today = &self.scenario.pools[pool];
        if today.size == THIS_MACHINE {
            let why = format!("pool {} is the server's own machine, and there is only one", today.name);
            return Ok(Findings { why_none: Some(why), ..Findings::default() });
        }
        let with = |more: i32| {
            let nodes = today.max_nodes.checked_add_signed(more);
            nodes
                .filter(|nodes| (1..=agreed::INSTANCES).contains(nodes))
                .map(|nodes| self.with_own_quota(sizing.scenario(&[nodes]), pool))
        };
        let Some(changed) = with(more) else {
            let name = &today.name;
            let nodes = today.max_nodes;
            let why = format!("pool {name} has {nodes}, and a pool has 1 to {} nodes", agreed::INSTANCES);
            return Ok(Findings { why_none: Some(why), ..Findings::default() });
        };
        let less = with(more - 1);
        let twice = with(more * 2);
        let has_more_quota = changed.quotas != self.scenario.quotas;
        let mut findings = self.evaluate_change(changed, &[pool], more > 0)?;
        if has_more_quota {
            findings.notes.push(
                "The quota of this pool rises with its nodes; the figures are those of both.".to_owned(),
            );
        }
        if today.has_machines() {
            let note = if more > 0 {
                format!(
                    "Each new node is a {}, the largest of the pool; `+1 own:MODEL:GPUS` names another.",
                    today.size
                )
            } else {
                "The pool loses the machines that it lists last.".to_owned()
            };
            findings.notes.push(note);
        }
        if findings.best.is_some() {
            findings.less = less;
            findings.others.extend(twice);
        }
        Ok(findings)
    }

    /// Caps each quota of `changed` at what the added nodes of pool `number` need, so that those nodes get no credit
    /// for quota that benefits other pools.
    fn with_own_quota(&self, mut changed: Scenario, number: usize) -> Scenario {
        let today = &self.scenario.pools[number];
        let nodes = u64::from(changed.pools[number].max_nodes);
        let added = nodes.saturating_sub(today.max_nodes.into());
        let each = vcpu(self.scenario, today);
        for (quota, old) in changed.quotas.iter_mut().zip(&self.scenario.quotas) {
            let is_needed = added > 0 && counts(self.scenario, old, today);
            let max = if is_needed { (old.vcpu + added * each).max(nodes * each) } else { old.vcpu };
            quota.vcpu = quota.vcpu.min(max);
        }
        cover_teams(&mut changed);
        changed
    }

    /// Evaluates the effect of the scenario `changed` on the jobs of `pools`. An increase (`is_more`) that shortens no
    /// wait is not accepted as an answer.
    pub(super) fn evaluate_change(
        &mut self,
        changed: Scenario,
        pools: &[usize],
        is_more: bool,
    ) -> Result<Findings, Halt> {
        let mut findings = Findings::default();
        let seeds = self.simulations.effort.seeds;
        self.simulations.simulate(self.scenario, seeds)?;
        let with_jobs = self.simulations.simulate(&changed, seeds)?.first().map(|figures| figures.pools());
        let has_jobs = |pool: &usize| with_jobs.as_ref().is_some_and(|pools| pools.contains(pool));
        let pools: Vec<usize> = pools.iter().copied().filter(has_jobs).collect();
        let is_in_vain =
            is_more && self.mean_waits(&changed, &pools) >= self.mean_waits(self.scenario, &pools) * HELPS;
        if !is_in_vain {
            self.simulations.with_fresh_seeds(&changed)?;
        }
        findings.targets = promise(self.simulations, &changed, &pools, Promise::Wait, Micros(0))?;
        if let ([pool], [target]) = (&*pools, &mut *findings.targets)
            && self.baseline.pools != pools
        {
            target.jobs = JobsOf::Pool(changed.pools[*pool].name.clone());
        }
        if findings.targets.len() < pools.len() {
            findings.notes.push("Many jobs never start, or still wait when the scenario ends.".to_owned());
        }
        for pool in &pools {
            let plan = &changed.pools[*pool];
            let demand = &self.baseline.demands[*pool];
            let quota = changed.size(&plan.size).and_then(|size| changed.within_quota(plan, size));
            let nodes = quota.unwrap_or(u64::MAX).min(plan.max_nodes.into());
            if demand.overloads(nodes) && plan.policy.fallbacks.is_empty() {
                findings.is_overloaded = true;
                findings.notes.push(format!(
                    "Pool {} is overloaded: its jobs keep {:.1} nodes busy on average, and it can have {nodes}.",
                    plan.name, demand.mean
                ));
            }
        }
        if is_in_vain {
            let waits_for = binds(&changed, self.simulations.known(&changed), pools.iter().copied());
            let why = waits_for.map_or("no job waits for these nodes".to_owned(), |what| {
                format!("jobs wait most for {what}")
            });
            findings.why_none = Some(format!("this shortens no wait, since {why}"));
            findings.others.push(changed);
        } else {
            findings.best = Some(changed);
        }
        Ok(findings)
    }

    /// Returns the sum of the mean waits in `pools`, in seconds, as the median over the simulated seeds.
    fn mean_waits(&self, scenario: &Scenario, pools: &[usize]) -> f64 {
        let limit = TargetLimit::Wait { statistic: Statistic::Mean, below: Micros(0) };
        let target = Target { limit, jobs: JobsOf::All };
        let subject = &self.simulations.subject;
        let sums = self.simulations.known(scenario).iter().map(|figures| {
            let waits = pools.iter().filter_map(|pool| figures.time_so_far(subject, &target, Some(*pool)));
            waits.map(|wait| wait.value).sum()
        });
        band(sums).p50
    }
}
