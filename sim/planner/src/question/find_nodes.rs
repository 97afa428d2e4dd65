//! Finds the nodes that meet wait and cost targets.

use super::baseline::UnlimitedBaseline;
use super::effort::Halt;
use super::find_mix::as_delay;
use super::findings::{Findings, Promise, promise};
use super::low_priority;
use super::obstacle;
use super::search::{Found, find_max_nodes, find_min_nodes, lower_shared_quotas};
use super::simulations::{Simulations, TargetSet};
use super::sizing::{NodeMix, Sizing};
use super::target::Target;
use crate::scenario::Scenario;
use crate::summary::{Unit, text};
use tidegate_scheduler::sorting::CompactSort;
use tidegate_sim_base::Micros;

/// The extra wait, compared with unlimited nodes, that still counts as starting equally soon.
const AS_SOON: Micros = Micros::seconds(60);

/// A search for the nodes of some pools.
pub(super) struct NodeSearch<'p, 'a> {
    pub(super) simulations: &'p mut Simulations<'a>,
    pub(super) scenario: &'p Scenario,
    pub(super) baseline: &'p UnlimitedBaseline,
    /// Whether the answer may also change how a pool's nodes are paid for, such as reserved or low-priority.
    pub(super) buys: bool,
}

impl NodeSearch<'_, '_> {
    /// Finds the fewest nodes with which jobs start as soon as with unlimited nodes.
    pub(super) fn find_enough(&mut self) -> Result<Findings, Halt> {
        let sizing = Sizing::of_nodes(self.scenario, self.baseline);
        let free = sizing.scenario(&sizing.top());
        let targets = promise(self.simulations, &free, &sizing.pools, Promise::Wait, AS_SOON)?;
        let mut findings = Findings { targets, ..Findings::default() };
        let is_promised = findings.targets.len() == sizing.pools.len();
        let found = if is_promised {
            find_min_nodes(self.simulations, &sizing, &findings.targets, None)?
        } else {
            None
        };
        match found {
            Some(found) => findings.take(found),
            None => {
                findings.why_none = Some(obstacle::ENDLESS_WAIT.to_owned());
                findings.others.push(free);
            }
        }
        Ok(findings)
    }

    /// Checks `targets` against the unchanged scenario. Used when all jobs in question run on machines that are already
    /// paid for.
    pub(super) fn as_they_are(&mut self, targets: &[Target]) -> Result<Findings, Halt> {
        let mut findings = Findings { targets: targets.to_vec(), ..Findings::default() };
        self.simulations.simulate(self.scenario, self.simulations.effort.seeds)?;
        let demands = TargetSet::for_all(&self.simulations.subject, &self.baseline.pools, targets);
        if self.simulations.confirm(self.scenario, &demands)?.contains(&false) {
            let why = "the jobs in question run on machines that are paid for, and the planner adds none; ask what a server \
                       would change, as in `+1 own:A100:8`";
            findings.why_none = Some(why.to_owned());
        } else {
            findings.best = Some(self.scenario.clone());
        }
        Ok(findings)
    }

    /// Finds the cheapest nodes that meet `targets`.
    pub(super) fn for_targets(&mut self, targets: &[Target]) -> Result<Findings, Halt> {
        let (costs, waits): (Vec<Target>, Vec<Target>) =
            targets.iter().cloned().partition(|target| target.is_cost());
        let used = self.scenario.pools.iter().zip(&self.baseline.max_vms).filter(|(_, max)| **max > 0);
        if !costs.is_empty()
            && let Some(why) = obstacle::unknown_price(self.scenario, used.map(|(pool, _)| pool))
        {
            let why_none = Some(why);
            return Ok(Findings { targets: targets.to_vec(), why_none, ..Findings::default() });
        }
        let mut findings =
            if waits.is_empty() { self.for_money(&costs) } else { self.for_waits(&waits, &costs) }?;
        match (self.describe_missing_price(), &mut findings.why_none) {
            (Some(missing), Some(why)) if !costs.is_empty() => *why = format!("{why}. {missing}"),
            (Some(missing), None) => findings.notes.push(format!("{missing}.")),
            _ => {}
        }
        Ok(findings)
    }

