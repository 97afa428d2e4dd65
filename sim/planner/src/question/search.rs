//! Searches for the fewest nodes that meet targets, and for the most nodes that a budget pays for.
//!
//! Each simulation judges the jobs of each pool separately, so all pools are searched at once. One seed finds the
//! number of nodes, and all seeds then confirm or correct it.

use super::effort::Halt;
use super::simulations::{ONE_IN, Simulations, TargetSet};
use super::sizing::{NodeMix, Sizing, counts, vcpu};
use super::target::Target;
use crate::scenario::Scenario;

/// A scenario that meets its targets, and the next smaller one, which does not.
#[derive(Clone, Debug)]
pub(super) struct Found {
    /// The indices of the pools of the `Sizing` that produced this result.
    pub(super) pools: Vec<usize>,
    pub(super) mix: NodeMix,
    /// The number of nodes in each of `pools`.
    pub(super) nodes: Vec<u32>,
    pub(super) scenario: Scenario,
    pub(super) less: Option<Scenario>,
    /// Scenarios with fewer and with more nodes, the nearest first.
    pub(super) around: Vec<Scenario>,
}

/// The state of the search for one pool's number of nodes. Steps double until they overshoot the answer, and then
/// bisect the remaining range.
#[derive(Clone, Copy, Debug)]
struct NodeBracket {
    /// The largest number of nodes that is known to be too few.
    missed: u32,
    /// The smallest number of nodes that is known to be enough, or `None` if none is known yet.
    kept: Option<u32>,
    next: u32,
    step: u32,
    top: u32,
}

impl NodeBracket {
    fn is_open(&self) -> bool {
        self.kept.map_or(self.missed < self.top, |kept| kept - self.missed > 1)
    }

    fn learn(&mut self, holds: bool) {
        if holds {
            self.kept = Some(self.next);
        } else {
            self.missed = self.next;
        }
        self.next = match self.kept {
            None => self.missed.saturating_add(self.step).min(self.top),
            Some(kept) if self.is_open() => kept.saturating_sub(self.step).max(self.missed.midpoint(kept)),
            Some(kept) => kept,
        };
        self.step = self.step.saturating_mul(2);
    }
}

/// Finds the fewest nodes in each pool with which the pool's jobs meet `targets`. Returns `None` if even the most nodes
/// that `sizing` allows miss them. The search starts at `near`, or else near the mean demand.
pub(super) fn find_min_nodes(
    simulations: &mut Simulations<'_>,
    sizing: &Sizing<'_>,
    targets: &[Target],
    near: Option<&[u32]>,
) -> Result<Option<Found>, Halt> {
    let demands = TargetSet::for_pools(&simulations.subject, &sizing.pools, targets);
    let bracket = |at: usize| {
        let (min, top) = sizing.range(at);
        let next = match near {
            Some(near) => near[at].clamp(min, top),
            None => sizing.baseline.demands[sizing.pools[at]].first_guess(&demands[at].targets, top),
        };
        // The result is rarely near the end of the range, so take large steps when starting from the minimum.
        let step = if next == min { (top - min) / 8 } else { next / 24 };
        NodeBracket { missed: min - 1, kept: None, next, step: step.max(1), top }
    };
    let mut brackets: Vec<NodeBracket> = (0..demands.len()).map(bracket).collect();
    walk(simulations, sizing, &demands, false, &mut brackets)?;
    let must_all_keep = (simulations.effort.seeds as usize) < ONE_IN;
    for (at, bracket) in brackets.iter_mut().enumerate() {
        // If some seeds may miss the targets, the first seed may be one of them, so its miss is not a valid lower
        // bound.
        let missed = if must_all_keep { bracket.missed } else { sizing.range(at).0 - 1 };
        *bracket = NodeBracket { missed, kept: None, step: (bracket.next / 48).max(1), ..*bracket };
    }
    // Pools can take jobs and quota from each other, so the node counts must also meet the targets in combination.
    loop {
        walk(simulations, sizing, &demands, true, &mut brackets)?;
        let Some(nodes) = brackets.iter().map(|bracket| bracket.kept).collect() else { return Ok(None) };
        let found = sizing.to_found(nodes);
        let holds = simulations.confirm(&found.scenario, &demands)?;
        if !holds.contains(&false) {
            simulations.best_so_far = Some(found.scenario.clone());
            return Ok(Some(found));
        }
        for (bracket, _) in brackets.iter_mut().zip(holds).filter(|(_, holds)| !holds) {
            bracket.kept = None;
            bracket.step = 1;
            bracket.learn(false);
        }
    }
}

