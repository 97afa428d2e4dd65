//! Finds the nodes for targets of waits and costs.

use super::findings::{Findings, Promise, band, promise};
use super::low_priority;
use super::obstacle;
use super::search::{Found, fewest, lower_shared_quotas, most};
use super::simulations::{Halt, Simulations, TargetSet};
use super::sizing::{Sizing, can_be_low_priority};
use super::survey::Survey;
use super::target::{Target, TargetLimit};
use crate::scenario::Scenario;
use crate::summary::{Unit, words};
use tidegate_sim_base::Micros;

/// Jobs may wait this much longer than with any number of nodes, and still start as soon.
const AS_SOON: Micros = Micros::seconds(60);

/// A search for the nodes of some pools.
pub(super) struct NodeSearch<'p, 'a> {
    pub(super) simulations: &'p mut Simulations<'a>,
    pub(super) scenario: &'p Scenario,
    pub(super) survey: &'p Survey,
}

impl NodeSearch<'_, '_> {
    /// The fewest nodes with which jobs start as soon as with any number.
    pub(super) fn enough(&mut self) -> Result<Findings, Halt> {
        let sizing = Sizing::of_nodes(self.scenario, self.survey);
        let top = self.top();
        let free = sizing.scenario(&top);
        let targets = promise(self.simulations, (&free, &sizing.pools), Promise::Wait, AS_SOON)?;
        let mut findings = Findings { targets, ..Findings::default() };
        let is_promised = findings.targets.len() == sizing.pools.len();
        match fewest(self.simulations, &sizing, &findings.targets, &top)?.filter(|_| is_promised) {
            Some(found) => findings.take(found),
            None => {
                findings.why_none = Some(obstacle::ENDLESS_WAIT.to_owned());
                findings.others.push(free);
            }
        }
        Ok(findings)
    }

    /// The cheapest nodes that keep these targets.
    pub(super) fn for_targets(&mut self, targets: &[Target]) -> Result<Findings, Halt> {
        let (costs, waits): (Vec<Target>, Vec<Target>) =
            targets.iter().cloned().partition(|target| target.is_cost());
        if !costs.is_empty()
            && let Some(why) = obstacle::unknown_price(self.scenario, self.survey)
        {
            let why_none = Some(why);
            return Ok(Findings { targets: targets.to_vec(), why_none, ..Findings::default() });
        }
        if waits.is_empty() { self.for_money(&costs) } else { self.for_waits(&waits, &costs) }
    }

    fn for_waits(&mut self, waits: &[Target], costs: &[Target]) -> Result<Findings, Halt> {
        let sizing = Sizing::of_nodes(self.scenario, self.survey);
        let top = self.top();
        let mut findings = Findings { targets: [waits, costs].concat(), ..Findings::default() };
        let Some(mut found) = fewest(self.simulations, &sizing, waits, &top)? else {
            let free = sizing.scenario(&top);
            let (why, is_boot) = obstacle::missed(self.simulations, (&free, &sizing.pools), waits)?;
            findings.why_none = Some(why);
            findings.others.push(free);
            if is_boot {
                findings.others.extend(self.kept_ready(waits, &top)?);
            }
            return Ok(findings);
        };
        lower_shared_quotas(self.simulations, &sizing, waits, &mut found)?;
        let delays: Vec<Target> = waits.iter().map(as_delay).collect();
        let cheaper = self.low_priority_instead(&sizing, &delays, &found)?;
        let demand = TargetSet::of_costs(costs);
        let dedicated_pays =
            self.simulations.keeps_in_most(&found.scenario, std::slice::from_ref(&demand))?[0];
        let is_known = low_priority::is_known(self.scenario);
        let Some(cheaper) = cheaper else {
            if dedicated_pays {
                findings.take(found)
            } else {
                self.too_dear(&mut findings, &found.scenario)
            }
            return Ok(findings);
        };
        if !is_known {
            findings.notes.push(low_priority::ASSUMPTION.to_owned());
        }
        let low_pays = self.simulations.keeps_in_most(&cheaper.scenario, &[demand])?[0];
        // What is cheaper only by an assumption is no more than a hint, unless nothing else is cheap enough.
        if low_pays && (is_known || !dedicated_pays) {
            findings.targets = [&delays, costs].concat();
            findings.others.push(found.scenario);
            findings.take(cheaper);
        } else if dedicated_pays {
            findings.others.push(cheaper.scenario);
            findings.take(found);
        } else {
            self.too_dear(&mut findings, &cheaper.scenario);
            findings.others.push(found.scenario);
        }
        Ok(findings)
    }

    /// The nodes keep the waits, but cost too much.
    fn too_dear(&self, findings: &mut Findings, scenario: &Scenario) {
        let cost = words::value(Unit::Dollars, self.weekly_cost(scenario));
        let why = format!("the cheapest nodes that keep the wait cost {cost} for the jobs of a week");
        findings.why_none = Some(why);
        findings.others.push(scenario.clone());
    }