    fn for_waits(&mut self, waits: &[Target], costs: &[Target]) -> Result<Findings, Halt> {
        let sizing = Sizing::of_nodes(self.scenario, self.baseline);
        let delays: Vec<Target> = waits.iter().map(as_delay).collect();
        let dedicated = self.try_dedicated(waits)?.map(|dedicated| (dedicated, waits));
        // Compare delays instead of waits, because an early start is worthless if evictions make the run finish late.
        let waits = if self.buys && dedicated.is_some() { &delays } else { waits };
        let mut findings = Findings { targets: [waits, costs].concat(), ..Findings::default() };
        findings.others.extend(dedicated.iter().map(|(dedicated, _)| dedicated.scenario.clone()));
        let mut ways: Vec<(Found, &[Target])> = dedicated.into_iter().filter(|_| self.buys).collect();
        match find_min_nodes(self.simulations, &sizing, waits, None)? {
            Some(found) => self.add_ways(found, &mut ways, waits, &delays, costs, &mut findings)?,
            None if ways.is_empty() => return self.try_warm_nodes(waits, costs, findings),
            None => {
                findings
                    .notes
                    .push("With any number of low-priority nodes, runs would end too late.".to_owned());
            }
        }
        if let Some(at) = self.find_cheapest(&mut ways, costs)? {
            let (best, kept) = ways.remove(at);
            findings.targets = [kept, costs].concat();
            findings.take(best);
        } else {
            let cost = text::value(Unit::Dollars, self.simulations.weekly_cost(&ways[0].0.scenario));
            findings.why_none =
                Some(format!("the cheapest nodes that keep the wait cost {cost} for the jobs of a week"));
        }
        findings.others.extend(ways.into_iter().map(|(other, _)| other.scenario));
        Ok(findings)
    }

    /// Adds `found` to `ways`, the candidates that meet the wait targets, together with the variants of `found` that
    /// may cost less.
    fn add_ways<'t>(
        &mut self,
        mut found: Found,
        ways: &mut Vec<(Found, &'t [Target])>,
        waits: &'t [Target],
        delays: &'t [Target],
        costs: &[Target],
        findings: &mut Findings,
    ) -> Result<(), Halt> {
        lower_shared_quotas(
            self.simulations,
            &Sizing::of_nodes(self.scenario, self.baseline),
            waits,
            &mut found,
        )?;
        ways.push((found.clone(), waits));
        ways.extend(self.try_more_nodes(waits, &found)?.map(|more| (more, waits)));
        ways.extend(self.try_committed(waits, &found)?.map(|mixed| (mixed, waits)));
        // If low-priority VMs are cheaper only under assumed values, offer them as a hint, unless no other option is
        // cheap enough.
        if low_priority::is_known(self.scenario) || self.find_cheapest(ways, costs)?.is_none() {
            ways.extend(self.low_priority_with_note(delays, &found, findings)?.map(|low| (low, delays)));
        } else {
            findings.untried = Some(found);
        }
        Ok(())
    }

    /// Tries keeping all nodes ready, for wait targets that no number of on-demand nodes meets. With nodes that are
    /// never released, no job waits for a boot.
    fn try_warm_nodes(
        &mut self,
        waits: &[Target],
        costs: &[Target],
        mut findings: Findings,
    ) -> Result<Findings, Halt> {
        let sizing = Sizing::of_nodes(self.scenario, self.baseline);
        let free = sizing.scenario(&sizing.top());
        let (why, is_boot) = obstacle::describe_missed(self.simulations, &free, &sizing.pools, waits)?;
        let ready = if is_boot {
            find_min_nodes(self.simulations, &sizing.with(NodeMix::Ready), waits, None)?
        } else {
            None
        };
        match ready {
            Some(ready) if self.pays(&ready.scenario, costs)? => {
                findings.notes.push(format!(
                    "All nodes are kept ready, since otherwise, {why}. Fewer ready nodes, `headroom` or a longer idle time \
                     were not tried, and may cost less; the variations of a scenario file compare them."
                ));
                findings.take(ready);
            }
            ready => {
                findings.why_none = Some(why);
                findings.others.extend([free].into_iter().chain(ready.map(|ready| ready.scenario)));
            }
        }
        Ok(findings)
    }