/// Simulates until each of `brackets` has converged, using all seeds if `all_seeds` and otherwise only the first.
fn walk(
    simulations: &mut Simulations<'_>,
    sizing: &Sizing<'_>,
    demands: &[TargetSet],
    all_seeds: bool,
    brackets: &mut [NodeBracket],
) -> Result<(), Halt> {
    loop {
        let open: Vec<usize> = (0..brackets.len()).filter(|at| brackets[*at].is_open()).collect();
        if open.is_empty() {
            return Ok(());
        }
        let nodes: Vec<u32> = brackets.iter().map(|bracket| bracket.next).collect();
        let scenario = sizing.scenario(&nodes);
        let pending: Vec<TargetSet> = open.iter().map(|at| demands[*at].clone()).collect();
        let holds = if all_seeds {
            simulations.confirm(&scenario, &pending)?
        } else {
            simulations.probe(&scenario, &pending)?
        };
        open.iter().zip(&holds).for_each(|(at, holds)| brackets[*at].learn(*holds));
        if !holds.contains(&false) && brackets.iter().all(|bracket| bracket.kept.is_some()) {
            simulations.best_so_far = Some(scenario);
        }
    }
}

/// Lowers the quotas in `found` that several pools share, since the pools seldom use all their nodes at once.
pub(super) fn lower_shared_quotas(
    simulations: &mut Simulations<'_>,
    sizing: &Sizing<'_>,
    targets: &[Target],
    found: &mut Found,
) -> Result<(), Halt> {
    let demands = TargetSet::for_pools(&simulations.subject, &sizing.pools, targets);
    let effort = simulations.effort;
    for at in 0..sizing.base.quotas.len() {
        let before = sizing.base.quotas[at].vcpu;
        let raised = found.scenario.quotas[at].vcpu;
        let scenario = &found.scenario;
        let counted = scenario.pools.iter().filter(|pool| counts(scenario, &scenario.quotas[at], pool));
        let sizes: Vec<u64> = counted.map(|pool| vcpu(scenario, pool)).collect();
        let step = sizes.iter().copied().min().unwrap_or(1).max(1);
        if raised == before || sizes.len() < 2 {
            continue;
        }
        let with = |steps: u64| {
            let mut scenario = found.scenario.clone();
            scenario.quotas[at].vcpu = raised - steps * step;
            super::sizing::cover_teams(&mut scenario);
            scenario
        };
        let mut kept = 0;
        let mut missed = (raised - before) / step + 1;
        effort.optional("lower quotas for pools that share them", || {
            while missed - kept > 1 {
                let middle = kept + (missed - kept) / 2;
                if simulations.confirm(&with(middle), &demands)?.contains(&false) {
                    missed = middle;
                } else {
                    kept = middle;
                }
            }
            Ok(())
        })?;
        if kept > 0 {
            let less = (missed * step <= raised - before).then(|| with(missed));
            found.scenario = with(kept);
            found.less = less.or(found.less.take());
        }
    }
    Ok(())
}

/// Finds the most nodes, up to `top`, with which the `costs` targets are met. Returns `None` if even the fewest nodes
/// cost too much.
pub(super) fn find_max_nodes(
    simulations: &mut Simulations<'_>,
    sizing: &Sizing<'_>,
    costs: &TargetSet,
    top: &[u32],
) -> Result<Option<Found>, Halt> {
    let ranges: Vec<(u32, u32)> =
        top.iter().enumerate().map(|(at, top)| (sizing.range(at).0.min(*top), *top)).collect();
    let steps = ranges.iter().map(|(min, top)| top - min).max().unwrap_or(0);
    // Search for the fewest steps down from the maximum, which is step 1.
    let nodes = |step: u32| -> Vec<u32> {
        let less = |all: u32| (u64::from(all) * u64::from(step - 1)).div_ceil(steps.max(1).into()) as u32;
        ranges.iter().map(|(min, top)| top - less(top - min)).collect()
    };
    let demands = std::slice::from_ref(costs);
    let mut bracket = NodeBracket { missed: 0, kept: None, next: steps + 1, step: steps + 1, top: steps + 1 };
    while bracket.is_open() {
        bracket.learn(simulations.probe(&sizing.scenario(&nodes(bracket.next)), demands)?[0]);
    }
    bracket.kept = None;
    bracket.step = (steps / 16).max(1);
    while bracket.is_open() && bracket.kept.is_none() {
        bracket.learn(simulations.confirm(&sizing.scenario(&nodes(bracket.next)), demands)?[0]);
    }
    Ok(bracket.kept.map(|step| sizing.to_found(nodes(step))))
}
