//! Finds out how many nodes can be low-priority, and from which discount that pays.

use super::baseline::UnlimitedBaseline;
use super::effort::Halt;
use super::find_nodes::NodeSearch;
use super::findings::{Findings, Promise, band, promise};
use super::low_priority;
use super::obstacle;
use super::search::find_min_nodes;
use super::simulations::{Simulations, TargetSet};
use super::sizing::{NodeMix, Sizing, can_be_low_priority};
use super::target::Target;
use crate::scenario::{Checkpoints, PlannedPool, Scenario};
use crate::summary::{Unit, text::value};
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::Micros;

/// The extra delay, compared with dedicated nodes alone, that is accepted if the question has no target.
const LATER: Micros = Micros::seconds(600);

impl NodeSearch<'_, '_> {
    /// Finds the largest number of low-priority nodes with which the jobs meet `targets`. If there are no targets, jobs
    /// may end up to `LATER` later instead.
    pub(super) fn low_priority(&mut self, targets: &[Target]) -> Result<Findings, Halt> {
        let mut findings = Findings { targets: targets.to_vec(), ..Findings::default() };
        let mut pools = self.baseline.pools.clone();
        pools.retain(|pool| can_be_low_priority(&self.scenario.pools[*pool]));
        if pools.is_empty() {
            let why = "no pool has dedicated nodes that are still to be paid";
            findings.why_none = Some(why.to_owned());
            return Ok(findings);
        }
        let baseline = UnlimitedBaseline { pools, ..self.baseline.clone() };
        let sizing = Sizing::of_nodes(self.scenario, &baseline);
        let nodes = |pool: &usize| {
            let twin = low_priority::twin(self.scenario, *pool);
            let nodes = twin.map_or(0, |twin| self.scenario.pools[twin].max_nodes);
            (self.scenario.pools[*pool].max_nodes + nodes).min(self.baseline.max_vms[*pool].max(1))
        };
        let mut all: Vec<u32> = sizing.pools.iter().map(nodes).collect();
        let mut dedicated = sizing.with(NodeMix::DedicatedOf(all.clone())).scenario(&all);
        if targets.is_empty() {
            findings.targets = promise(self.simulations, &dedicated, &sizing.pools, Promise::Delay, LATER)?;
            if findings.targets.len() < sizing.pools.len() {
                findings.why_none = Some(obstacle::ENDLESS_WAIT.to_owned());
                return Ok(findings);
            }
        }
        let demands = TargetSet::for_pools(&self.simulations.subject, &sizing.pools, &findings.targets);
        if self.simulations.confirm(&dedicated, &demands)?.contains(&false) {
            let Some(enough) = find_min_nodes(self.simulations, &sizing, &findings.targets, None)? else {
                let free = sizing.scenario(&sizing.top());
                let missed =
                    obstacle::describe_missed(self.simulations, &free, &sizing.pools, &findings.targets)?;
                findings.why_none = Some(format!("dedicated nodes alone do not keep it: {}", missed.0));
                return Ok(findings);
            };
            findings
                .notes
                .push("The nodes of today are too few for it, even if all are dedicated.".to_owned());
            all = enough.nodes;
            dedicated = enough.scenario;
        }
        let mixed = sizing.with(NodeMix::DedicatedOf(all.clone()));
        let found = find_min_nodes(self.simulations, &mixed, &findings.targets, Some(&vec![1; all.len()]))?;
        let found = found.unwrap_or_else(|| mixed.to_found(all.clone()));
        if !self.pays(&found.scenario, targets)? {
            let unknown = obstacle::unknown_price(&found.scenario, found.scenario.pools.iter());
            findings.why_none =
                Some(unknown.unwrap_or_else(|| "even the most low-priority nodes cost more".to_owned()));
            findings.others.push(found.scenario);
            return Ok(findings);
        }
        if !low_priority::is_known(self.scenario) {
            findings.notes.push(low_priority::ASSUMPTION.to_owned());
        }
        if found.nodes == all {
            findings
                .notes
                .push("With a single low-priority node, jobs would end noticeably later.".to_owned());
        }
        findings.others.push(dedicated);
        findings.take(found);
        Ok(findings)
    }
}

/// The checkpoint behaviour that is assumed for runs on spot VMs if the scenario specifies none.
const HOURLY: Checkpoints = Checkpoints {
    interval: Some(Millis::seconds(3600)),
    cost: Millis::seconds(60),
    on_notice: false,
    restore: Millis::seconds(60),
};

/// Returns a sentence that gives the discount from which low-priority VMs would cost less, for the pools of `plan`
/// whose size has no low-priority price. Returns `None` if there are no such pools.
pub(super) fn break_even(simulations: &mut Simulations<'_>, plan: &Scenario) -> Result<Option<String>, Halt> {
    let list_price = |(number, pool): (usize, &PlannedPool)| {
        let size = plan.size(&pool.size).filter(|size| size.low_priority.is_none())?;
        size.dedicated
            .filter(|_| !pool.is_paid && pool.commitment.is_none())
            .map(|price| (number, price as f64))
    };
    let pools: Vec<(usize, f64)> = plan.pools.iter().enumerate().filter_map(list_price).collect();
    if pools.is_empty() {
        return Ok(None);
    }
    let mut evicted = plan.clone();
    evicted.pools.retain(|pool| !pool.evictions.is_empty());
    let mut dedicated = Scenario { quotas: Vec::new(), ..plan.clone() };
    let mut spot = dedicated.clone();
    spot.checkpoints.get_or_insert(HOURLY);
    for (number, _) in &pools {
        dedicated.pools[*number].tier = Tier::Dedicated;
        dedicated.pools[*number].evictions.clear();
        low_priority::make_low_priority(&evicted, &mut spot.pools[*number]);
    }
    let seeds = simulations.effort.seeds_of_others;
    let mut at_list_prices = |scenario: &Scenario| -> Result<f64, Halt> {
        let cost = |hours: &[f64]| pools.iter().map(|(number, price)| hours[*number] * price).sum::<f64>();
        let figures = simulations.simulate(scenario, seeds)?.iter();
        Ok(band(figures.map(|seed| if seed.unended > 0 { f64::INFINITY } else { cost(&seed.vm_hours) })).p50)
    };
    let discount = (1.0 - at_list_prices(&dedicated)? / at_list_prices(&spot)?).max(0.0);
    let mut text = if discount < 1.0 {
        format!(
            "The spot price is unknown. Spot VMs are cheaper from a discount of {}",
            value(Unit::Part, discount)
        )
    } else {
        "No discount makes spot VMs cheaper, since some runs would never end".to_owned()
    };
    let assumed = [
        (!low_priority::is_known(&evicted)).then_some("a VM is evicted after 10 hours on average"),
        plan.checkpoints.is_none().then_some("runs save a checkpoint every hour"),
    ];
    let assumed: Vec<&str> = assumed.into_iter().flatten().collect();
    if !assumed.is_empty() {
        text.push_str(&format!(", if {}", assumed.join(" and ")));
    }
    Ok(Some(text + "."))
}