    /// Adds low-priority nodes to `findings` as an alternative choice, if `findings.untried` shows that they have not
    /// been tried yet.
    pub(super) fn add_hint(&mut self, findings: &mut Findings) -> Result<(), Halt> {
        let Some(found) = findings.untried.take() else { return Ok(()) };
        let delays: Vec<Target> = findings.targets.iter().map(as_delay).collect();
        let low = self.low_priority_with_note(&delays, &found, findings)?;
        findings.others.extend(low.map(|low| low.scenario));
        Ok(())
    }

    fn low_priority_with_note(
        &mut self,
        delays: &[Target],
        found: &Found,
        findings: &mut Findings,
    ) -> Result<Option<Found>, Halt> {
        let low = self.low_priority_instead(delays, found)?;
        if low.is_some() && !low_priority::is_known(self.scenario) {
            findings.notes.push(low_priority::ASSUMPTION.to_owned());
        }
        Ok(low)
    }

    /// Sorts `ways` by cost, and returns the index of the cheapest one that meets the targets in `costs`, or `None` if
    /// none does.
    fn find_cheapest(
        &mut self,
        ways: &mut [(Found, &[Target])],
        costs: &[Target],
    ) -> Result<Option<usize>, Halt> {
        let cost = |found: &Found| self.simulations.weekly_cost(&found.scenario);
        ways.compact_sort_by(|one, other| cost(&one.0).total_cmp(&cost(&other.0)));
        for (at, (found, _)) in ways.iter().enumerate() {
            if self.pays(&found.scenario, costs)? {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }

    /// Returns `true` if `scenario` meets the cost targets in `costs`.
    pub(super) fn pays(&mut self, scenario: &Scenario, costs: &[Target]) -> Result<bool, Halt> {
        Ok(self.simulations.confirm(scenario, &[TargetSet::of_costs(costs)])?[0])
    }

    /// Finds the most nodes that the `costs` targets allow, but no more than the jobs can use. If the money does not
    /// cover the work on dedicated nodes, as many nodes as necessary become low-priority.
    fn for_money(&mut self, costs: &[Target]) -> Result<Findings, Halt> {
        let enough = self.find_enough()?;
        let demand = TargetSet::of_costs(costs);
        let sizing = Sizing::of_nodes(self.scenario, self.baseline);
        let mut findings = Findings { targets: costs.to_vec(), ..Findings::default() };
        let all = enough.best.unwrap_or_else(|| sizing.scenario(&sizing.top()));
        let mut promised = Promise::Wait;
        if self.pays(&all, costs)? {
            findings.notes.push("This money pays for all nodes that shorten waits.".to_owned());
            findings.best = Some(all);
            findings.less = enough.less;
            findings.around = enough.around;
        } else {
            self.simulations.best_so_far = None;
            let nodes: Vec<u32> = sizing.pools.iter().map(|pool| all.pools[*pool].max_nodes).collect();
            // Machines that are already paid for add no cost, however long the work takes.
            let is_rented = sizing.pools.iter().all(|pool| !self.scenario.pools[*pool].is_paid);
            let work = obstacle::work_is_too_dear(self.simulations, &all, costs).filter(|_| is_rented);
            let mut found = match work {
                Some(_) => None,
                None => find_max_nodes(self.simulations, &sizing, &demand, &nodes)?,
            };
            if found.is_none() && self.has_cheaper_nodes() {
                promised = Promise::Delay;
                found = find_max_nodes(
                    self.simulations,
                    &sizing.with(NodeMix::DedicatedOf(nodes.clone())),
                    &demand,
                    &nodes,
                )?;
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
                    let dear = || "even the fewest nodes cost more".to_owned();
                    findings.why_none = Some(work.unwrap_or_else(dear));
                    findings.others.push(all);
                }
            }
        }
        if let Some(best) = &findings.best {
            self.simulations.with_fresh_seeds(best)?;
            let waits = promise(self.simulations, best, &sizing.pools, promised, Micros(0))?;
            findings.targets.extend(waits);
        }
        Ok(findings)
    }
}