    /// What the jobs of a week cost, in dollars: the middle of the seeds.
    fn weekly_cost(&self, scenario: &Scenario) -> f64 {
        band(self.simulations.known(scenario).iter().filter_map(|simulation| simulation.cost)).p50
    }

    /// The same jobs with as many low-priority nodes as the targets allow, if that costs less.
    fn low_priority_instead(
        &mut self,
        sizing: &Sizing<'_>,
        delays: &[Target],
        found: &Found,
    ) -> Result<Option<Found>, Halt> {
        if !self.has_cheaper_nodes(sizing) {
            return Ok(None);
        }
        let mixed = sizing.of_dedicated(found.nodes.clone());
        let Some(cheaper) = fewest(self.simulations, &mixed, delays, &found.nodes)? else { return Ok(None) };
        let costs_less = self.weekly_cost(&cheaper.scenario) < self.weekly_cost(&found.scenario);
        Ok(costs_less.then_some(cheaper))
    }

    /// Whether low-priority nodes could stand in for all that are chosen, and cost less.
    fn has_cheaper_nodes(&self, sizing: &Sizing<'_>) -> bool {
        sizing.pools.iter().map(|pool| &self.scenario.pools[*pool]).all(|pool| {
            can_be_low_priority(pool) && self.scenario.size(&pool.size).is_some_and(low_priority::is_cheaper)
        })
    }

    /// The most nodes for this money, but no more than jobs can use. If it does not pay for the work on dedicated nodes,
    /// as many as must are low-priority.
    fn for_money(&mut self, costs: &[Target]) -> Result<Findings, Halt> {
        let enough = self.enough()?;
        let demand = TargetSet::of_costs(costs);
        let sizing = Sizing::of_nodes(self.scenario, self.survey);
        let mut findings = Findings { targets: costs.to_vec(), ..Findings::default() };
        let all = enough.best.unwrap_or_else(|| sizing.scenario(&self.top()));
        let mut promised = Promise::Wait;
        if self.simulations.keeps_in_most(&all, std::slice::from_ref(&demand))?[0] {
            findings.notes.push("This money pays for all nodes that shorten waits.".to_owned());
            (findings.best, findings.less) = (Some(all), enough.less);
        } else {
            let nodes: Vec<u32> = sizing.pools.iter().map(|pool| all.pools[*pool].max_nodes).collect();
            let work = obstacle::work_is_too_dear(self.simulations, &all, costs);
            let mut found = match work {
                Some(_) => None,
                None => most(self.simulations, &sizing, &demand, &nodes)?,
            };
            if found.is_none() && self.has_cheaper_nodes(&sizing) {
                promised = Promise::Delay;
                found = most(self.simulations, &sizing.of_dedicated(nodes.clone()), &demand, &nodes)?;
                if found.is_some() && !low_priority::is_known(self.scenario) {
                    findings.notes.push(low_priority::ASSUMPTION.to_owned());
                }
            }
            if let (Some(work), Some(_)) = (&work, &found) {
                findings.notes.push(format!("Some nodes must be low-priority: {work}."));
            }
            match found {
                Some(found) => findings.take(found),
                None => {
                    let dear = || "even one node in each pool costs more".to_owned();
                    findings.why_none = Some(work.unwrap_or_else(dear));
                    findings.others.push(all);
                }
            }
        }
        if let Some(best) = &findings.best {
            let waits = promise(self.simulations, (best, &sizing.pools), promised, Micros(0))?;
            findings.targets.extend(waits);
        }
        Ok(findings)
    }

    /// The fewest nodes that keep the targets if they never go away, so that no job waits for a boot.
    fn kept_ready(&mut self, waits: &[Target], top: &[u32]) -> Result<Option<Scenario>, Halt> {
        let mut ready = self.scenario.clone();
        for pool in &self.survey.pools {
            ready.pools[*pool].min_nodes = ready.pools[*pool].max_nodes;
        }
        let sizing = Sizing::of_nodes(&ready, self.survey);
        Ok(fewest(self.simulations, &sizing, waits, top)?.map(|found| found.scenario))
    }

    /// As many nodes as jobs can use at once.
    fn top(&self) -> Vec<u32> {
        self.survey.pools.iter().map(|pool| self.survey.most_vms[*pool].max(1)).collect()
    }
}

/// The same target for the whole delay: a job that is evicted waits again.
fn as_delay(target: &Target) -> Target {
    match target.limit {
        TargetLimit::Wait { statistic, below } => {
            Target { limit: TargetLimit::Delay { statistic, below }, ..target.clone() }
        }
        TargetLimit::Delay { .. } | TargetLimit::Cost { .. } => target.clone(),
    }
}
