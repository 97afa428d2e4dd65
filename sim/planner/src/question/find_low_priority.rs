//! Finds out how many nodes can be low-priority.

use super::effort::Halt;
use super::find_nodes::NodeSearch;
use super::findings::{Findings, Promise, promise};
use super::low_priority;
use super::obstacle;
use super::search::fewest;
use super::simulations::TargetSet;
use super::sizing::{NodeMix, Sizing, can_be_low_priority};
use super::survey::Survey;
use super::target::Target;
use tidegate_sim_base::Micros;

/// Without a target, jobs may end this much later than with dedicated nodes alone.
const LATER: Micros = Micros::seconds(600);

impl NodeSearch<'_, '_> {
    /// The most low-priority nodes with which jobs keep the targets, or else end hardly later.
    pub(super) fn low_priority(&mut self, targets: &[Target]) -> Result<Findings, Halt> {
        let mut findings = Findings { targets: targets.to_vec(), ..Findings::default() };
        let mut pools = self.survey.pools.clone();
        pools.retain(|pool| can_be_low_priority(&self.scenario.pools[*pool]));
        if pools.is_empty() {
            let why = "no pool has dedicated nodes that are still to be paid";
            findings.why_none = Some(why.to_owned());
            return Ok(findings);
        }
        let survey = Survey { pools, ..self.survey.clone() };
        let sizing = Sizing::of_nodes(self.scenario, &survey);
        let nodes = |pool: &usize| {
            let twin = low_priority::twin(self.scenario, *pool);
            let nodes = twin.map_or(0, |twin| self.scenario.pools[twin].max_nodes);
            (self.scenario.pools[*pool].max_nodes + nodes).min(self.survey.most_vms[*pool].max(1))
        };
        let mut all: Vec<u32> = sizing.pools.iter().map(nodes).collect();
        let mut dedicated = sizing.with(NodeMix::DedicatedOf(all.clone())).scenario(&all);
        if targets.is_empty() {
            findings.targets = promise(self.simulations, (&dedicated, &sizing.pools), Promise::Delay, LATER)?;
            if findings.targets.len() < sizing.pools.len() {
                findings.why_none = Some(obstacle::ENDLESS_WAIT.to_owned());
                return Ok(findings);
            }
        }
        let demands = TargetSet::of_pools(&self.simulations.subject, &sizing.pools, &findings.targets);
        if self.simulations.confirm(&dedicated, &demands)?.contains(&false) {
            let Some(enough) = fewest(self.simulations, &sizing, &findings.targets, None)? else {
                let free = sizing.scenario(&sizing.top());
                let missed = obstacle::missed(self.simulations, (&free, &sizing.pools), &findings.targets)?;
                findings.why_none = Some(format!("dedicated nodes alone do not keep it: {}", missed.0));
                return Ok(findings);
            };
            findings
                .notes
                .push("The nodes of today are too few for it, even if all are dedicated.".to_owned());
            (all, dedicated) = (enough.nodes, enough.scenario);
        }
        let mixed = sizing.with(NodeMix::DedicatedOf(all.clone()));
        let found = fewest(self.simulations, &mixed, &findings.targets, Some(&vec![1; all.len()]))?;
        let found = found.unwrap_or_else(|| mixed.found(all.clone()));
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
